import ApusPrimitives
import Testing

@testable import ApusTaskLedger

/// Tests progress and checkpoint updates from running attempts, and what the next attempt inherits.
@Suite struct ProgressTests {
    private static let worker = NodeID(name: Sample.name("w"), generation: Generation(7))

    private static func leaseTask(_ harness: OwnerHarness) throws -> AttemptID {
        let request = WorkerLeaseRequest(worker: worker.name, leaseMilliseconds: 5000, wanted: 1, taskTypes: ["t"])
        let assignments = harness.deliverTasks(for: request, as: worker)
        return try #require(assignments.first).attempt
    }

    private static func sendUpdate(
        _ harness: OwnerHarness, _ attempt: AttemptID, _ fraction: Double? = nil, _ checkpoint: String? = nil,
        by holder: NodeID = worker
    ) -> AttemptUpdate.Response? {
        let update = AttemptUpdate(
            attempt: attempt, progress: fraction.map { TaskProgress($0, nil, at: Sample.timestamp) },
            checkpoint: checkpoint.map { Array($0.utf8) })
        return harness.owner.recordProgressOrCheckpoint(
            update, from: holder, at: harness.now, timestamp: Sample.timestamp)
    }

    @Test func nextAttemptInheritsTheCheckpointButNotTheProgress() throws {
        let harness = OwnerHarness()
        let id = try harness.submit(TaskSpec(type: "t"))[0]
        let first = try Self.leaseTask(harness)
        #expect(
            Self.sendUpdate(harness, first, 0.5, "[1]") == .recorded
                && Self.sendUpdate(harness, first, nil, "[2]") == .recorded)
        let shown = try #require(harness.task(id).map { harness.owner.recordWithLatestProgress($0) })
        #expect(shown.progress?.thousandths == 500 && shown.checkpoint == Array("[2]".utf8))
        #expect(shown.lease?.isStarted == true)

        harness.owner.revokeUndeliveredLeases([first], timestamp: Sample.timestamp)
        #expect(harness.owner.leases.progress.isEmpty)
        let second = try Self.leaseTask(harness)
        // The first attempt has lost its lease, so its updates are ignored.
        #expect(Self.sendUpdate(harness, first, 0.9, "[3]") == .stop(.lost))
        #expect(Self.sendUpdate(harness, second, nil, nil, by: Sample.me) == .stop(.lost))
        let record = try #require(harness.task(id))
        #expect(
            record.checkpoint == Array("[2]".utf8) && harness.owner.recordWithLatestProgress(record).progress == nil)
        #expect(Self.sendUpdate(harness, second, nil, "") == .recorded && harness.owner.task(id)?.checkpoint == [])
    }

    @Test func checkpointIsClearedOnSuccessAndKeptOnFailure() throws {
        for isCompleted in [true, false] {
            let harness = OwnerHarness()
            var spec = TaskSpec(type: "t")
            spec.retry.maxRetries = 0
            let id = try harness.submit(spec)[0]
            let attempt = try Self.leaseTask(harness)
            #expect(Self.sendUpdate(harness, attempt, nil, "[1]") == .recorded)
            let failure = TaskFailure(type: "e", message: "m", isRetryable: true)
            let report = AttemptReport(attempt: attempt, outcome: isCompleted ? .completed([0x31]) : .failed(failure))
            #expect(
                harness.owner.receive(
                    report, fromWorker: Self.worker, at: harness.now, timestamp: Sample.timestamp,
                    into: &harness.effects))
            #expect(harness.owner.task(id)?.status == (isCompleted ? .completed : .failed))
            #expect(harness.owner.task(id)?.checkpoint == (isCompleted ? [] : Array("[1]".utf8)))
        }
    }

    /// A task that makes progress is not poison, however often its worker is killed. Saving the same checkpoint again
    /// is not progress.
    @Test func taskThatSavesNewCheckpointsIsNotTreatedAsPoison() throws {
        let harness = OwnerHarness()
        let id = try harness.submit(TaskSpec(type: "t"))[0]
        func interruptAttempt(saving checkpoint: String) throws {
            let attempt = try Self.leaseTask(harness)
            #expect(Self.sendUpdate(harness, attempt, nil, checkpoint) == .recorded)
            let record = try #require(harness.task(id))
            let lease = try #require(record.lease)
            harness.owner.interruptAttempt(
                of: record, lease: lease, countsAgainstTask: true, inLedgerAt: 0, timestamp: Sample.timestamp)
        }
        for page in 1...20 { try interruptAttempt(saving: "[\(page)]") }
        #expect(harness.status(id) == .pending)
        #expect(harness.owner.task(id)?.interruptions == 20 && harness.owner.task(id)?.isSuspectedPoison == false)
        // The last interruption above also counts, because no new checkpoint followed it.
        for _ in 1..<Limits.poisonInterruptions {
            #expect(harness.status(id) == .pending)
            try interruptAttempt(saving: "[20]")
        }
        #expect(harness.owner.task(id)?.failure?.type == "poison")
    }

    /// A progress update proves that the worker is alive.
    @Test func progressUpdateRenewsTheWorkersLease() throws {
        let harness = OwnerHarness()
        let id = try harness.submit(TaskSpec(type: "t"))[0]
        let attempt = try Self.leaseTask(harness)
        harness.commitPendingEntries()
        for _ in 1...4 {
            harness.now = harness.now + .milliseconds(4000)
            harness.fireDueTimers()
            #expect(Self.sendUpdate(harness, attempt, 0.5) == .recorded)
        }
        #expect(harness.owner.task(id)?.lease?.token == attempt.token)
        harness.now = harness.now + .milliseconds(5100)
        harness.fireDueTimers()
        #expect(harness.owner.task(id)?.lease == nil && harness.owner.task(id)?.interruptions == 1)
    }

    @Test(arguments: [(Double.nan, 0), (-1, 0), (0.0004, 0), (0.5, 500), (1.5, 1000), (.infinity, 1000)])
    func progressFractionIsClampedToTheValidRange(fraction: Double, thousandths: Int) {
        #expect(TaskProgress(fraction, nil, at: Sample.timestamp).thousandths == UInt16(thousandths))
    }
}
