import ApusPrimitives
import Testing

@testable import ApusTaskLedger

/// Tests exporting a ledger to a backup file and restoring a ledger from a backup file.
@Suite struct ExportAndRestoreTests {
    private static let maximumTaskID = TaskID(high: .max, low: .max)

    private func makeHarness(tasksPerSlice: Int = Limits.tasksPerSlice) -> OwnerHarness {
        let harness = OwnerHarness(maxQueued: 10_000, tasksPerSlice: tasksPerSlice)
        harness.install(view: 2, shards: KeyedSubmissionTests.allShards)
        return harness
    }

    @discardableResult private func restore(_ entries: [BackupEntry], into harness: OwnerHarness) -> RestoreDecision {
        harness.owner.restore(entries, into: Sample.ledger, requestID: 99, at: harness.now, timestamp: Sample.timestamp)
    }

    private func exportedParts(of harness: OwnerHarness, newest: TaskID = maximumTaskID) throws -> [[BackupEntry]] {
        var parts: [[BackupEntry]] = []
        var position: BackupPosition? = .start
        while let after = position {
            let request = ExportRequest(
                ledger: Sample.ledger, view: 2, after: after, upTo: .afterTask(newest), newest: newest)
            let exported = harness.owner.exportBackupPart(
                request, requestID: 98, at: harness.now, timestamp: Sample.timestamp)
            parts.append(try #require(exported).entries)
            position = exported?.stoppedAt
        }
        return parts
    }

    private func makeTask(_ number: UInt64, _ change: (inout TaskSpec) -> Void = { _ in }) -> TaskRecord {
        var spec = TaskSpec(type: "t")
        change(&spec)
        return TaskRecord(Sample.acceptance(number, spec))
    }

    private var root: TaskRecord {
        makeTask(1) { $0.workflow = WorkflowPart(workflow: Sample.task(1), ref: "w", role: .root(WorkflowPlan())) }
    }

    private func makeStep(_ number: UInt64) -> TaskRecord {
        makeTask(number) { spec in
            spec.workflow = WorkflowPart(workflow: Sample.task(1), ref: "\(number)", role: .step)
            if number % 5 != 0 { spec.group = "g\(number % 2)" }
        }
    }

    private func makeKeyBinding(_ text: String, for number: UInt64, _ harness: OwnerHarness) -> KeyBinding {
        KeyBinding(
            name: KeyName(key: text), body: BodyDigest(high: 1, low: 1), task: Sample.task(number),
            expiresAt: harness.now + .seconds(60))
    }

    private func advanceWorkflows(_ harness: OwnerHarness) {
        harness.commitPendingEntries()
        harness.owner.advanceWorkflows(at: harness.now, timestamp: Sample.timestamp, microsecondsSince1970: 1)
    }

    @Test(arguments: [197, 198, 199, 450] as [UInt64])
    func workflowOfAnySizeIsExportedCompletelyAndOnce(steps: UInt64) throws {
        let harness = makeHarness(tasksPerSlice: 200)
        let entries: [BackupEntry] =
            [.key(makeKeyBinding("k", for: 9000, harness)), .workflowHeader(root)]
            + (2..<2 + steps).map { .step(makeStep($0)) }
            + [.workflowTrailer(root.id, root), .task(makeTask(9000))]
        restore(entries, into: harness)
        let parts = try exportedParts(of: harness)
        #expect(parts.flatMap(\.self) == entries)
        #expect(parts.allSatisfy { $0.count <= 200 })
    }

    @Test func exportOmitsTasksAndKeysCreatedAfterTheBackupStarted() throws {
        let harness = makeHarness()
        restore([.key(makeKeyBinding("late", for: 3, harness)), .task(makeTask(2)), .task(makeTask(3))], into: harness)
        #expect(try exportedParts(of: harness, newest: Sample.task(2)).flatMap(\.self) == [.task(makeTask(2))])
    }

    @Test(arguments: [3, 4] as [UInt64]) func taskAwaitingATaskNewerThanTheBackupIsExportedAsPending(awaited: UInt64)
        throws
    {
        let harness = makeHarness()
        var waiting = makeTask(2)
        waiting.suspend(Suspension(tasks: [Sample.task(awaited)]), until: harness.now + .seconds(60))
        restore([.task(waiting)], into: harness)
        let exported = try exportedParts(of: harness, newest: Sample.task(3)).flatMap(\.self).first?.record
        #expect(exported?.status == (awaited == 3 ? .blocked : .pending))
        #expect(exported?.awaited.count == (awaited == 3 ? 1 : 0))
    }

    @Test func restoredWorkflowWaitsForItsTrailerEvenAfterFailover() {
        let harness = makeHarness()
        restore([.workflowHeader(root)], into: harness)
        advanceWorkflows(harness)
        harness.install(view: 3, term: 2, shards: KeyedSubmissionTests.allShards)
        harness.finishRecoveryScan()
        advanceWorkflows(harness)
        #expect(harness.status(root.id) == .blocked)
        restore([.workflowTrailer(root.id, root)], into: harness)
        advanceWorkflows(harness)
        #expect(harness.status(root.id) == .completed)
        restore([.workflowHeader(root), .step(makeStep(2)), .workflowTrailer(root.id, root)], into: harness)
        #expect(harness.status(root.id) == .completed && harness.status(Sample.task(2)) == nil)
    }

    @Test func cancelledWorkflowThatLacksStepsDoesNotComplete() {
        let harness = makeHarness()
        restore([.workflowHeader(root)], into: harness)
        _ = harness.cancel(root.id)
        advanceWorkflows(harness)
        #expect(harness.status(root.id) == .cancelled)
    }

    @Test func workflowEvictedDuringExportIsRestoredAsCancelled() {
        let harness = makeHarness()
        restore([.workflowHeader(root), .workflowTrailer(root.id, nil)], into: harness)
        #expect(harness.status(root.id) == .cancelled)
    }

    @Test func runningTasksAreRestoredAsPendingUnlessCancelledOrAtMostOnce() {
        let harness = makeHarness()
        var running = [makeTask(2), makeTask(3), makeTask(4) { $0.delivery = .atMostOnce }]
        for position in running.indices { running[position].apply(.leased(running[position].id, Sample.lease(1))) }
        running[0].apply(.checkpointSaved(Sample.task(2), Sample.token(1), [7]))
        running[1].apply(.cancelRequested(Sample.task(3), at: Sample.timestamp))
        restore(running.map { .task($0) }, into: harness)
        #expect(running.map { harness.status($0.id) } == [.pending, .cancelled, .failed])
        let ready = harness.owner.task(Sample.task(2))
        #expect(ready?.checkpoint == [7] && ready?.failures == 0 && ready?.interruptions == 0)
        #expect(harness.owner.firstInvariantViolation() == nil)
    }

    @Test func restoredTaskFailsIfItsKeyIsBoundToAnotherTask() {
        let harness = makeHarness()
        let keyed = makeTask(2) { $0.idempotency = TaskSpec.Idempotency(key: "k", body: BodyDigest(high: 1, low: 1)) }
        restore([.key(makeKeyBinding("k", for: 5, harness))], into: harness)
        restore([.key(makeKeyBinding("k", for: 2, harness)), .task(keyed)], into: harness)
        #expect(harness.owner.task(keyed.id)?.failure?.type == "replaced")
        #expect(harness.copy(of: Sample.ledger)?.state.keys[KeyName(key: "k")]?.task == Sample.task(5))
    }

    @Test func restoredTasksWithAnOrderingKeyKeepTheirOrder() {
        let harness = makeHarness()
        var behind = makeTask(2) { $0.orderingKey = "a" }
        behind.blockOnOrderingKey()
        restore([.task(behind), .task(makeTask(3) { $0.orderingKey = "a" })], into: harness)
        #expect([2, 3].map { harness.status(Sample.task($0)) } == [.pending, .blocked])
    }

    @Test func missingParentIsNotDeclaredLostDuringTheRestoreGracePeriod() {
        let harness = makeHarness()
        restore([.task(makeTask(3) { $0.dependencies.parents = [Sample.task(2)] })], into: harness)
        func reportParentNotFound(from start: Duration) {
            for round in 0..<2 * Limits.parentNotFoundLimit {
                harness.owner.handleParentNotFound(
                    Sample.task(2), at: harness.now + start + .seconds(round), timestamp: Sample.timestamp)
            }
        }
        reportParentNotFound(from: Limits.restoreGracePeriod - .seconds(10))
        #expect(harness.status(Sample.task(3)) == .blocked)
        reportParentNotFound(from: Limits.restoreGracePeriod)
        #expect(harness.status(Sample.task(3)) == .failed)
    }

    @Test func onlyTheHomeLedgerRestoresATaskAndItIsNeverAdopted() {
        let harness = OwnerHarness()
        #expect(restore([.task(makeTask(2))], into: harness) == .retryLater)
        let tail = [LedgerEntry(position: Sample.position(1, 9), event: .restored(makeTask(2)))]
        harness.owner.adoptDivergedEntries(tail, into: Sample.ledger, at: harness.now, effects: &harness.effects)
        #expect(harness.status(Sample.task(2)) == nil)
    }
}
