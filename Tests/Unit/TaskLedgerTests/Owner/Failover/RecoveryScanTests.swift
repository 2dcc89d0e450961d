import ApusPrimitives
import Testing

@testable import ApusTaskLedger

/// Tests the incremental scan of a ledger after failover, including events that occur between scan slices.
@Suite struct RecoveryScanTests {
    /// Returns a harness that has just inherited 10 tasks: task 2 is delayed, 3 is cancelled, 8 and 9 are urgent, and
    /// the others are ready.
    private static func makeHarnessAfterFailover(perSlice count: Int, fencedUntil: Instant? = nil) -> OwnerHarness {
        var copy = LedgerCopy(id: Sample.ledger)
        for number in 1...10 as ClosedRange<UInt64> {
            var acceptance = Sample.acceptance(number)
            if number == 2 { acceptance.due = Sample.instant(5000) }
            if number == 8 { acceptance.spec.priority = .high }
            if number == 9 { acceptance.spec.priority = .critical }
            _ = copy.append(.accepted(acceptance), in: Term(1))
        }
        _ = copy.append(.cancelled(Sample.task(3), at: Sample.timestamp), in: Term(1))
        let harness = OwnerHarness(slots: 1, tasksPerSlice: count)
        harness.stepDown()
        harness.effects = []
        harness.install(view: 2, term: 2, fencedUntil: fencedUntil, copy: copy)
        return harness
    }

    @Test func urgentTasksAreRecoveredFirst() {
        let harness = Self.makeHarnessAfterFailover(perSlice: 1)
        var order: [TaskID] = []
        while harness.owner.isRecovering {
            for start in harness.runTurn().starts {
                order.append(start.id)
                harness.reportOutcome(start.attempt, .completed([1]))
                harness.owner.setFreeSlots(1)
            }
            #expect(harness.owner.firstInvariantViolation() == nil)
            harness.owner.continueRecoveryScan(at: harness.now)
        }
        #expect(order == [9, 8, 1, 4, 5, 6, 7, 10].map(Sample.task))
    }

    /// The result must be the same whether the scan or the change reaches a task first.
    @Test(arguments: 1...10) func changesDuringTheScanAreAppliedOnce(count: Int) throws {
        let harness = Self.makeHarnessAfterFailover(perSlice: count)
        #expect(harness.cancel(Sample.task(7)) == .cancelled)
        #expect(harness.applyChange(.change(priority: .critical, delay: nil), for: Sample.task(6)) == .done)
        #expect(harness.applyChange(.change(priority: .low, delay: nil), for: Sample.task(9)) == .done)
        #expect(harness.applyChange(.change(priority: nil, delay: 0), for: Sample.task(2)) == .done)
        #expect(harness.owner.firstInvariantViolation() == nil)
        harness.finishRecoveryScan()
        #expect(harness.owner.firstInvariantViolation() == nil)
        #expect(harness.owner.readyCount == 8)
        harness.commitPendingEntries()
        let ended = harness.effects.compactMap { if case .ended(let record) = $0 { record.id } else { nil } }
        #expect(ended.sorted() == [3, 7].map(Sample.task), "each task is reported once")
        #expect(harness.owner.unwrittenCount == 2)
    }

    @Test func outcomeIsNotVisibleUntilTheScanReachesIt() throws {
        let harness = Self.makeHarnessAfterFailover(perSlice: 1)
        let record = try #require(harness.task(Sample.task(3)))
        #expect(record.status == .cancelled && !harness.owner.isVisible(record))
        harness.finishRecoveryScan()
        harness.commitPendingEntries()
        #expect(harness.owner.isVisible(record) == true)
    }

    @Test func steppingDownDuringTheScanLeavesNoState() {
        for slices in 0...10 {
            let harness = Self.makeHarnessAfterFailover(
                perSlice: 1, fencedUntil: slices % 2 == 0 ? nil : Sample.instant(3000))
            for _ in 0..<slices { harness.owner.continueRecoveryScan(at: harness.now) }
            harness.stepDown()
            #expect(
                harness.owner.readyCount == 0 && harness.owner.scheduler.ready.count == 0
                    && harness.owner.scheduler.readyCountByQueue.isEmpty)
            #expect(harness.owner.uncommittedOutcomes.isEmpty)
        }
    }

    /// Urgent tasks are visited first and again in the full scan. Both visits count toward the slice limit, because
    /// there may be a million urgent tasks.
    @Test func eachScanSliceProcessesALimitedNumberOfTasks() {
        var copy = LedgerCopy(id: Sample.ledger)
        for number in 1...100 as ClosedRange<UInt64> {
            var acceptance = Sample.acceptance(number)
            acceptance.spec.priority = .high
            _ = copy.append(.accepted(acceptance), in: Term(1))
        }
        let harness = OwnerHarness(slots: 1, tasksPerSlice: 10)
        harness.stepDown()
        harness.install(view: 2, term: 2, copy: copy)
        var slices = 1
        while harness.owner.isRecovering {
            harness.owner.continueRecoveryScan(at: harness.now)
            slices += 1
        }
        #expect(harness.owner.readyCount == 100 && slices >= 20)
    }

    /// After a disk stall, a node installs many views in one event loop turn, and that turn must stay short.
    @Test func installingViewsDoesNotAdvanceTheScan() {
        var copy = LedgerCopy(id: Sample.ledger)
        for number in 1...20 as ClosedRange<UInt64> {
            _ = copy.append(.accepted(Sample.acceptance(number)), in: Term(1))
        }
        let harness = OwnerHarness(tasksPerSlice: 5)
        harness.stepDown()
        for view in 2...9 as ClosedRange<UInt64> {
            harness.install(view: view, term: 2, copy: copy, runsFirstScanSlice: false)
        }
        #expect(harness.owner.isRecovering && harness.owner.readyCount == 0)
        harness.owner.continueRecoveryScan(at: harness.now)
        #expect(harness.owner.readyCount == 5)
    }

    /// The outcome of a workflow task must wait until the scan has found all tasks of the workflow. Adoption must not
    /// force the whole scan to run at once.
    @Test func adoptionOfWorkflowEntriesWaitsForTheScan() {
        var copy = LedgerCopy(id: Sample.ledger)
        let ids = (1...4).map { Sample.task($0) }
        let acceptances = ids.map { id in
            var acceptance = Sample.acceptance(UInt64(ids.firstIndex(of: id) ?? 0) + 1)
            acceptance.spec.workflow = WorkflowPart(
                workflow: ids[0], ref: "\(id)", role: id == ids[0] ? .root(WorkflowPlan()) : .step)
            return acceptance
        }
        _ = copy.append(.acceptedTogether(acceptances), in: Term(1))
        let harness = OwnerHarness(slots: 1, tasksPerSlice: 1)
        harness.stepDown()
        harness.install(view: 2, term: 2, copy: copy)
        let end = LedgerEvent.completed(
            ids[1], FencingToken(run: 1, term: Term(1), attempt: 1), result: .inline([1]), by: Sample.thief.name,
            at: Sample.timestamp
        )
        let tail = [LedgerEntry(position: Sample.position(1, 9), event: end)]
        harness.adopt(tail)
        #expect(harness.owner.isRecovering && harness.status(ids[1]) == .pending)
        let isAdopted = harness.adoptAndCommit(tail)
        #expect(!isAdopted, "the offering node retries")
        harness.finishRecoveryScan()
        harness.owner.performMaintenance(
            replicaCandidates: [], targetCopyCount: 1, at: harness.now, isLinked: { _ in true }, into: &harness.effects)
        #expect(harness.status(ids[1]) == .completed)
    }
}
