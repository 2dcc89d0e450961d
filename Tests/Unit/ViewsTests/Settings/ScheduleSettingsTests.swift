import ApusPrimitives
import ApusViews
import Testing

/// Tests schedules in the cluster settings.
@Suite struct ScheduleSettingsTests {
    private let view = makeView("abc", voters: "abc", ledgers: [ledger(1, "a", "b"), ledger(2, "b", "c")])

    private func makeSchedule(_ name: String, _ second: UInt64 = 30, bytes: Int = 10, since: Int64 = 5)
        -> ScheduleSettings
    {
        ScheduleSettings(
            name: name, timing: .interval(second * 1000), task: Array(repeating: 1, count: bytes),
            since: Timestamp(milliseconds: since))
    }

    private func nextView(after view: View, _ operations: SettingsOperation...) throws -> View {
        var observed = observations(alive: "abc")
        observed.changes = operations.enumerated().map {
            SettingsChange(id: UInt64($0.offset), view: view.number, operation: $0.element)
        }
        return try #require(ViewPlanner.nextView(after: view, given: observed))
    }

    private func rejections(_ view: View) -> [SettingsRejection?] { view.settings.applied.map(\.rejection) }

    @Test func updateBumpsTheVersionAndKeepsTheCreationTime() throws {
        let made = try nextView(after: view, .schedule(makeSchedule("s")))
        try made.validate(after: view)
        let first = try #require(made.settings.schedule(named: "s"))
        #expect(first.version == made.number && first.createdAt == first.since)
        #expect(made.digest != view.digest)
        let changed = try nextView(after: made, .schedule(makeSchedule("s", 60, since: 99)))
        let second = try #require(changed.settings.schedule(named: "s"))
        #expect(second.version == changed.number && second.version > first.version)
        #expect(second.createdAt == first.createdAt && second.since == Timestamp(milliseconds: 99))
        #expect(second.timing == .interval(60_000))
    }

    @Test func identicalUpdateKeepsTheVersion() throws {
        let made = try nextView(after: view, .schedule(makeSchedule("s")))
        let again = try nextView(after: made, .schedule(makeSchedule("s", since: 99)))
        #expect(again.settings.schedules == made.settings.schedules)
        #expect(rejections(again) == [nil, nil])
    }

    @Test func recreatedScheduleGetsANewVersion() throws {
        let made = try nextView(after: view, .schedule(makeSchedule("s")))
        let again = try nextView(after: made, .deleteSchedule("s"), .schedule(makeSchedule("s")))
        #expect(again.settings.schedule(named: "s")?.version == again.number)
        let gone = try nextView(after: again, .deleteSchedule("s"), .deleteSchedule("s"))
        #expect(gone.settings.schedules == [])
        #expect(rejections(gone).suffix(2) == [nil, .unknownSchedule])
    }

    @Test func schedulesAreSortedByName() throws {
        let made = try nextView(
            after: view, .schedule(makeSchedule("m")), .schedule(makeSchedule("z")), .schedule(makeSchedule("a")))
        #expect(made.settings.schedules.map(\.name) == ["a", "m", "z"])
        #expect(try nextView(after: made, .deleteSchedule("m")).settings.schedules.map(\.name) == ["a", "z"])
    }

    @Test func schedulesAreLimitedInNumberAndBytes() throws {
        var settings = ClusterSettings()
        for number in 0..<Limits.schedules {
            settings = try settings.applying(.schedule(makeSchedule("s\(number)")), forViewNumber: 7)
        }
        #expect(throws: SettingsRejection.tooManySchedules) {
            try settings.applying(.schedule(makeSchedule("t")), forViewNumber: 7)
        }
        #expect(
            try settings.applying(.schedule(makeSchedule("s5", 60)), forViewNumber: 8).schedules.count
                == Limits.schedules)
        var large = ClusterSettings()
        while true {
            let name = "s\(large.schedules.count)"
            do throws(SettingsRejection) {
                large = try large.applying(
                    .schedule(makeSchedule(name, bytes: Limits.scheduledTaskBytes)), forViewNumber: 7)
            } catch {
                #expect(error == .schedulesTooLarge)
                break
            }
        }
        #expect(large.schedules.count == 15)
    }

    @Test(
        arguments: [
            { $0.timing = .interval(999) }, { $0.timing = .interval(UInt64(Limits.longestInterval) + 1) },
            { $0.timing = .cron("", timeZone: "UTC") }, { $0.timing = .cron("* * * * *", timeZone: "") },
            { $0.timing = .cron(String(repeating: "*", count: 257), timeZone: "UTC") },
            { $0.jitter = Limits.scheduleJitter + 1 }, { $0.task = [] },
            { $0.task = Array(repeating: 0, count: Limits.scheduledTaskBytes + 1) },
            { $0.inherited = .init(rawValue: 8) }, { $0.since = Timestamp(milliseconds: -1) },
            { $0.createdAt = Timestamp(milliseconds: .max) },
        ] as [@Sendable (inout ScheduleSettings) -> Void])
    func scheduleWithAnOutOfRangeFieldIsRejected(change: @Sendable (inout ScheduleSettings) -> Void) throws {
        var bad = makeSchedule("s")
        change(&bad)
        #expect(rejections(try nextView(after: view, .schedule(bad))) == [.invalid])
        var view = view
        view.settings.schedules = [bad]
        #expect(throws: ViewError.self) { try view.validate() }
    }

    @Test func viewWithUnsortedOrDuplicateSchedulesIsRejected() throws {
        var view = view
        view.settings.schedules = [makeSchedule("b"), makeSchedule("a")]
        #expect(throws: ViewError.self) { try view.validate() }
        view.settings.schedules = [makeSchedule("a"), makeSchedule("a")]
        #expect(throws: ViewError.self) { try view.validate() }
        view.settings.schedules = [makeSchedule("a"), makeSchedule("b")]
        try view.validate()
    }
}
