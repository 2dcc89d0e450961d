import ApusPrimitives
import Testing

@testable import ApusSchedules

/// Tests which firings a schedule's home considers due, in which order, and what it records about them.
@Suite struct TimetableTests {
    private static func timestamp(_ seconds: Int64) -> Timestamp { Timestamp(milliseconds: seconds * 1000) }

    private static func makePlan(
        _ name: String = "s", version: UInt64 = 1, term: UInt64 = 1, since: Int64 = 0, catchUp: CatchUpPolicy = .none,
        isPaused: Bool = false
    ) -> Timetable.Plan {
        Timetable.Plan(
            name: name, version: version, term: term, since: timestamp(since), catchUp: catchUp, isPaused: isPaused)
    }

    private static func makeTable(_ plans: Timetable.Plan..., seconds: Int64 = 10) -> Timetable {
        var table = Timetable()
        install(plans, in: &table, seconds: seconds)
        return table
    }

    private static func install(_ plans: [Timetable.Plan], in table: inout Timetable, seconds: Int64 = 10) {
        table.install(plans, at: timestamp(0)) { plan throws(ScheduleError) in
            if plan.name == "odd" { throw ScheduleError("no such time zone") }
            return (.interval(milliseconds: seconds * 1000, from: plan.since), nil)
        }
    }

    /// Marks all due firings as decided, and returns them as `<name><version>@<seconds>`.
    private static func decideAll(_ table: inout Timetable, at now: Timestamp) -> [String] {
        var decided: [String] = []
        while let due = table.nextDueFiring(at: now) {
            decided.append("\(due.name)\(due.version)@\(due.time.milliseconds / 1000)")
            table.markDecided(due)
        }
        return decided
    }

    @Test func eachFiringIsDueOnceAndNextCheckIsAtNextFiring() {
        var table = Self.makeTable(Self.makePlan())
        #expect(Self.decideAll(&table, at: Self.timestamp(1)) == [])
        #expect(table.nextEvaluation == Self.timestamp(10))
        #expect(Self.decideAll(&table, at: Self.timestamp(25)) == ["s1@10", "s1@20"])
        #expect(Self.decideAll(&table, at: Self.timestamp(25)) == [])
        #expect(table.nextEvaluation == Self.timestamp(30))
    }

    @Test(arguments: [
        (CatchUpPolicy.none, 1000, ["s1@940", "s1@950", "s1@960", "s1@970", "s1@980", "s1@990", "s1@1000"]),
        (.one, 1000, ["s1@930", "s1@940", "s1@950", "s1@960", "s1@970", "s1@980", "s1@990", "s1@1000"]),
    ])
    func newHomeCatchesUpAccordingToPolicy(policy: CatchUpPolicy, now: Int, expected: [String]) {
        var table = Self.makeTable(Self.makePlan(catchUp: policy))
        #expect(Self.decideAll(&table, at: Self.timestamp(Int64(now))) == expected)
    }

    @Test func catchUpAllIsLimitedToRecentFirings() {
        var table = Self.makeTable(Self.makePlan(catchUp: .all))
        let few = Self.decideAll(&table, at: Self.timestamp(900))
        #expect(few.count == 90 && few.first == "s1@10")
        var late = Self.makeTable(Self.makePlan(catchUp: .all))
        let many = Self.decideAll(&late, at: Self.timestamp(100_000))
        #expect(many.count == Limits.caughtUpFirings && many.last == "s1@100000")
        var rare = Self.makeTable(Self.makePlan(catchUp: .all), seconds: 86_400)
        let week = Self.decideAll(&rare, at: Self.timestamp(30 * 86_400))
        #expect(week.count == 7, "\(week)")
    }

    @Test func nothingIsDueBeforeStartTime() {
        var table = Self.makeTable(Self.makePlan(since: 95, catchUp: .all))
        #expect(table.nextEvaluation == Self.timestamp(95))
        #expect(Self.decideAll(&table, at: Self.timestamp(90)) == [])
        #expect(Self.decideAll(&table, at: Self.timestamp(116)) == ["s1@105", "s1@115"])
    }

    @Test func failedFiringBlocksOnlyItsScheduleAndIsRetried() throws {
        var table = Self.makeTable(Self.makePlan("a", catchUp: .all), Self.makePlan("b", catchUp: .all))
        let now = Self.timestamp(20)
        let found = table.nextDueFiring(at: now)
        let first = try #require(found)
        #expect(first.name == "a" && first.time == Self.timestamp(10))
        table.scheduleRetry(of: first, reason: "full", at: now)
        #expect(Self.decideAll(&table, at: now) == ["b1@10", "b1@20"])
        #expect(table.scheduleStates(named: "a").first?.problem == "full")
        #expect(table.nextEvaluation == Timestamp(milliseconds: now.milliseconds + Limits.firingRetryDelay))
        #expect(Self.decideAll(&table, at: Self.timestamp(21)) == ["a1@10", "a1@20"])
        #expect(table.scheduleStates(named: "a").first?.problem == nil)
    }

