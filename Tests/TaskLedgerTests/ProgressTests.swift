import ApusPrimitives
import Testing

@testable import ApusTaskLedger

/// What executors say of attempts that run, and what the next attempt gets of it.
@Suite struct ProgressTests {
    private static let worker = NodeID(name: Sample.name("w"), generation: Generation(7))

    private static func lease(_ bench: OwnerBench) throws -> AttemptID {
        let visit = WorkerLeaseRequest(worker: worker.name, leaseMilliseconds: 5000, wanted: 1, taskTypes: ["t"])
        let given = bench.owner.leaseTasks(
            for: visit, as: worker, at: Sample.me.name, bytes: 1 << 20, now: bench.now, timestamp: Sample.at)
        return try #require(given.first).attempt
    }

    private static func note(
        _ bench: OwnerBench, _ attempt: AttemptID, _ fraction: Double? = nil, _ checkpoint: String? = nil,
        by holder: NodeID = worker
    ) -> AttemptUpdate.Response? {
        let news = AttemptUpdate(
            attempt: attempt, progress: fraction.map { TaskProgress($0, nil, at: Sample.at) },
            checkpoint: checkpoint.map { Array($0.utf8) })
        return bench.owner.handleAttemptUpdate(news, from: holder, at: bench.now, timestamp: Sample.at)
    }

    @Test func theNextAttemptGoesOnWhereThisOneWas() throws {
        let bench = OwnerBench()
        let id = try bench.submit(TaskSpec(type: "t"))[0]
        let first = try Self.lease(bench)
        #expect(Self.note(bench, first, 0.5, "[1]") == .recorded && Self.note(bench, first, nil, "[2]") == .recorded)
        let shown = try #require(bench.task(id).map { bench.owner.withProgress($0) })
        #expect(shown.progress?.thousandths == 500 && shown.checkpoint == Array("[2]".utf8))
        #expect(shown.lease?.isStarted == true)

        bench.owner.revokeUndeliveredLeases([first], timestamp: Sample.at)
        #expect(bench.owner.leases.progress.isEmpty)
        let second = try Self.lease(bench)
        // The first one is over, and what it says does not count.
        #expect(Self.note(bench, first, 0.9, "[3]") == .stop(.lost))
        #expect(Self.note(bench, second, nil, nil, by: Sample.me) == .stop(.lost))
        let record = try #require(bench.task(id))
        #expect(record.checkpoint == Array("[2]".utf8) && bench.owner.withProgress(record).progress == nil)
        #expect(Self.note(bench, second, nil, "") == .recorded && bench.owner.task(id)?.checkpoint == [])
    }

    @Test func whatIsCompletedNeedsNoCheckpointAndADeadLetterKeepsIts() throws {
        for isCompleted in [true, false] {
            let bench = OwnerBench()
            var spec = TaskSpec(type: "t")
            spec.retry.maxRetries = 0
            let id = try bench.submit(spec)[0]
            let attempt = try Self.lease(bench)
            #expect(Self.note(bench, attempt, nil, "[1]") == .recorded)
            let failure = TaskFailure(type: "e", message: "m", isRetryable: true)
            let report = AttemptReport(attempt: attempt, outcome: isCompleted ? .completed([0x31]) : .failed(failure))
            #expect(
                bench.owner.receive(
                    report, of: Self.worker, request: 1, at: bench.now, timestamp: Sample.at, into: &bench.effects))
            #expect(bench.owner.task(id)?.status == (isCompleted ? .completed : .failed))
            #expect(bench.owner.task(id)?.checkpoint == (isCompleted ? [] : Array("[1]".utf8)))
        }
    }

    /// Whoever gets on is no poison, however often its worker is killed. Who saves the same again does not get on.
    @Test func aTaskThatGetsOnIsNoPoison() throws {
        let bench = OwnerBench()
        let id = try bench.submit(TaskSpec(type: "t"))[0]
        func cutOff(saving checkpoint: String) throws {
            let attempt = try Self.lease(bench)
            #expect(Self.note(bench, attempt, nil, checkpoint) == .recorded)
            let record = try #require(bench.task(id))
            let lease = try #require(record.lease)
            bench.owner.interrupt(record, lease, isBlamed: true, in: 0, timestamp: Sample.at)
        }
        for page in 1...20 { try cutOff(saving: "[\(page)]") }
        #expect(bench.status(id) == .pending)
        #expect(bench.owner.task(id)?.interruptions == 20 && bench.owner.task(id)?.isSuspectedPoison == false)
        // The last one counts, too: nothing new came after it.
        for _ in 1..<Limits.poisonInterruptions {
            #expect(bench.status(id) == .pending)
            try cutOff(saving: "[20]")
        }
        #expect(bench.owner.task(id)?.failure?.type == "poison")
    }

    /// A worker that speaks of its work is there.
    @Test func aWorkerThatSaysSomethingIsNotSilent() throws {
        let bench = OwnerBench()
        let id = try bench.submit(TaskSpec(type: "t"))[0]
        let attempt = try Self.lease(bench)
        for _ in 1...4 {
            bench.now = bench.now + .milliseconds(4000)
            bench.wake()
            #expect(Self.note(bench, attempt, 0.5) == .recorded)
        }
        #expect(bench.owner.task(id)?.lease?.token == attempt.token)
        bench.now = bench.now + .milliseconds(5100)
        bench.wake()
        #expect(bench.owner.task(id)?.lease == nil && bench.owner.task(id)?.interruptions == 1)
    }

    @Test(arguments: [(Double.nan, 0), (-1, 0), (0.0004, 0), (0.5, 500), (1.5, 1000), (.infinity, 1000)])
    func anyNumberCanBeShown(fraction: Double, thousandths: Int) {
        #expect(TaskProgress(fraction, nil, at: Sample.at).thousandths == UInt16(thousandths))
    }
}
