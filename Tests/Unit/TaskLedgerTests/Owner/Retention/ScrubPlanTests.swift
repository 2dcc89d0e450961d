import ApusPrimitives
import Testing

@testable import ApusTaskLedger

@Suite struct ScrubPlanTests {
    private static func resultID(_ number: UInt64) -> ResultID {
        ResultID(task: TaskID(high: 1, low: number), token: FencingToken(run: 1, term: .first, attempt: 1))
    }

    private static func instant(seconds: Int64) -> Instant { .zero + .seconds(seconds) }

    @Test func eachResultIsCheckedOncePerPass() {
        let all = (1...3).map(Self.resultID)
        var plan = ScrubPlan(every: .seconds(240), at: .zero)
        #expect(
            plan.nextResultToVerify(at: Self.instant(seconds: 9)) { all } == nil, "a starting node does not scrub")
        var seen: [ResultID] = []
        while let id = plan.nextResultToVerify(at: Self.instant(seconds: 10), among: { all }) { seen.append(id) }
        #expect(seen == all)
        #expect(plan.nextResultToVerify(at: Self.instant(seconds: 249)) { all } == nil)
        #expect(plan.nextResultToVerify(at: Self.instant(seconds: 250)) { all } == all[0])
    }

    @Test func slowPassFinishesBeforeTheNextPassStarts() {
        let all = (1...3).map(Self.resultID)
        var plan = ScrubPlan(every: .seconds(240), at: .zero)
        #expect(plan.nextResultToVerify(at: Self.instant(seconds: 10)) { all } == all[0])
        #expect(plan.nextResultToVerify(at: Self.instant(seconds: 255)) { [] } == all[1])
        #expect(plan.nextResultToVerify(at: Self.instant(seconds: 600)) { [] } == all[2])
        #expect(
            plan.nextResultToVerify(at: Self.instant(seconds: 600)) { all } == all[0],
            "the next scrub is due and starts immediately"
        )
    }

    @Test func suspectResultIsCheckedFirstAndOnce() {
        let all = (1...2).map(Self.resultID)
        let suspect = Self.resultID(9)
        var plan = ScrubPlan(every: .seconds(240), at: .zero)
        plan.markPossiblyCorrupt(suspect)
        plan.markPossiblyCorrupt(suspect)
        #expect(plan.nextResultToVerify(at: Self.instant(seconds: 10)) { all } == suspect)
        #expect(plan.nextResultToVerify(at: Self.instant(seconds: 10)) { all } == all[0])
        plan.markPossiblyCorrupt(all[1])
        #expect(plan.nextResultToVerify(at: Self.instant(seconds: 10)) { all } == all[1])
        #expect(
            plan.nextResultToVerify(at: Self.instant(seconds: 10)) { all } == all[1],
            "the result keeps its position in the pass")
        #expect(plan.nextResultToVerify(at: Self.instant(seconds: 10)) { all } == nil)
    }

    @Test func suspectResultsAreLimitedInNumber() {
        var plan = ScrubPlan(every: .seconds(240), at: .zero)
        for number in 1...UInt64(Limits.suspectResults + 5) { plan.markPossiblyCorrupt(Self.resultID(number)) }
        var count = 0
        while plan.nextResultToVerify(at: .zero, among: { [] }) != nil { count += 1 }
        #expect(count == Limits.suspectResults)
    }
}
