import ApusPrimitives
import Testing

@testable import ApusTaskLedger

/// Tests that a finished or rescheduled task leaves no stale timer behind. A stale timer could stay in memory for a
/// year.
@Suite struct TaskTimerTests {
    private static func makeSpec(expiry: UInt64? = 86_400_000, delay: UInt64 = 0, retries: UInt16 = 0) -> TaskSpec {
        var spec = TaskOwnerTests.makeSpec(retries: retries)
        spec.expiry = expiry
        spec.delay = delay
        return spec
    }

    private static func timerDeadlines(_ harness: OwnerHarness) -> [Instant] {
        harness.owner.ledgers.flatMap { $0.timers.map(\.at) }
    }

    @Test func finishingATaskRemovesItsExpiryTimer() throws {
        let harness = OwnerHarness(slots: 3)
        let ids = try harness.submit(Self.makeSpec(), Self.makeSpec(), Self.makeSpec())
        let starts = harness.runTurn().starts
        #expect(Self.timerDeadlines(harness).count == 3)
        harness.reportOutcome(starts[0].attempt, .completed([0x31]))
        harness.reportOutcome(starts[1].attempt, .failed(Sample.finalFailure))
        #expect(Self.timerDeadlines(harness).count == 1)
        harness.reportOutcome(starts[2].attempt, .released)
        #expect(Self.timerDeadlines(harness).count == 1, "the task waits again and may still expire")
        _ = harness.cancel(ids[2])
        #expect(Self.timerDeadlines(harness).isEmpty && harness.owner.nextTimerDeadline == nil)
        #expect(harness.owner.firstInvariantViolation() == nil)
    }

    @Test func changingADelayReplacesOrRemovesItsTimer() throws {
        let harness = OwnerHarness()
        let ids = try harness.submit(Self.makeSpec(expiry: nil, delay: 1000), Self.makeSpec(expiry: nil, delay: 2000))
        #expect(harness.applyChange(.change(priority: nil, delay: 5000), for: ids[0]) == .done)
        #expect(Self.timerDeadlines(harness) == [2000, 5000].map { harness.now + .milliseconds($0) })
        #expect(harness.applyChange(.change(priority: .high, delay: nil), for: ids[0]) == .done)
        #expect(Self.timerDeadlines(harness).count == 2)
        _ = harness.cancel(ids[0])
        #expect(harness.applyChange(.change(priority: nil, delay: 0), for: ids[1]) == .done)
        #expect(Self.timerDeadlines(harness).isEmpty)
        #expect(harness.owner.firstInvariantViolation() == nil)
    }

    /// Guards against adding another expiry timer for each released attempt.
    @Test func releasedAttemptsDoNotAddTimers() throws {
        let harness = OwnerHarness(slots: 1)
        let id = try harness.submit(Self.makeSpec(retries: 9))[0]
        for _ in 0..<5 {
            harness.owner.setFreeSlots(1)
            let start = try #require(harness.runTurn().starts.first)
            harness.reportOutcome(start.attempt, .released)
        }
        #expect(Self.timerDeadlines(harness).count == 1)
        harness.now = harness.now + .seconds(86_400)
        harness.fireDueTimers()
        #expect(harness.status(id) == .expired && Self.timerDeadlines(harness).isEmpty)
    }

    @Test func steppingDownRemovesTheLedgersTimers() throws {
        let harness = OwnerHarness()
        _ = try harness.submit(Self.makeSpec(delay: 1000))
        #expect(harness.owner.nextTimerDeadline != nil)
        harness.stepDown()
        #expect(harness.owner.nextTimerDeadline == nil)
    }
}
