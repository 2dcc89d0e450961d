import ApusPrimitives
import Testing

@testable import ApusTaskLedger

/// Tests a node's limits on tasks and outcomes, the eviction of outcomes, and the Retry-After estimate.
@Suite struct CapacityTests {
    private static func makeSpec(bytes: Int) -> TaskSpec {
        var spec = TaskOwnerTests.makeSpec()
        spec.payload = Array(repeating: UInt8(ascii: "1"), count: bytes)
        return spec
    }

    @Test(arguments: [false, true]) func continuationsMayExceedALimit(limitsBytes: Bool) throws {
        let plain = Self.makeSpec(bytes: 1000)
        let harness =
            limitsBytes ? OwnerHarness(maxQueuedBytes: 4 * plain.capacityCost + 500) : OwnerHarness(maxQueued: 4)
        var added = plain
        added.addedBy = try harness.submit(plain, plain, plain, plain)[0]
        #expect(harness.owner.prefixLengthWithinCapacity(of: [plain]) == 0)
        #expect(harness.owner.prefixLengthWithinCapacity(of: Array(repeating: added, count: 100)) == 100)
    }

    @Test func submissionsAreLimitedByQueuedBytes() throws {
        let harness = OwnerHarness(slots: 1, maxQueuedBytes: 10_000)
        let small = Self.makeSpec(bytes: 10)
        let large = Self.makeSpec(bytes: 8_000)
        #expect(harness.owner.prefixLengthWithinCapacity(of: [large, small, large]) == 2)
        let ids = try harness.submit(large, small)
        #expect(harness.owner.usedCapacityBytes == 2 * 400 + large.cost + small.cost)
        #expect(harness.owner.prefixLengthWithinCapacity(of: [large]) == 0)
        #expect(harness.owner.prefixLengthWithinCapacity(of: [small, large]) == 1)
        #expect(throws: OwnerRejection.full) { try harness.submit(small, large) }
        #expect(harness.owner.unfinishedCount == 2, "all or none")

        // Finished tasks no longer use capacity.
        for id in ids { _ = harness.cancel(id) }
        #expect(harness.owner.unfinishedCount == 0)
        #expect(harness.owner.usedCapacityBytes == 0, "the outcomes are within their own bound")
        #expect(harness.owner.prefixLengthWithinCapacity(of: [large]) == 1)
    }

    @Test func retryAfterIsDerivedFromTheDrainRate() throws {
        let harness = OwnerHarness(slots: 1, maxQueued: 3, hasRegistry: false)
        let spec = TaskOwnerTests.makeSpec()
        #expect(harness.owner.secondsUntilCapacity(for: [spec]) == 1, "there is capacity")
        _ = try harness.submit(spec, spec, spec)
        #expect(harness.owner.secondsUntilCapacity(for: [spec]) == 1, "nothing is known yet")
        harness.owner.sampleTaskFinishRate(at: harness.now)
        harness.now = harness.now + .seconds(8)
        harness.owner.sampleTaskFinishRate(at: harness.now)
        #expect(harness.owner.secondsUntilCapacity(for: [spec]) == Limits.retryAfterSeconds, "no task finishes")
        harness.now = harness.now + .seconds(8)
        // Two tasks finish within the 16 seconds that the window covers.
        for _ in 0..<2 {
            harness.owner.setFreeSlots(1)
            let start = try #require(harness.runTurn().starts.first)
            harness.reportOutcome(start.attempt, .completed([]))
            harness.commitPendingEntries()
        }
        harness.owner.sampleTaskFinishRate(at: harness.now)
        _ = try harness.submit(spec, spec)
        #expect(harness.owner.secondsUntilCapacity(for: [spec]) == 8)
    }

    @Test(arguments: [(0, 1, 60), (1, 10, 10), (5, 1, 1), (0.5, 4, 8), (0.01, 9, 60)])
    func timeToDrainIsRoundedUpAndClamped(rate: Double, count: Double, seconds: Int) {
        var drain = DrainRate()
        #expect(drain.estimatedSecondsToFinish(taskCount: count) == 1)
        drain.addSample(finishedCount: 0, at: .zero)
        drain.addSample(finishedCount: UInt64(rate * 1000), at: .zero + .seconds(1000))
        #expect(drain.estimatedSecondsToFinish(taskCount: count) == seconds)
    }

    @Test func drainRateIgnoresSamplesOutsideItsWindow() {
        var drain = DrainRate()
        for second in 0...100 {
            drain.addSample(finishedCount: UInt64(second < 50 ? second * 10 : 500), at: .zero + .seconds(second))
        }
        #expect(drain.perSecond == 0)
    }

    /// The oldest outcomes are evicted above the byte limit. Without a registry they are lost, and the loss is counted.
    @Test(arguments: [true, false]) func outcomesAboveTheByteLimitAreEvictedAndLossesAreCounted(hasRegistry: Bool)
        throws
    {
        let harness = OwnerHarness(slots: 1, maxQueued: 100_000, hasRegistry: hasRegistry)
        let result = Array(repeating: UInt8(ascii: "1"), count: Limits.outcomeBytes / 4)
        var ids: [TaskID] = []
        for _ in 0..<6 {
            ids += try harness.submit(TaskOwnerTests.makeSpec())
            harness.owner.setFreeSlots(1)
            let start = try #require(harness.runTurn().starts.first)
            harness.reportOutcome(start.attempt, .completed(.inline(result)))
            harness.commitPendingEntries()
            harness.effects = []
            if hasRegistry, let id = ids.last { harness.markOutcomeStored(id) }
        }
        #expect(ids.map { harness.status($0) != nil } == [false, false, false, true, true, true], "the oldest first")
        #expect(harness.owner.inspector.outcomeSummary.evictedEarly == (hasRegistry ? 0 : 3))
        #expect(harness.owner.inspector.outcomeSummary.count == 3)
        #expect(harness.owner.inspector.outcomeSummary.cost <= Limits.outcomeBytes)
        #expect(harness.owner.firstInvariantViolation() == nil)
    }

    /// A long registry outage may lose results, but must not use the capacity for new tasks.
    @Test func unwrittenOutcomesAreBoundedAndDoNotBlockSubmissions() throws {
        let harness = OwnerHarness(slots: 1, maxQueued: 1, maxQueuedBytes: 10_000)
        harness.owner.isRegistryFailing = true
        let result = Array(repeating: UInt8(ascii: "1"), count: Limits.outcomeBytes / 2)
        var ids: [TaskID] = []
        for _ in 0..<3 {
            ids += try harness.submit(TaskOwnerTests.makeSpec())
            harness.owner.setFreeSlots(1)
            let start = try #require(harness.runTurn().starts.first)
            harness.reportOutcome(start.attempt, .completed(.inline(result)))
            harness.commitPendingEntries()
            _ = harness.isDrained()
        }
        #expect(ids.map { harness.status($0) != nil } == [false, false, true], "the oldest first")
        #expect(harness.owner.inspector.outcomeSummary.evictedEarly == 2)
        #expect(harness.owner.unwrittenCount == 1)
        harness.markOutcomeStored(ids[2])
        #expect(harness.owner.unwrittenCount == 0)
        #expect(harness.status(ids[2]) == .completed)
        #expect(harness.owner.firstInvariantViolation() == nil)
    }
}
