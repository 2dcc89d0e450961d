import ApusPrimitives
import Testing

@testable import ApusTaskLedger

/// Tests the retention, limits, bulk retry and bulk purge of dead letters.
@Suite struct DeadLetterTests {
    static func makeDeadLetters(_ harness: OwnerHarness, _ count: Int, type: String = "t") throws -> [TaskID] {
        try (0..<count).map { _ in
            var spec = TaskOwnerTests.makeSpec()
            spec.type = type
            let id = try #require(try harness.submit(spec).first)
            harness.owner.setFreeSlots(1)
            let start = try #require(harness.runTurn().starts.first)
            harness.reportOutcome(start.attempt, .failed(Sample.finalFailure))
            harness.commitPendingEntries()
            harness.effects = []
            return id
        }
    }

    private static func runBulkChange(_ harness: OwnerHarness, isPurge: Bool, type: String? = nil) -> (
        done: Int, left: Int
    ) {
        var progress = TaskOwner.BulkChangeProgress()
        while !progress.isComplete {
            harness.owner.retryOrPurgeDeadLetters(
                progress: &progress, isPurge: isPurge, at: harness.now, timestamp: Sample.timestamp,
                makeRequestID: { 4 }
            ) { record, _ in
                type == nil || record.spec.type == type
            }
        }
        return (progress.done, progress.deferred)
    }

    @Test(arguments: [true, false]) func incrementalBulkChangeVisitsEachDeadLetterOnce(isPurge: Bool) throws {
        let harness = OwnerHarness(slots: 1, tasksPerSlice: 1)
        _ = try Self.makeDeadLetters(harness, 5)
        let counts = Self.runBulkChange(harness, isPurge: isPurge)
        #expect(counts == (5, 0))
        #expect(harness.owner.inspector.deadLetterSummary.count == 0)
        #expect(harness.owner.firstInvariantViolation() == nil)
    }

    @Test(arguments: [true, false]) func deadLettersAreKeptAfterTheRegistryStoresThem(isHome: Bool) throws {
        let harness = OwnerHarness(slots: 1)
        let ids = try Self.makeDeadLetters(harness, 3)
        harness.install(view: 2, isHome: isHome)
        for id in ids { harness.markOutcomeStored(id) }
        harness.owner.evictExcessDeadLetters(wallClock: Sample.timestamp)
        #expect(ids.map(harness.status) == [.failed, .failed, .failed])
        #expect(harness.owner.inspector.deadLetterSummary.count == 3)
        #expect(harness.owner.inspector.deadLetterSummary.oldest == Sample.timestamp)
        let isDrained = harness.isDrained()
        #expect(!isDrained)
        #expect(harness.owner.unwrittenCount == 0)
    }

    @Test func expiredDeadLettersAreEvictedOnceTheRegistryStoresThem() throws {
        let harness = OwnerHarness(slots: 1)
        let ids = try Self.makeDeadLetters(harness, 2)
        let end = Timestamp(milliseconds: Sample.timestamp.milliseconds + Limits.deadLetterMilliseconds + 1)
        harness.owner.evictExcessDeadLetters(wallClock: end)
        #expect(harness.owner.inspector.deadLetterSummary.count == 2, "the registry does not have their outcomes")
        harness.markOutcomeStored(ids[0])
        harness.owner.evictExcessDeadLetters(wallClock: end)
        #expect(ids.map(harness.status) == [nil, .failed])
        #expect(harness.owner.inspector.deadLetterSummary.dropped == 0, "expiry is no early eviction")
        #expect(harness.owner.unwrittenCount == 1)
        #expect(harness.owner.firstInvariantViolation() == nil)
    }

    @Test(arguments: Retention.DeadLetterPolicy.allCases) func deadLettersAreEvictedForSpaceOnlyIfTheOperatorChoosesSo(
        policy: Retention.DeadLetterPolicy
    ) throws {
        let (count, limit) = (200, 65_536)
        let harness = OwnerHarness(slots: 1, maxQueued: 100_000, maxQueuedBytes: limit, deadLetterPolicy: policy)
        harness.stepDown()
        var copy = LedgerCopy(id: Sample.ledger)
        for number in 1...UInt64(count) {
            _ = copy.append(.accepted(Sample.acceptance(number)), in: Term(1))
            _ = copy.append(.leased(Sample.task(number), Sample.lease(1)), in: Term(1))
            // Tasks with higher IDs have earlier failure times.
            let at = Timestamp(milliseconds: 100_000 - Int64(number))
            _ = copy.append(
                .failed(Sample.task(number), Sample.token(1), Sample.failure, by: nil, at: at), in: Term(1))
        }
        harness.effects = []
        harness.install(view: 2, term: 2, copy: copy)
        harness.finishRecoveryScan()
        harness.commitPendingEntries()
        for number in 1...UInt64(count) { harness.markOutcomeStored(Sample.task(number)) }
        var critical = StorageAllowance()
        (critical.isCritical, critical.outcomeBytes) = (true, 0)
        harness.owner.setStorageAllowance(critical)
        harness.owner.evictExcessDeadLetters(wallClock: Timestamp(milliseconds: 100_000))
        let summary = harness.owner.inspector.deadLetterSummary
        #expect(summary.count + Int(summary.dropped) == count && harness.status(Sample.task(1)) == .failed)
        if policy == .keep {
            #expect(summary.dropped == 0)
            #expect(throws: OwnerRejection.full) { try harness.submit(TaskOwnerTests.makeSpec()) }
        } else {
            #expect((limit / 5...limit / 4).contains(summary.cost) && harness.status(Sample.task(UInt64(count))) == nil)
            #expect(try harness.submit(TaskOwnerTests.makeSpec()).count == 1)
        }
    }

