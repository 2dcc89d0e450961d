import ApusPrimitives
import Testing

@testable import ApusTaskLedger

/// Tests detached results, which are stored in files outside the ledger.
struct DetachedResultTests {
    private static let firstHolder = StoreHolder(name: Sample.me.name, store: StoreID(1))
    private static let secondHolder = StoreHolder(name: Sample.thief.name, store: StoreID(2))
    private static let thirdHolder = StoreHolder(name: Sample.name("x"), store: StoreID(3))

    private static func makeDetachedResult(_ holders: [StoreHolder] = [firstHolder, secondHolder]) -> DetachedResult {
        DetachedResult(byteCount: 10 << 20, checksum: 7, holders: holders)
    }

    /// Returns a harness with one task that has completed with a detached result.
    private static func makeHarnessWithCompletedTask() throws -> (bench: OwnerHarness, id: ResultID) {
        let harness = OwnerHarness(slots: 1, hasRegistry: false)
        let task = try harness.submit(TaskOwnerTests.makeSpec())[0]
        let start = try #require(harness.runTurn().starts.first)
        harness.reportOutcome(start.attempt, .completed(.detached(makeDetachedResult())))
        harness.commitPendingEntries()
        return (harness, ResultID(task: task, token: start.token))
    }

    /// After a takeover, dependent tasks have one period in which to ask for an expired result again.
    private static func expireInheritedResults(in harness: OwnerHarness) {
        let time = Timestamp(milliseconds: Int64.max / 2)
        harness.owner.evictExpiredOutcomes(wallClock: time)
        #expect(harness.owner.inspector.detachedResults.count == 1)
        harness.owner.evictExpiredOutcomes(wallClock: time + Limits.keptResultPeriod)
    }

    @Test func ledgerStoresTheHoldersButNotTheResult() throws {
        let (harness, id) = try Self.makeHarnessWithCompletedTask()
        #expect(harness.status(id.task) == .completed)
        #expect(harness.owner.inspector.detachedResults.map(\.id) == [id])
        #expect(harness.owner.inspector.detachedResults.first?.result == Self.makeDetachedResult())
        #expect(harness.owner.inspector.outcomeSummary.cost < 2000, "the ten megabytes are stored outside the ledger")
        let outcome = try #require(harness.task(id.task)?.outcome)
        #expect(outcome.result == nil)
        #expect(outcome.resultBytes == 10 << 20, "dependents know that they can fetch the result")
        #expect(harness.owner.firstInvariantViolation() == nil)
    }

