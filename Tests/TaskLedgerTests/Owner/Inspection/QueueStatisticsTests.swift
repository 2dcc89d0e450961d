import ApusPrimitives
import Testing

@testable import ApusTaskLedger

@Suite struct QueueStatisticsTests {
    @Test func statisticsCoverTheLastMinute() {
        let begin = Sample.instant(0)
        var meter = QueueMeter(start: begin, empty: QueueStatistics())
        for second in 0..<300 { meter.updateCurrentBucket(at: begin + .seconds(second)) { $0.arrivals += 1 } }
        let statistics = QueueStatistics(meter.snapshot(at: begin + .seconds(299)))
        #expect(statistics.span == .seconds(59))
        #expect((58...61).contains(statistics.arrivals), "\(statistics.arrivals)")
        #expect(QueueStatistics(meter.snapshot(at: begin + .seconds(400))).arrivals == 0)
        #expect(meter.isExpired(at: begin + .seconds(400)))
        #expect(!meter.isExpired(at: begin + .seconds(310)))
    }

    @Test func ownerMeasuresArrivalsCompletionsAndWaitTimes() throws {
        let harness = OwnerHarness(slots: 1)
        func makeSpec(_ delay: UInt64 = 0) -> TaskSpec {
            var spec = TaskOwnerTests.makeSpec()
            spec.queue = "mail"
            spec.delay = delay
            return spec
        }
        _ = try harness.submit(makeSpec(), makeSpec())
        _ = try harness.submit(makeSpec(1000))
        harness.now += .milliseconds(400)
        #expect(harness.owner.oldestReadyTaskAge(inQueue: "mail", at: harness.now) == .milliseconds(400))
        let start = try #require(harness.runTurn().starts.first)
        harness.reportOutcome(start.attempt, .completed([]))
        harness.now += .milliseconds(1600)
        harness.fireDueTimers()
        harness.owner.setFreeSlots(1)
        let next = try #require(harness.runTurn().starts.first)
        harness.reportOutcome(next.attempt, .failed(Sample.finalFailure))
        harness.owner.setFreeSlots(1)
        _ = harness.runTurn()
        let statistics = try #require(harness.statistics(of: "mail", at: harness.now))
        #expect(statistics.arrivals == 3)
        #expect(statistics.completions == 2)
        #expect(statistics.waits.total == 3)
        // The waits are 400 ms, 2 s, and 1 s for the delayed task, counted from its due time.
        let longest = try #require(statistics.waits.quantile(1))
        #expect(abs(longest.secondsValue - 2) < 0.13)
        let middle = try #require(statistics.waits.quantile(0.5))
        #expect(abs(middle.secondsValue - 1) < 0.07)
        #expect(harness.owner.statistics(ofQueue: "other", at: harness.now) == nil)
        #expect(harness.owner.oldestReadyTaskAge(inQueue: "mail", at: harness.now) == nil)
    }

    /// A stolen task counts as waiting until it starts on the thief.
    @Test func waitTimeOfAStolenTaskEndsWhenItStarts() throws {
        let harness = OwnerHarness(slots: 1)
        var spec = TaskOwnerTests.makeSpec()
        spec.queue = "mail"
        _ = try harness.submit(spec)
        let attempt = try #require(harness.grantToThief().first).attempt
        #expect(harness.owner.statistics(ofQueue: "mail", at: harness.now)?.waits.total == 0)
        harness.now += .milliseconds(700)
        harness.owner.recordAttemptsStarted([attempt], at: harness.now, timestamp: Sample.timestamp)
        harness.owner.recordAttemptsStarted([attempt], at: harness.now + .seconds(9), timestamp: Sample.timestamp)
        let waits = try #require(harness.statistics(of: "mail", at: harness.now)).waits
        #expect(waits.total == 1)
        #expect(abs(try #require(waits.quantile(0.5)).secondsValue - 0.7) < 0.05)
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

    @Test func meteredQueuesAreLimitedAndIdleMetersAreEvicted() throws {
        let harness = OwnerHarness(slots: 1, maxQueued: 10_000)
        func submit(_ number: Int) throws {
            var spec = TaskOwnerTests.makeSpec()
            spec.queue = "q\(number)"
            _ = try harness.submit(spec)
        }
        for number in 0...Limits.meteredQueues { try submit(number) }
        #expect(harness.owner.meters.queues.count == Limits.meteredQueues)
        #expect(harness.owner.statistics(ofQueue: "q\(Limits.meteredQueues)", at: harness.now) == nil)
        harness.now += Limits.statsWindow * 2
        try submit(5000)
        #expect(harness.owner.statistics(ofQueue: "q5000", at: harness.now)?.arrivals == 1)
        #expect(harness.owner.meters.queues.count == 1)
    }
}