    @Test func failedFiringIsSkippedOnceTooLate() throws {
        var table = Self.makeTable(Self.makePlan())
        let found = table.nextDueFiring(at: Self.timestamp(10))
        let due = try #require(found)
        table.scheduleRetry(of: due, reason: "full", at: Self.timestamp(10))
        #expect(
            Self.decideAll(&table, at: Self.timestamp(75)) == ["s1@20", "s1@30", "s1@40", "s1@50", "s1@60", "s1@70"])
    }

    /// An operator must be able to see in the morning that a nightly job did not run.
    @Test func missedFiringIsRecordedWithReasonAndReportedOnce() throws {
        var table = Self.makeTable(Self.makePlan(), seconds: 100)
        let found = table.nextDueFiring(at: Self.timestamp(100))
        table.scheduleRetry(of: try #require(found), reason: "the disk is full", at: Self.timestamp(100))
        #expect(table.takeMissedFirings() == [])
        #expect(table.nextDueFiring(at: Self.timestamp(161)) == nil)
        let missed = Timetable.Missed(name: "s", times: [Self.timestamp(100)], reason: "the disk is full")
        #expect(table.takeMissedFirings() == [missed] && table.takeMissedFirings() == [])
        #expect(table.late == [missed])
        #expect(
            table.scheduleStates(named: "s").first?.recent == [
                FiringRecord(time: Self.timestamp(100), outcome: .missed)
            ])
        #expect(table.scheduleStates(named: "s").first?.problem == nil)
        let next = table.nextDueFiring(at: Self.timestamp(200))
        let due = try #require(next)
        table.markDecided(due)
        table.recordFiring(FiringRecord(time: due.time, outcome: .fired(TaskID(high: 1, low: 1))), for: due)
        #expect(table.late == [])
        #expect(table.scheduleStates(named: "s").first?.recent.map(\.isMissed) == [true, false])
    }

    @Test(arguments: [(CatchUpPolicy.none, 940 as Int64?, 10), (.one, nil, 0), (.all, 9000, 10)])
    func newHomeReportsRecentFiringsThatAreNotCaughtUp(policy: CatchUpPolicy, last: Int64?, count: Int) throws {
        var table = Self.makeTable(Self.makePlan(catchUp: policy))
        // With the policy `all`, the last 100 of 1,000 firings are caught up.
        let now = policy == .all ? 10_005 : 1005
        let first = table.nextDueFiring(at: Self.timestamp(Int64(now)))
        let missed = table.takeMissedFirings()
        #expect(missed.flatMap(\.times).count == count && missed.allSatisfy { $0.reason == nil })
        #expect(missed.last?.times.last == last.map(Self.timestamp))
        // A failed firing must not cause the missed firings to be reported again.
        table.scheduleRetry(of: try #require(first), reason: "full", at: Self.timestamp(Int64(now)))
        _ = table.nextDueFiring(at: Timestamp(milliseconds: Int64(now) * 1000 + Limits.firingRetryDelay))
        #expect(table.takeMissedFirings() == [])
    }

    @Test func reinstallingUnchangedPlanKeepsState() {
        var table = Self.makeTable(Self.makePlan())
        _ = Self.decideAll(&table, at: Self.timestamp(25))
        table.recordFiring(
            FiringRecord(time: Self.timestamp(20), outcome: .fired(TaskID(high: 1, low: 1))),
            for: Timetable.Due(name: "s", version: 1, time: Self.timestamp(20)))
        Self.install([Self.makePlan("a"), Self.makePlan()], in: &table)
        #expect(table.scheduleStates(named: "s").first?.recent.count == 1)
        #expect(Self.decideAll(&table, at: Self.timestamp(25)) == ["a1@10", "a1@20"])
        // A new version or a new term, as after the schedule returns from another home, resets the state.
        for plan in [Self.makePlan(version: 2, since: 22), Self.makePlan(version: 2, term: 2, since: 22)] {
            Self.install([plan], in: &table)
            #expect(table.scheduleStates(named: "s").first?.recent.isEmpty == true)
            #expect(Self.decideAll(&table, at: Self.timestamp(43)) == ["s2@32", "s2@42"])
        }
        Self.install([], in: &table)
        #expect(table.nextEvaluation == nil && table.nextDueFiring(at: Self.timestamp(1000)) == nil)
    }

    @Test func pausedOrInvalidScheduleIsNeverDue() {
        var table = Self.makeTable(Self.makePlan("a", isPaused: true), Self.makePlan("odd"))
        #expect(table.nextEvaluation == nil && table.nextDueFiring(at: Self.timestamp(1000)) == nil)
        #expect(table.scheduleStates(named: nil).map(\.problem) == [nil, "no such time zone"])
    }

    @Test func clockSetBackFiresNothingTwice() {
        var table = Self.makeTable(Self.makePlan())
        #expect(Self.decideAll(&table, at: Self.timestamp(20)) == ["s1@10", "s1@20"])
        #expect(Self.decideAll(&table, at: Self.timestamp(5)) == [])
        #expect(Self.decideAll(&table, at: Self.timestamp(30)) == ["s1@30"])
    }

    /// Times that fired while the clock was ahead may become due again, which is harmless because their keys already
    /// have tasks.
    @Test func scheduleResumesAfterClockWasFarAhead() {
        var table = Self.makeTable(Self.makePlan())
        #expect(Self.decideAll(&table, at: Self.timestamp(10)) == ["s1@10"])
        #expect(!Self.decideAll(&table, at: Self.timestamp(86_400)).isEmpty)
        #expect(Self.decideAll(&table, at: Self.timestamp(25)) == [])
        #expect(table.nextEvaluation == Self.timestamp(30))
        #expect(Self.decideAll(&table, at: Self.timestamp(30)) == ["s1@30"])
    }

    @Test func firingsMadeWhileClockWasAheadAreNotRepeated() {
        var table = Self.makeTable(Self.makePlan())
        let early = Self.decideAll(&table, at: Self.timestamp(3600))
        #expect(early.count > 2 && early.last == "s1@3600")
        #expect(Self.decideAll(&table, at: Self.timestamp(25)) == [])
        var late: [String] = []
        for time in stride(from: 30, through: 3620, by: 10) {
            late += Self.decideAll(&table, at: Self.timestamp(Int64(time)))
        }
        #expect(late.first == "s1@30" && late.suffix(2) == ["s1@3610", "s1@3620"])
        #expect(late.count + early.count == 360, "each time fires once")
    }

    @Test func onlyRecentFiringsAreReported() {
        var table = Self.makeTable(Self.makePlan())
        for number in 0..<Int64(Limits.recentFirings + 3) {
            table.recordFiring(
                FiringRecord(time: Self.timestamp(number), outcome: .skipped(TaskID(high: 1, low: 1))),
                for: Timetable.Due(name: "s", version: 1, time: Self.timestamp(number)))
        }
        #expect(table.scheduleStates(named: "s").first?.recent.map(\.time) == (3...12).map { Self.timestamp($0) })
    }

    /// A new home continues after the last firing that the previous home decided.
    @Test(
        arguments: [
            (nil, ["s1@970", "s1@980", "s1@990", "s1@1000"]), (970, ["s1@980", "s1@990", "s1@1000"]),
            (1000, []), (5000, []),
        ] as [(Int?, [String])])
    func alreadyDecidedFiringsAreSkipped(decided: Int?, expected: [String]) {
        var table = Timetable()
        table.install([Self.makePlan(since: 960, catchUp: .all)], at: Self.timestamp(1001)) {
            plan throws(ScheduleError) in
            (.interval(milliseconds: 10_000, from: plan.since), decided.map { Self.timestamp(Int64($0)) })
        }
        #expect(Self.decideAll(&table, at: Self.timestamp(1001)) == expected)
        #expect(Self.decideAll(&table, at: Self.timestamp(1010)) == ["s1@1010"])
    }

    @Test func catchUpWindowIsSameForCronAndInterval() throws {
        let cron = ScheduleTiming.cron(CronTimes(try CronExpression("*/10 * * * * *"), in: .utc))
        let every = ScheduleTiming.interval(milliseconds: 10_000, from: Self.timestamp(0))
        let checkTimes: [Int64] = [5, 700, 1009, 1010, 100_000, 2_592_000]
        for second in checkTimes {
            let now = Self.timestamp(second)
            let times = [cron, every].map { timing in
                let start = timing.catchUpStart(after: Self.timestamp(0), at: now, policy: .all)
                return DueFirings(timing, after: start, at: now, catchUp: .all).times
            }
            #expect(times[0] == times[1], "at \(second)")
            #expect(times[0].count == min(100, Int(second) / 10))
        }
    }
}