    @Test func bulkRetryRetriesOnlyMatchingDeadLetters() throws {
        let harness = OwnerHarness(slots: 1)
        let first = try Self.makeDeadLetters(harness, 2, type: "a")
        let second = try Self.makeDeadLetters(harness, 1, type: "b")
        let counts = Self.runBulkChange(harness, isPurge: false, type: "a")
        #expect(counts == (2, 0))
        harness.commitPendingEntries()
        let isConfirmed = harness.effects.contains { if case .accepted(request: 4) = $0 { true } else { false } }
        #expect(isConfirmed)
        #expect((first + second).map(harness.status) == [.pending, .pending, .failed])
        #expect(harness.owner.readyCount == 2)
        #expect(harness.owner.inspector.deadLetterSummary.count == 1)
        let again = Self.runBulkChange(harness, isPurge: false, type: "a")
        #expect(again == (0, 0))
        #expect(harness.owner.firstInvariantViolation() == nil)
    }

    @Test func bulkPurgeRemovesAllDeadLetters() throws {
        let harness = OwnerHarness(slots: 1)
        let ids = try Self.makeDeadLetters(harness, 3)
        harness.markOutcomeStored(ids[0])
        let counts = Self.runBulkChange(harness, isPurge: true)
        #expect(counts == (3, 0))
        #expect(ids.allSatisfy { harness.status($0) == nil })
        #expect(harness.owner.unwrittenCount == 0)
        #expect(
            harness.owner.inspector.deadLetterSummary.count == 0 && harness.owner.inspector.deadLetterSummary.cost == 0)
    }

    @Test func bulkRetryStopsAtTheNodesCapacity() throws {
        let harness = OwnerHarness(slots: 1, maxQueued: 3)
        let ids = try Self.makeDeadLetters(harness, 3)
        #expect(harness.owner.remainingCapacity() == 3)
        for id in ids { harness.markOutcomeStored(id) }
        _ = try harness.submit(TaskOwnerTests.makeSpec())
        let counts = Self.runBulkChange(harness, isPurge: false)
        #expect(counts == (2, 1))
    }

    @Test func taskThatFailsRepeatedlyCountsAsOneDeadLetter() throws {
        let harness = OwnerHarness(slots: 1)
        let id = try #require(try Self.makeDeadLetters(harness, 1).first)
        for run in 2...200 as ClosedRange<UInt32> {
            let decision = harness.applyChange(.retry, for: id)
            #expect(decision == .done)
            harness.owner.setFreeSlots(1)
            let start = try #require(harness.runTurn().starts.first)
            #expect(start.token.run == run)
            harness.reportOutcome(start.attempt, .failed(Sample.finalFailure))
            harness.commitPendingEntries()
            harness.owner.evictExcessDeadLetters(wallClock: Sample.timestamp)
        }
        #expect(harness.owner.inspector.deadLetterSummary.count == 1)
        #expect(harness.owner.unwrittenCount == 1)
        let record = try #require(harness.task(id))
        #expect(record.history.entries.count == Limits.historyEntries)
        #expect(Int(record.history.truncatedCount) == 2 * 199 - Limits.historyEntries)
        let counts = Self.runBulkChange(harness, isPurge: true)
        #expect(counts == (1, 0))
    }

    @Test func deadLettersAreRewrittenAfterTheRegistryLosesThem() throws {
        let harness = OwnerHarness(slots: 1)
        let id = try #require(try Self.makeDeadLetters(harness, 1).first)
        harness.markOutcomeStored(id)
        harness.owner.queueOutcomesForRegistryRewrite()
        harness.commitPendingEntries()
        let isReported = harness.effects.contains { if case .ended(let record) = $0 { record.id == id } else { false } }
        #expect(isReported)
        #expect(harness.owner.unwrittenCount == 1)
    }
}
