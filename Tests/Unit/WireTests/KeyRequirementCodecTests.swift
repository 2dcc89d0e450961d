import ApusPrimitives
import ApusViews
import Testing

@testable import ApusWire

/// Tests the encoding, on the wire and on disk, of the setting that requires a cluster key.
@Suite struct KeyRequirementCodecTests {
    /// A node that does not know the field must reject the view, since it would otherwise admit unauthenticated peers.
    @Test func keyRequirementIsEncodedAsEssentialField() throws {
        var settings = ClusterSettings()
        settings.requiresClusterKey = true
        var writer = ByteWriter()
        writer.writeClusterSettings(settings)
        #expect(writer.bytes == [2, 0, 0, 0, 0, 2 * 4 + 1, 1, 1, 0])
        var reader = ByteReader(writer.bytes)
        #expect(try reader.readClusterSettings() == settings)
    }

    @Test(arguments: [true, false]) func keyRequirementChangeRoundTrips(requiresKey: Bool) throws {
        let change = SettingsChange(id: 1, view: 2, operation: .requireClusterKey(requiresKey))
        var writer = ByteWriter()
        writer.writeSettingsChange(change)
        #expect(writer.bytes.suffix(2) == [20, requiresKey ? 1 : 0])
        var reader = ByteReader(writer.bytes)
        #expect(try reader.readSettingsChange() == change)
    }
}
