import ApusPrimitives
import Testing

@testable import ApusViews

@Suite struct AppSettingsTests {
    private func makeSchedule(_ name: String, every seconds: UInt64 = 60, isPaused: Bool = false) -> ScheduleSettings {
        ScheduleSettings(
            name: name, timing: .interval(seconds * 1000), isPaused: isPaused, task: [1],
            since: Timestamp(milliseconds: 1))
    }

    private func declareApp(_ queues: [String: [QueueField]] = [:], _ schedules: [ScheduleSettings] = [])
        -> SettingsOperation
    {
        .app(
            AppDeclaration(
                name: "shop", queues: queues.map { AppSettings.Queue(name: $0.key, fields: $0.value) },
                schedules: schedules))
    }

    /// Returns the settings after applying each operation in a separate view.
    private func settings(after operations: SettingsOperation...) throws -> ClusterSettings {
        var settings = ClusterSettings()
        for (position, operation) in operations.enumerated() {
            settings = try settings.applying(operation, forViewNumber: UInt64(position + 2))
        }
        return settings
    }

    @Test func settingsOmittedFromANewDeclarationAreRemoved() throws {
        let first = declareApp(
            ["images": [.concurrency(4), .rate(10_000)], "mail": [.timeout(1000)]],
            [makeSchedule("a"), makeSchedule("b")])
        let made = try settings(after: first)
        #expect(
            made.queueSettings(named: "images").concurrency == 4 && made.queueSettings(named: "mail").timeout == 1000)
        #expect(made.schedules.map(\.name) == ["a", "b"])
        let next = try settings(after: first, declareApp(["images": [.concurrency(5)]], [makeSchedule("b")]))
        #expect(next.queueSettings(named: "images").concurrency == 5 && next.queueSettings(named: "images").rate == nil)
        #expect(next.queues.map(\.name) == ["images"] && next.schedules.map(\.name) == ["b"])
        let gone = try settings(after: first, .deleteApp("shop"))
        #expect(gone == ClusterSettings())
    }

    @Test func manualSettingsOverrideTheAppDeclaration() throws {
        let declared = declareApp(["images": [.concurrency(4), .weight(3)]], [makeSchedule("a")])
        let settings = try settings(
            after: .queue("images", [.timeout(7)]), declared, .queue("images", [.concurrency(1)]),
            .schedule(makeSchedule("a", isPaused: true)), declared)
        #expect(
            settings.queueSettings(named: "images").concurrency == 1
                && settings.queueSettings(named: "images").weight == 3)
        #expect(settings.schedule(named: "a")?.isPaused == true)
        // Manual settings also stay when the app no longer declares the queue. A schedule that the app no longer
        // declares is deleted.
        let later = try settings.applying(declareApp(), forViewNumber: 9)
        #expect(
            later.queueSettings(named: "images").concurrency == 1 && later.queueSettings(named: "images").timeout == 7)
        #expect(later.queueSettings(named: "images").weight == 1 && later.schedules.isEmpty)
    }

    @Test func appValueAppliesAgainAfterAManualOverrideIsCleared() throws {
        let declared = declareApp(["images": [.concurrency(4)]])
        let settings = try settings(
            after: declared, .queue("images", [.concurrency(1)]), .queue("images", [.concurrency(nil)]), declared)
        #expect(settings.queueSettings(named: "images").concurrency == 4)
    }

    @Test func appDoesNotChangeOrDeleteAScheduleItDidNotCreate() throws {
        let made = try settings(after: .schedule(makeSchedule("a", every: 5)), declareApp([:], [makeSchedule("a")]))
        #expect(made.schedule(named: "a")?.timing == .interval(5000))
        #expect(try made.applying(.deleteApp("shop"), forViewNumber: 9).schedule(named: "a") != nil)
    }

    /// A new schedule version would restart the schedule.
    @Test func redeclaringAnUnchangedAppIsIdempotent() throws {
        let declared = declareApp(["images": [.concurrency(4)]], [makeSchedule("a")])
        #expect(try settings(after: declared, declared, declared) == settings(after: declared))
    }

    @Test func typeDefaultsComeFromTheFirstAppInNameOrder() throws {
        func declareTypes(_ app: String, _ types: [String]) -> SettingsOperation {
            .app(
                AppDeclaration(
                    name: app, types: types.map { AppSettings.TaskType(name: $0, defaults: Array(app.utf8)) }))
        }
        let settings = try settings(after: declareTypes("b", ["x", "a", "m"]), declareTypes("a", ["m"]))
        #expect(
            ["a", "m", "x"].map { settings.defaultOptionsJSON(ofTaskType: $0) }
                == ["b", "a", "b"].map { Array($0.utf8) })
        #expect(settings.defaultOptionsJSON(ofTaskType: "b") == nil)
    }

    @Test func appsAreLimitedInNumber() throws {
        var settings = ClusterSettings()
        for number in 0..<Limits.apps {
            settings = try settings.applying(.app(AppDeclaration(name: "a\(number)")), forViewNumber: 2)
        }
        #expect(throws: SettingsRejection.tooManyApps) {
            try settings.applying(.app(AppDeclaration(name: "one-more")), forViewNumber: 3)
        }
        #expect(try settings.applying(.app(AppDeclaration(name: "a7")), forViewNumber: 3) == settings)
    }
}
