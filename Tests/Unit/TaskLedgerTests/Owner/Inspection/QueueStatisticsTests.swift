import ApusPrimitives
import Testing

@testable import ApusTaskLedger

@Suite struct QueueStatisticsTests {
    @Test func statisticsCoverTheLastMinute() {
        let begin = Sample.instant(0)
        var meter = SlidingWindow(start: begin, empty: QueueStatistics())
        for second in 0..<300 { meter.updateCurrentBucket(at: begin + .seconds(second)) { $0.arrivals += 1 } }
        let statistics = QueueStatistics(meter.snapshot(at: begin + .seconds(299)))
        #expect(statistics.span == .seconds(59))
        #expect((58...61).contains(statistics.arrivals), "\(statistics.arrivals)")
        #expect(QueueStatistics(meter.snapshot(at: begin + .seconds(400))).arrivals == 0)
        #expect(meter.isExpired(at: begin + .seconds(400)))
        #expect(!meter.isExpired(at: begin + .seconds(310)))
    }

    @Test func everyFinalStatusCountsTowardTheDrainRate() throws {
        let harness = OwnerHarness(slots: 2)
        let spec = TaskOwnerTests.makeSpec()
        let ids = try harness.submit(spec, spec, spec)
        let starts = harness.runTurn().starts
        harness.reportOutcome(starts[0].attempt, .completed([]))
        harness.reportOutcome(starts[1].attempt, .failed(Sample.finalFailure))
        _ = harness.cancel(ids[2])
        _ = harness.runTurn()
        #expect(harness.owner.counters.ended == 3)
    }

    @Test func longestWaitIncludesRateLimitedQueuesButNotPausedQueues() throws {
        let harness = OwnerHarness(slots: 1)
        var spec = TaskOwnerTests.makeSpec()
        spec.queue = "mail"
        harness.owner.setQueueRules(["mail": QueueRules(hasRate: true)])
        _ = try harness.submit(spec)
        #expect(harness.runTurn().starts.isEmpty)
        harness.now += .milliseconds(500)
        #expect(harness.owner.longestReadyTaskWait(at: harness.now) == .milliseconds(500))
        harness.owner.setQueueRules(["mail": QueueRules(isPaused: true)])
        #expect(harness.owner.longestReadyTaskWait(at: harness.now) == .zero)
    }
}
