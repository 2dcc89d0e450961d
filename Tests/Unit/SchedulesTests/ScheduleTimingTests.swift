import ApusPrimitives
import Testing

@testable import ApusSchedules

@Suite struct ScheduleTimingTests {
    private static func timestamp(_ seconds: Int64) -> Timestamp { Timestamp(milliseconds: seconds * 1000) }
    private static let everyMinute = ScheduleTiming.interval(milliseconds: 60_000, from: timestamp(30))

    @Test func intervalsAreCountedFromStartTime() {
        #expect(Self.everyMinute.nextFiring(after: Self.timestamp(-500)) == Self.timestamp(30))
        #expect(Self.everyMinute.nextFiring(after: Self.timestamp(29)) == Self.timestamp(30))
        #expect(Self.everyMinute.nextFiring(after: Self.timestamp(30)) == Self.timestamp(90))
        #expect(Self.everyMinute.nextFiring(after: Timestamp(milliseconds: 89_999)) == Self.timestamp(90))
    }

    /// The schedule was not checked between 30 s and 1000 s. Of the 16 firings in that time, only the one at 990 s is
    /// not late.
    @Test(arguments: [
        (CatchUpPolicy.none, [990]), (.one, [930, 990]),
        (.all, [90, 150, 210, 270, 330, 390, 450, 510, 570, 630, 690, 750, 810, 870, 930, 990]),
    ])
    func missedFiringsFollowCatchUpPolicy(policy: CatchUpPolicy, expected: [Int64]) {
        let due = DueFirings(Self.everyMinute, after: Self.timestamp(30), at: Self.timestamp(1000), catchUp: policy)
        #expect(due.times == expected.map(Self.timestamp))
        #expect(due.evaluatedUpTo == Self.timestamp(1000))
        let next = DueFirings(Self.everyMinute, after: due.evaluatedUpTo, at: Self.timestamp(1050), catchUp: policy)
        #expect(next.times == [Self.timestamp(1050)])
    }

    /// Each firing is due at most once and in order. With the policy `all`, no firing is missing.
    @Test(arguments: CatchUpPolicy.allCases, 1...30 as ClosedRange<UInt64>)
    func eachFiringIsDueOnceRegardlessOfCheckTimes(policy: CatchUpPolicy, seed: UInt64) throws {
        var random = SeededGenerator(seed: seed)
        let timing =
            Bool.random(using: &random)
            ? Self.everyMinute : .cron(CronTimes(try CronExpression("*/7 * * * *"), in: .utc))
        var (now, considered) = (Self.timestamp(0), Self.timestamp(0))
        var fired: [Timestamp] = []
        for _ in 0..<200 {
            let step = Int64.random(in: -5...Int64.random(in: 1...40_000, using: &random), using: &random)
            now = Timestamp(milliseconds: max(0, now.milliseconds + step * 100))
            let due = DueFirings(timing, after: considered, at: now, catchUp: policy)
            #expect(due.evaluatedUpTo >= considered)
            #expect(due.times.count <= Limits.firingsAtOnce)
            fired += due.times
            considered = due.evaluatedUpTo
        }
        #expect(zip(fired, fired.dropFirst()).allSatisfy { $0 < $1 })
        var expected: [Timestamp] = []
        var time = Self.timestamp(0)
        while let next = timing.nextFiring(after: time), next <= considered {
            expected.append(next)
            time = next
        }
        if policy == .all { #expect(fired == expected) } else { #expect(Set(fired).isSubset(of: expected)) }
    }

    @Test func longOutageIsCaughtUpInBatches() throws {
        let everySecond = ScheduleTiming.interval(milliseconds: 1000, from: Self.timestamp(0))
        var considered = Self.timestamp(0)
        var count = 0
        for _ in 0..<10 {
            let due = DueFirings(everySecond, after: considered, at: Self.timestamp(950), catchUp: .all)
            considered = due.evaluatedUpTo
            count += due.times.count
        }
        #expect(count == 950)
        let year = DueFirings(everySecond, after: Self.timestamp(0), at: Self.timestamp(366 * 86_400), catchUp: .one)
        #expect(year.times.first == Self.timestamp(366 * 86_400 - 61), "the latest missed time fires")
        #expect(year.times.count == 62)
    }

    @Test func overlapDecisionFollowsPolicy() {
        for policy in OverlapPolicy.allCases { #expect(policy.decision(isPreviousUnfinished: false) == .fire) }
        #expect(
            OverlapPolicy.allCases.map { $0.decision(isPreviousUnfinished: true) } == [
                .skip, .fireAfterPrevious, .cancelAndFire,
            ])
    }

    @Test func jitterIsDeterministicAndUniform() {
        let values = (0..<1000).map {
            DueFirings.jitterMilliseconds(
                forFiringAt: Self.timestamp($0 * 60), scheduleName: "nightly", version: 3, maximum: 10_000)
        }
        #expect(
            values
                == (0..<1000).map {
                    DueFirings.jitterMilliseconds(
                        forFiringAt: Self.timestamp($0 * 60), scheduleName: "nightly", version: 3, maximum: 10_000)
                })
        #expect(values.allSatisfy { $0 <= 10_000 })
        let mean = values.reduce(0, +) / 1000
        #expect((4500...5500).contains(mean), "\(mean)")
        #expect(
            DueFirings.jitterMilliseconds(forFiringAt: Self.timestamp(0), scheduleName: "a", version: 1, maximum: 0)
                == 0)
        let others = Set(
            ["a", "b", "c", "d"].map {
                DueFirings.jitterMilliseconds(
                    forFiringAt: Self.timestamp(0), scheduleName: $0, version: 1, maximum: 1 << 40)
            })
        #expect(others.count == 4)
    }
}
