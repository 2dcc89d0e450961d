import ApusPrimitives
import Testing

@testable import ApusTaskLedger

/// Limits and circuit breakers of types of tasks.
@Suite struct TypeGateTests {
    private static let breaker = TypeRules(breaker: TypeRules.Breaker(failures: 3, cooldown: .seconds(30)))

    private static func bench(slots: Int = 8, _ rules: TypeRules, served: Set<String> = ["t", "u"]) -> OwnerBench {
        var settings = TaskOwner.Settings(slots: slots)
        settings.taskTypes = served
        let bench = OwnerBench()
        bench.owner = TaskOwner(me: Sample.me, settings: settings, seed: 1)
        bench.install()
        bench.owner.setTypeRules(["t": rules])
        return bench
    }

    /// One after the other: between queues the age decides.
    private static func submit(_ bench: OwnerBench, _ types: String...) throws -> [TaskID] {
        try types.map { type in
            bench.now = bench.now + .milliseconds(1)
            return try #require(try bench.submit(spec(type)).first)
        }
    }

    private static func end(_ bench: OwnerBench, _ attempt: AttemptID, hasFailed: Bool, isRetryable: Bool = true) {
        let failure = TaskFailure(type: "e", message: "m", isRetryable: isRetryable)
        bench.report(attempt, hasFailed ? .failed(failure) : .completed([0x31]))
    }

    /// Failing tasks have no retries, so that each is one attempt.
    private static func spec(_ type: String = "t") -> TaskSpec {
        TaskSpec(type: type, retry: RetryPolicy(maxRetries: 0))
    }

    @Test func soManyRunAtTheSameTimeWhoeverRunsThem() throws {
        let bench = Self.bench(TypeRules(concurrency: 2))
        let ids = try Self.submit(bench, "t", "t", "t", "u")
        bench.owner.setFreeSlots(8)
        let started = bench.turn().starts
        // The others are not held up.
        #expect(started.map(\.id) == [ids[0], ids[1], ids[3]])
        #expect(bench.owner.task(ids[2]).map { bench.owner.waitCause(of: $0, at: bench.now) } == .typeLimited)
        #expect(!bench.owner.mayHaveReadyTasks(["t"]) && bench.owner.firstInvariantViolation() == nil)
        Self.end(bench, started[0].attempt, hasFailed: false)
        bench.owner.setFreeSlots(6)
        #expect(bench.turn().starts.map(\.id) == [ids[2]])
        #expect(bench.owner.firstInvariantViolation() == nil)
    }

    @Test func whatRunsInALedgerThatIsTakenOverCounts() throws {
        let bench = Self.bench(TypeRules(concurrency: 2))
        let ids = try Self.submit(bench, "t", "t", "t")
        bench.owner.setFreeSlots(8)
        #expect(bench.turn().starts.count == 2)
        bench.install(view: 2, term: 2)
        bench.passAll()
        bench.owner.setFreeSlots(6)
        #expect(bench.turn().starts.isEmpty && bench.status(ids[2]) == .pending)
        #expect(bench.owner.firstInvariantViolation() == nil)
    }

    @Test func afterFailuresInARowNothingStartsForAWhileAndThenOne() throws {
        let bench = Self.bench(Self.breaker)
        let ids = try bench.submit(
            Self.spec(), Self.spec(), Self.spec(), Self.spec(), Self.spec(), Self.spec(), Self.spec())
        func start(_ slots: Int) -> [Assignment] {
            bench.owner.setFreeSlots(slots)
            return bench.turn().starts
        }
        // One success between them begins the count anew, and what is wrong with a task does not count.
        for (number, hasFailed) in [true, true, false].enumerated() {
            let attempt = try #require(start(1).first).attempt
            #expect(attempt.id == ids[number])
            Self.end(bench, attempt, hasFailed: hasFailed)
        }
        let together = start(3)
        #expect(together.count == 3)
        Self.end(bench, together[0].attempt, hasFailed: true, isRetryable: false)
        Self.end(bench, together[1].attempt, hasFailed: true)
        #expect(bench.owner.openBreakers.isEmpty)
        Self.end(bench, together[2].attempt, hasFailed: true)
        let more = try bench.submit(Self.spec(), Self.spec())
        let last = try #require(start(1).first)
        Self.end(bench, last.attempt, hasFailed: true)
        #expect(bench.owner.openBreakers.map(\.type) == ["t"])
        #expect(bench.owner.openBreakers.first?.queues == ["default"])
        #expect(start(8).isEmpty)
        let until = bench.now + .seconds(30)
        #expect(bench.owner.nextTimerDeadline == until)
        let waiting = try #require(bench.task(more[0]))
        #expect(bench.owner.waitCause(of: waiting, at: bench.now) == .breakerOpen(.open(until: until)))

        bench.now = until
        bench.wake()
        let tried = start(8)
        #expect(tried.map(\.id) == [more[0]] && start(7).isEmpty)
        #expect(bench.owner.openBreakers.first?.state == .halfOpen)
        Self.end(bench, tried[0].attempt, hasFailed: true)
        #expect(start(8).isEmpty)
        bench.now = until + .seconds(30)
        bench.wake()
        let again = start(8)
        #expect(again.map(\.id) == [more[1]])
        _ = try bench.submit(Self.spec(), Self.spec(), Self.spec())
        #expect(start(7).isEmpty)
        Self.end(bench, again[0].attempt, hasFailed: false)
        #expect(start(8).count == 3 && bench.owner.openBreakers.isEmpty && bench.owner.firstInvariantViolation() == nil)
    }

