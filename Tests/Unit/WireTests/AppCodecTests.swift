import ApusPrimitives
import ApusTaskLedger
import ApusViews
import Testing

@testable import ApusWire

/// Tests the wire encoding of app declarations.
@Suite struct AppCodecTests {
    private static let types = [AppSettings.TaskType(name: "resize", defaults: Array(#"{"timeout":7}"#.utf8))]
    private static let queues = [AppSettings.Queue(name: "images", fields: [.concurrency(4), .timeout(1000)])]

    @Test func appChangesRoundTrip() throws {
        let schedule = ScheduleSettings(
            name: "nightly", timing: .interval(60_000), task: TaskSpec(type: "resize").encoded,
            since: Timestamp(milliseconds: 3))
        let declaration = AppDeclaration(name: "shop", types: Self.types, queues: Self.queues, schedules: [schedule])
        for operation in [SettingsOperation.app(declaration), .deleteApp("shop")] {
            let change = SettingsChange(id: 1, view: 2, operation: operation)
            var reader = ByteReader(encode { $0.writeSettingsChange(change) })
            #expect(try reader.readSettingsChange() == change)
            try reader.skipFieldsAndRequireEnd()
        }
    }

    /// A node that does not support apps must reject these settings, or it would create the next view without the apps.
    /// Settings without apps are encoded as before.
    @Test func appsAreEncodedAsEssentialField() throws {
        var settings = ClusterSettings()
        #expect(encode { $0.writeClusterSettings(settings) }.last == 0)
        let plain = encode { $0.writeClusterSettings(settings) }
        settings.apps = [
            AppSettings(
                name: "shop", types: Self.types, queues: Self.queues, schedules: [.init(name: "nightly", version: 9)])
        ]
        let written = encode { $0.writeClusterSettings(settings) }
        var reader = ByteReader(written)
        #expect(try reader.readClusterSettings() == settings)
        // The field's tag is twice its number, plus one because the field is essential.
        #expect(written[plain.count - 1] == 5)
    }
}
