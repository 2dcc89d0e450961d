import ApusPrimitives
import Testing

@testable import ApusViews

@Suite struct AppSettingsTests {
    private func schedule(_ name: String, every seconds: UInt64 = 60, isPaused: Bool = false) -> ScheduleSettings {
        ScheduleSettings(
            name: name, timing: .interval(seconds * 1000), isPaused: isPaused, task: [1],
            since: Timestamp(milliseconds: 1))
    }

    private func app(_ queues: [String: [QueueField]] = [:], _ schedules: [ScheduleSettings] = []) -> SettingsOperation
    {
        .app(
            AppDeclaration(
                name: "shop", queues: queues.map { AppSettings.Queue(name: $0.key, fields: $0.value) },
                schedules: schedules))
    }

    /// Each operation in a view of its own.
    private func settings(after operations: SettingsOperation...) throws -> ClusterSettings {
        var settings = ClusterSettings()
        for (place, operation) in operations.enumerated() {
            settings = try settings.applying(operation, in: UInt64(place + 2))
        }
        return settings
    }

    @Test func what_is_not_said_again_is_taken_back() throws {
        let first = app(
            ["images": [.concurrency(4), .rate(10_000)], "mail": [.timeout(1000)]], [schedule("a"), schedule("b")])
        let made = try settings(after: first)
        #expect(made.queue("images").concurrency == 4 && made.queue("mail").timeout == 1000)
        #expect(made.schedules.map(\.name) == ["a", "b"])
        let next = try settings(after: first, app(["images": [.concurrency(5)]], [schedule("b")]))
        #expect(next.queue("images").concurrency == 5 && next.queue("images").rate == nil)
        #expect(next.queues.map(\.name) == ["images"] && next.schedules.map(\.name) == ["b"])
        let gone = try settings(after: first, .deleteApp("shop"))
        #expect(gone == ClusterSettings())
    }

    @Test func what_was_set_by_hand_stays() throws {
        let declared = app(["images": [.concurrency(4), .weight(3)]], [schedule("a")])
        let settings = try settings(
            after: .queue("images", [.timeout(7)]), declared, .queue("images", [.concurrency(1)]),
            .schedule(schedule("a", isPaused: true)), declared)
        #expect(settings.queue("images").concurrency == 1 && settings.queue("images").weight == 3)
        #expect(settings.schedule("a")?.isPaused == true)
        // Also if the app says nothing of the queue any more. But a schedule that has left the code is gone.
        let later = try settings.applying(app(), in: 9)
        #expect(later.queue("images").concurrency == 1 && later.queue("images").timeout == 7)
        #expect(later.queue("images").weight == 1 && later.schedules.isEmpty)
    }

    @Test func what_was_taken_back_by_hand_is_the_apps_again() throws {
        let declared = app(["images": [.concurrency(4)]])
        let settings = try settings(
            after: declared, .queue("images", [.concurrency(1)]), .queue("images", [.concurrency(nil)]), declared)
        #expect(settings.queue("images").concurrency == 4)
    }

    @Test func a_schedule_that_somebody_else_has_made_is_not_the_apps() throws {
        let made = try settings(after: .schedule(schedule("a", every: 5)), app([:], [schedule("a")]))
        #expect(made.schedule("a")?.timing == .interval(5000))
        #expect(try made.applying(.deleteApp("shop"), in: 9).schedule("a") != nil)
    }

    /// A schedule with another version would begin anew.
    @Test func a_deploy_that_changes_nothing_changes_nothing() throws {
        let declared = app(["images": [.concurrency(4)]], [schedule("a")])
        #expect(try settings(after: declared, declared, declared) == settings(after: declared))
    }

    @Test func types_have_their_defaults_from_the_first_app_that_says_some() throws {
        func declare(_ app: String, _ types: [String]) -> SettingsOperation {
            .app(
                AppDeclaration(
                    name: app, types: types.map { AppSettings.TaskType(name: $0, defaults: Array(app.utf8)) }))
        }
        let settings = try settings(after: declare("b", ["x", "a", "m"]), declare("a", ["m"]))
        #expect(["a", "m", "x"].map { settings.defaults(ofType: $0) } == ["b", "a", "b"].map { Array($0.utf8) })
        #expect(settings.defaults(ofType: "b") == nil)
    }

    @Test func there_are_no_more_than_may_be() throws {
        var settings = ClusterSettings()
        for number in 0..<Limits.apps {
            settings = try settings.applying(.app(AppDeclaration(name: "a\(number)")), in: 2)
        }
        #expect(throws: SettingsRejection.tooManyApps) {
            try settings.applying(.app(AppDeclaration(name: "one-more")), in: 3)
        }
        #expect(try settings.applying(.app(AppDeclaration(name: "a7")), in: 3) == settings)
    }
}