    @Test func updatedHoldersSurviveFailover() throws {
        let (harness, id) = try Self.makeHarnessWithCompletedTask()
        harness.owner.updateResultHolders(id, to: [Self.secondHolder, Self.thirdHolder])
        #expect(harness.owner.inspector.detachedResults.first?.result.holders == [Self.secondHolder, Self.thirdHolder])
        // Updates for another attempt, with no holders, or for an unknown task are ignored.
        harness.owner.updateResultHolders(ResultID(task: id.task, token: Sample.token(9)), to: [Self.firstHolder])
        harness.owner.updateResultHolders(id, to: [])
        harness.owner.updateResultHolders(ResultID(task: Sample.task(99), token: id.token), to: [Self.firstHolder])
        #expect(harness.owner.inspector.detachedResults.first?.result.holders == [Self.secondHolder, Self.thirdHolder])

        let deposed = harness.stepDown()
        let copy = try #require(deposed)
        harness.install(view: 2, term: 2, copy: copy)
        #expect(
            harness.owner.inspector.detachedResults.first?.result.holders == [Self.secondHolder, Self.thirdHolder],
            "the next primary knows the holders")
        #expect(harness.owner.firstInvariantViolation() == nil)
    }

    /// The counter signals that the results must be checked again. The number of results is not enough, because it can
    /// stay the same.
    @Test func changeCounterAdvancesOnlyWhenDetachedResultsChange() throws {
        let (harness, id) = try Self.makeHarnessWithCompletedTask()
        var seen = harness.owner.detachedChanges
        func didChangeSinceLastCheck() -> Bool {
            defer { seen = harness.owner.detachedChanges }
            return harness.owner.detachedChanges != seen
        }
        harness.owner.updateResultHolders(id, to: [Self.secondHolder, Self.thirdHolder])
        #expect(didChangeSinceLastCheck())
        harness.owner.updateResultHolders(id, to: [Self.secondHolder, Self.thirdHolder])
        _ = try harness.submit(TaskOwnerTests.makeSpec())
        harness.commitPendingEntries()
        #expect(!didChangeSinceLastCheck(), "no result was changed")

        let deposed = harness.stepDown()
        #expect(didChangeSinceLastCheck(), "stepping down counts as a change")
        let copy = try #require(deposed)
        harness.install(view: 2, term: 2, copy: copy)
        #expect(didChangeSinceLastCheck(), "becoming primary again counts as a change")
        harness.commitPendingEntries()
        #expect(!didChangeSinceLastCheck())
        Self.expireInheritedResults(in: harness)
        #expect(didChangeSinceLastCheck(), "the result is evicted")
    }

    /// A holder may delete its file only after the change that releases it is committed. A new primary must also commit
    /// its inherited entries first.
    @Test func holderIsReleasedOnlyByACommittedChange() throws {
        let (harness, id) = try Self.makeHarnessWithCompletedTask()
        #expect(harness.owner.resultRetentionDecision(for: id, heldBy: Self.firstHolder) == .needed)
        harness.owner.updateResultHolders(id, to: [Self.secondHolder, Self.thirdHolder])
        #expect(harness.owner.resultRetentionDecision(for: id, heldBy: Self.firstHolder) == .needed)
        harness.owner.updateResultHolders(id, to: [Self.thirdHolder])
        harness.commitPendingEntries()
        #expect(harness.owner.resultRetentionDecision(for: id, heldBy: Self.firstHolder) == .obsolete)
        #expect(harness.owner.resultRetentionDecision(for: id, heldBy: Self.thirdHolder) == .needed)
        #expect(
            harness.owner.resultRetentionDecision(
                for: ResultID(task: Sample.task(99), token: id.token), heldBy: Self.firstHolder)
                == .unknown)

        let deposed = harness.stepDown()
        let copy = try #require(deposed)
        harness.install(view: 2, term: 2, copy: copy)
        #expect(
            harness.owner.resultRetentionDecision(for: id, heldBy: Self.firstHolder) == .needed,
            "the inherited entries are not committed yet"
        )
        harness.commitPendingEntries()
        #expect(harness.owner.resultRetentionDecision(for: id, heldBy: Self.firstHolder) == .obsolete)

        Self.expireInheritedResults(in: harness)
        #expect(harness.owner.task(id.task) == nil)
        #expect(harness.owner.resultRetentionDecision(for: id, heldBy: Self.thirdHolder) == .needed)
        harness.commitPendingEntries()
        #expect(harness.owner.resultRetentionDecision(for: id, heldBy: Self.thirdHolder) == .obsolete)
        #expect(harness.owner.resultFiles.unsettled.isEmpty)
        #expect(harness.owner.firstInvariantViolation() == nil)
    }

    @Test func lateResultDoesNotReplaceTheRecordedResult() throws {
        let (harness, id) = try Self.makeHarnessWithCompletedTask()
        let late = AttemptID(ledger: Sample.ledger, id: id.task, token: Sample.token(7))
        harness.reportOutcome(
            late, .completed(.detached(Self.makeDetachedResult([Self.thirdHolder]))), from: Sample.thief)
        #expect(harness.owner.inspector.detachedResults.first?.result == Self.makeDetachedResult())
        let record = try #require(harness.task(id.task))
        #expect(
            record.resultRetentionNeed(forAttempt: late.token, storedBy: Self.thirdHolder, isOutcomeCommitted: true)
                == .obsolete)
    }

    /// Tests the owner's response when a holder checks whether its result file is still needed.
    @Test func resultNeedDependsOnTokenHolderAndCommitState() throws {
        let (harness, id) = try Self.makeHarnessWithCompletedTask()
        let done = try #require(harness.task(id.task))
        let otherHarness = OwnerHarness(slots: 1)
        let submitted = try otherHarness.submit(TaskOwnerTests.makeSpec())[0]
        let waiting = try #require(otherHarness.task(submitted))
        let earlier = FencingToken(run: 0, term: Term(1), attempt: 1)
        let rows: [(TaskRecord, FencingToken, StoreHolder, isSettled: Bool, ResultNeed)] = [
            (done, id.token, Self.firstHolder, true, .needed),
            (done, id.token, Self.thirdHolder, true, .obsolete),
            // A holder that has lost its journal keeps the file until the result has been copied.
            (done, id.token, StoreHolder(name: Self.firstHolder.name, store: StoreID(9)), true, .needed),
            // The uncommitted change may still be rolled back.
            (done, id.token, Self.thirdHolder, false, .needed),
            (done, Sample.token(8), Self.firstHolder, true, .obsolete),
            (done, Sample.token(8), Self.firstHolder, false, .needed),
            (done, FencingToken(run: 2, term: Term(1), attempt: 1), Self.firstHolder, true, .needed),
            (done, earlier, Self.firstHolder, true, .obsolete),
            (waiting, Sample.token(1), Self.firstHolder, true, .needed),
            (waiting, earlier, Self.firstHolder, true, .obsolete),
        ]
        for (number, row) in rows.enumerated() {
            #expect(
                row.0.resultRetentionNeed(forAttempt: row.1, storedBy: row.2, isOutcomeCommitted: row.isSettled)
                    == row.4, "row \(number)")
        }
    }
}
