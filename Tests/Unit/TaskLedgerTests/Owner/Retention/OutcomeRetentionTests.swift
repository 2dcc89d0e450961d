import ApusPrimitives
import Testing

@testable import ApusTaskLedger

/// Tests that outcomes needed by a workflow are retained, and that they do not block the eviction of other outcomes.
@Suite struct OutcomeRetentionTests {
    /// Returns a workflow in which all steps but the last have finished. The owner processes two tasks per incremental
    /// step.
    private static func makeHarness(
        isFailing: Bool = false, isArchived: Bool = true, cachesOutcomes: Bool = true
    ) throws -> (bench: WorkflowTests.Harness, last: Assignment) {
        let steps = ["a", "b", "c", "d"].map { ($0, [String](), false) } + [("last", [], false)]
        let harness = try WorkflowTests.Harness(
            steps, plan: WorkflowPlan(stopsOnFailure: false), tasksPerSlice: 2, cachesOutcomes: cachesOutcomes)
        let starts = harness.startReadySteps()
        for ref in ["a", "b", "c", "d"] {
            if isFailing { try harness.fail(starts[ref]) } else { try harness.complete(starts[ref]) }
        }
        harness.node.commitPendingEntries()
        for ref in ["a", "b", "c", "d"] where isArchived {
            harness.node.markOutcomeStored(try #require(harness.refs[ref]))
        }
        return (harness, try #require(starts["last"]))
    }

    private static func cancelAndCommit(_ id: TaskID, _ harness: WorkflowTests.Harness) {
        _ = harness.node.cancel(id)
        harness.node.commitPendingEntries()
    }

    private static func finishWorkflow(_ harness: WorkflowTests.Harness, _ last: Assignment) throws {
        try harness.complete(last)
        _ = harness.runUntilIdle()
        #expect(harness.status?.isFinal == true)
        harness.node.markOutcomeStored(try #require(harness.refs["last"]))
        harness.node.markOutcomeStored(harness.root)
    }

    @Test func retainedWorkflowStepsDoNotBlockEvictionOfOtherOutcomes() throws {
        let (harness, last) = try Self.makeHarness(cachesOutcomes: false)
        let others = try harness.node.submit(
            TaskOwnerTests.makeSpec(), TaskOwnerTests.makeSpec(), TaskOwnerTests.makeSpec())
        for id in others {
            Self.cancelAndCommit(id, harness)
            harness.node.markOutcomeStored(id)
            #expect(harness.node.status(id) == nil)
        }
        #expect(harness.status("a") == .completed && harness.status("d") == .completed)
        #expect(harness.node.owner.firstInvariantViolation() == nil)
        try Self.finishWorkflow(harness, last)
        for _ in 0..<5 { _ = harness.node.isDrained() }
        #expect(
            harness.node.owner.ledgers[0].primary.state.tasks.isEmpty,
            "the tasks are evicted once the workflow is stored")
        #expect(harness.node.owner.ledgers[0].retention.retainedSteps.isEmpty)
    }

    /// After the registry is flushed, steps that are retained for their workflow must be written again too.
    @Test func retainedWorkflowStepsAreRewrittenToTheRegistry() throws {
        let (harness, last) = try Self.makeHarness()
        let before = harness.node.owner.unwrittenCount
        harness.node.owner.queueOutcomesForRegistryRewrite()
        #expect(harness.node.owner.unwrittenCount == before + 4)
        #expect(harness.node.owner.firstInvariantViolation() == nil)
        harness.node.commitPendingEntries()
        let reported = Set(
            harness.node.effects.compactMap { if case .ended(let record) = $0 { record.id } else { nil } })
        #expect(reported.isSuperset(of: ["a", "b", "c", "d"].compactMap { harness.refs[$0] }))
        for ref in ["a", "b", "c", "d"] { harness.node.markOutcomeStored(try #require(harness.refs[ref])) }
        try Self.finishWorkflow(harness, last)
        #expect(harness.node.owner.unwrittenCount == 0 && harness.node.owner.firstInvariantViolation() == nil)
    }

    /// The nodes that store large results have a limited quota for result files.
    @Test(arguments: [false, true]) func outcomesAreEvictedWhenResultFilesExceedTheQuota(hasRegistry: Bool) throws {
        let harness = OwnerHarness(slots: 20, hasRegistry: hasRegistry)
        harness.owner.fileQuota = TaskOwner.FileQuota(count: 100, bytes: 30 << 20)
        let small = try harness.submit(TaskOwnerTests.makeSpec())[0]
        let large = try (0..<5).map { _ in try harness.submit(TaskOwnerTests.makeSpec())[0] }.sorted()
        let holder = StoreHolder(name: Sample.me.name, store: StoreID(1))
        for start in harness.runTurn().starts {
            let result = DetachedResult(byteCount: 10 << 20, checksum: 7, holders: [holder])
            harness.reportOutcome(start.attempt, .completed(start.id == small ? [0x31] : .detached(result)))
        }
        harness.commitPendingEntries()
        if hasRegistry {
            _ = harness.isDrained()
            #expect(harness.owner.fileUsage.bytes == 50 << 20, "the outcomes are not stored elsewhere yet")
            for id in [small] + large { harness.markOutcomeStored(id) }
        }
        #expect(large.map(harness.status) == [nil, nil, .completed, .completed, .completed])
        #expect(harness.status(small) == .completed, "the large outcomes do not evict the small one")
        #expect(harness.owner.fileUsage == TaskOwner.FileQuota(count: 3, bytes: 30 << 20))
        #expect(harness.owner.inspector.outcomeSummary.evictedEarly == (hasRegistry ? 0 : 2))
        harness.owner.fileQuota.count = 1
        _ = harness.isDrained()
        #expect(harness.owner.fileUsage.count == 1 && harness.owner.firstInvariantViolation() == nil)
    }

    /// Makes the registry fail until the unwritten outcomes exceed the byte limit.
    private static func exceedLimitOfUnwrittenOutcomes(_ harness: WorkflowTests.Harness) throws {
        harness.node.owner.isRegistryFailing = true
        var spec = TaskOwnerTests.makeSpec()
        spec.payload = Array(repeating: 0x31, count: Limits.payloadBytes)
        let count = Limits.outcomeBytes / Limits.payloadBytes + 10
        for _ in 0..<count { cancelAndCommit(try #require(try harness.node.submit(spec).first), harness) }
        for _ in 0..<count { _ = harness.node.isDrained() }
    }

    /// A failed workflow needs its steps and compensations for a retry, and any workflow needs them to list them.
    @Test(arguments: [false, true]) func storedWorkflowDoesNotOutlastItsUnwrittenSteps(isFailing: Bool) throws {
        let (harness, last) = try Self.makeHarness(isArchived: false)
        if isFailing { try harness.fail(last) } else { try harness.complete(last) }
        _ = harness.runUntilIdle()
        harness.node.markOutcomeStored(harness.root)
        try Self.exceedLimitOfUnwrittenOutcomes(harness)
        #expect(harness.status == (isFailing ? .failed : nil))
        #expect(harness.status("a") == (isFailing ? .completed : nil))
        #expect(harness.node.owner.firstInvariantViolation() == nil)
    }

    @Test func unwrittenWorkflowStepsDoNotBlockEvictionOfOtherOutcomes() throws {
        let (harness, _) = try Self.makeHarness(isArchived: false)
        try Self.exceedLimitOfUnwrittenOutcomes(harness)
        #expect(
            harness.node.owner.inspector.outcomeSummary.cost <= Limits.outcomeBytes
                && harness.node.owner.inspector.outcomeSummary.evictedEarly >= 10)
        #expect(harness.status("a") == .completed && harness.node.owner.firstInvariantViolation() == nil)
    }

    @Test func failedWorkflowStepsDoNotBlockEvictionOfOtherDeadLetters() throws {
        let (harness, last) = try Self.makeHarness(isFailing: true)
        let ids = try DeadLetterTests.makeDeadLetters(harness.node, 3)
        // The registry does not store the first dead letter.
        for id in ids.dropFirst() { harness.node.markOutcomeStored(id) }
        let end = Timestamp(milliseconds: Sample.timestamp.milliseconds + 2 * Limits.deadLetterMilliseconds)
        for _ in 0..<10 { harness.node.owner.evictExcessDeadLetters(wallClock: end) }
        #expect(ids.map(harness.node.status) == [.failed, nil, nil])
        #expect(harness.status("a") == .failed && harness.node.owner.inspector.deadLetterSummary.count == 5)
        try Self.finishWorkflow(harness, last)
        // The failed workflow stays retryable, and keeps its steps, until it expires here.
        harness.node.owner.evictExpiredOutcomes(wallClock: end)
        for _ in 0..<10 { harness.node.owner.evictExcessDeadLetters(wallClock: end) }
        #expect(harness.status("a") == nil && harness.node.owner.firstInvariantViolation() == nil)
    }
}
