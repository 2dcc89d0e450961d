import ApusPrimitives
import ApusTaskLedger
import ApusViews
import Testing

@testable import ApusWire

/// What apps declare, between nodes.
@Suite struct AppCodecTests {
    private static let types = [AppSettings.TaskType(name: "resize", defaults: Array(#"{"timeout":7}"#.utf8))]
    private static let queues = [AppSettings.Queue(name: "images", fields: [.concurrency(4), .timeout(1000)])]

    private func bytes(_ write: (inout ByteWriter) -> Void) -> [UInt8] {
        var writer = ByteWriter()
        write(&writer)
        return writer.bytes
    }

    @Test func changesAreReadAsTheyWereWritten() throws {
        let schedule = ScheduleSettings(
            name: "nightly", timing: .interval(60_000), task: TaskSpec(type: "resize").encoded,
            since: Timestamp(milliseconds: 3))
        let declaration = AppDeclaration(name: "shop", types: Self.types, queues: Self.queues, schedules: [schedule])
        for operation in [SettingsOperation.app(declaration), .deleteApp("shop")] {
            let change = SettingsChange(id: 1, view: 2, operation: operation)
            var reader = ByteReader(bytes { $0.writeSettingsChange(change) })
            #expect(try reader.readSettingsChange() == change)
            try reader.finish()
        }
    }

    /// Else it would make the next view without them. Without any app it reads the settings as ever.
    @Test func whoDoesNotKnowAppsReadsNoSettingsWithThem() throws {
        var settings = ClusterSettings()
        #expect(bytes { $0.writeClusterSettings(settings) }.last == 0)
        let plain = bytes { $0.writeClusterSettings(settings) }
        settings.apps = [
            AppSettings(
                name: "shop", types: Self.types, queues: Self.queues, schedules: [.init(name: "nightly", version: 9)])
        ]
        let written = bytes { $0.writeClusterSettings(settings) }
        var reader = ByteReader(written)
        #expect(try reader.readClusterSettings() == settings)
        // The number of the field, twice, and one more since it is essential.
        #expect(written[plain.count - 1] == 5)
    }
}