    /// Whose turn it is within a type says nothing about the age of the others.
    @Test func anOldTaskOfATypeWithLimitsIsNotPassedOverForTheTurnOfANewerOne() throws {
        let bench = Self.bench(TypeRules(concurrency: 100))
        func submit(_ type: String, _ priority: Int, key: String?, after rest: Duration) throws -> TaskID {
            bench.now = bench.now + rest
            var spec = Self.spec(type)
            spec.priority = try #require(Priority(priority))
            spec.fairnessKey = key
            return try #require(try bench.submit(spec).first)
        }
        let first = try submit("t", 7, key: "a", after: .zero)
        let old = try submit("t", 7, key: "a", after: .milliseconds(1))
        let newer = try submit("t", 7, key: "b", after: .seconds(20))
        let other = try submit("u", 8, key: nil, after: .seconds(25))
        bench.owner.setFreeSlots(1)
        #expect(bench.turn().starts.map(\.id) == [first])
        // It is the turn of `b`, and `old` counts: it is better than `other` by more than a priority's worth.
        bench.owner.setFreeSlots(3)
        #expect(bench.turn().starts.map(\.id) == [newer, old, other])
    }

    /// Tasks that were ready before, and those that wait when the limits are taken back, keep their places.
    @Test func limitsComeAndGoWhileTasksWait() throws {
        let bench = Self.bench(TypeRules(concurrency: 1))
        bench.owner.setTypeRules([:])
        let ids = try Self.submit(bench, "t", "u", "t", "u", "t")
        bench.owner.setTypeRules(["t": TypeRules(concurrency: 1)])
        bench.owner.setFreeSlots(2)
        #expect(bench.turn().starts.map(\.id) == [ids[0], ids[1]])
        #expect(bench.owner.firstInvariantViolation() == nil)
        _ = bench.owner.cancel(ids[2], request: 7, timestamp: Sample.at, into: &bench.effects)
        #expect(bench.owner.firstInvariantViolation() == nil)
        let more = try Self.submit(bench, "t")
        bench.owner.setTypeRules([:])
        #expect(bench.owner.firstInvariantViolation() == nil)
        bench.owner.setFreeSlots(8)
        #expect(bench.turn().starts.map(\.id) == [ids[3], ids[4], more[0]])
        #expect(bench.owner.firstInvariantViolation() == nil)
    }

    @Test func thievesAndWorkersKeepToTheLimits() throws {
        let bench = Self.bench(TypeRules(concurrency: 2), served: [])
        _ = try bench.submit(Self.spec(), Self.spec(), Self.spec())
        let visit = WorkerLeaseRequest(worker: Sample.name("w"), leaseMilliseconds: 5000, wanted: 5, taskTypes: ["t"])
        let worker = NodeID(name: Sample.name("w"), generation: Generation(7))
        #expect(
            bench.owner.leaseTasks(
                for: visit, as: worker, at: Sample.me.name, bytes: 1 << 20, now: bench.now, timestamp: Sample.at
            ).count == 2)
        #expect(
            bench.owner.grantTasks(
                to: Sample.thief, slots: 4, limit: 4, minimumPriority: .low, bytes: 1 << 20, at: bench.now,
                timestamp: Sample.at) == 0)
        #expect(bench.owner.firstInvariantViolation() == nil)
    }

    @Test func aFailureDuringTheRestDoesNotProlongIt() {
        var (gates, ready) = (TypeGates(), FilteredReadyQueue(serving: nil))
        let breaker = TypeRules.Breaker(failures: 2, cooldown: .seconds(1))
        gates.setRules(["t": TypeRules(breaker: breaker)], running: [:], ready: &ready)
        for time: Int64 in 1...3 {
            gates.recordAttemptResult(of: "t", hasFailed: true, at: Sample.instant(time), ready: &ready)
        }
        #expect(gates.waitCause(of: "t") == .breakerOpen(.open(until: Sample.instant(1002))))
        gates.setRules(["t": TypeRules()], running: [:], ready: &ready)
        #expect(gates.waitCause(of: "t") == nil && gates.nextCooldownEnd == nil)
    }
}
