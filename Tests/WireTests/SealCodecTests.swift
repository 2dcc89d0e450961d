import ApusViews
import Testing

@testable import ApusWire

/// That a cluster is sealed, between nodes and on their disks.
@Suite struct SealCodecTests {
    /// Who does not know the field refuses the view, since it would let everybody in.
    @Test func itIsAnEssentialField() throws {
        var settings = ClusterSettings()
        settings.requiresClusterKey = true
        var writer = ByteWriter()
        writer.writeClusterSettings(settings)
        #expect(writer.bytes == [2, 0, 0, 0, 0, 2 * 4 + 1, 1, 1, 0])
        var reader = ByteReader(writer.bytes)
        #expect(try reader.readClusterSettings() == settings)
    }

    @Test(arguments: [true, false]) func itsChangeIsReadAsItWasWritten(isSealed: Bool) throws {
        let change = SettingsChange(id: 1, view: 2, operation: .requireClusterKey(isSealed))
        var writer = ByteWriter()
        writer.writeSettingsChange(change)
        #expect(writer.bytes.suffix(2) == [20, isSealed ? 1 : 0])
        var reader = ByteReader(writer.bytes)
        #expect(try reader.readSettingsChange() == change)
    }
}
