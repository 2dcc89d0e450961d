import ApusPrimitives
import Testing

@testable import ApusTaskLedger

/// Tests the concurrency limits and circuit breakers of task types.
@Suite struct TypeGatesTests {
    private static let breaker = TypeRules(breaker: TypeRules.Breaker(failures: 3, cooldown: .seconds(30)))

    private static func makeHarness(slots: Int = 8, _ rules: TypeRules, served: Set<String> = ["t", "u"])
        -> OwnerHarness
    {
        var settings = TaskOwner.Settings(slots: slots)
        settings.taskTypes = served
        let harness = OwnerHarness()
        harness.owner = TaskOwner(me: Sample.me, settings: settings, seed: 1)
        harness.install()
        harness.owner.setTypeRules(["t": rules])
        return harness
    }

    /// Submits one task per type, 1 ms apart, so that their ages determine the start order.
    private static func submit(_ harness: OwnerHarness, _ types: String...) throws -> [TaskID] {
        try types.map { type in
            harness.now = harness.now + .milliseconds(1)
            return try #require(try harness.submit(makeSpec(type)).first)
        }
    }

    private static func finishAttempt(
        _ harness: OwnerHarness, _ attempt: AttemptID, hasFailed: Bool, isRetryable: Bool = true
    ) {
        let failure = TaskFailure(type: "e", message: "m", isRetryable: isRetryable)
        harness.reportOutcome(attempt, hasFailed ? .failed(failure) : .completed([0x31]))
    }

    /// Returns a spec without retries, so that each task has exactly one attempt.
    private static func makeSpec(_ type: String = "t") -> TaskSpec {
        TaskSpec(type: type, retry: RetryPolicy(maxRetries: 0))
    }

    @Test func concurrencyLimitAppliesOnlyToItsTaskType() throws {
        let harness = Self.makeHarness(TypeRules(concurrency: 2))
        let ids = try Self.submit(harness, "t", "t", "t", "u")
        harness.owner.setFreeSlots(8)
        let started = harness.runTurn().starts
        // The task of type u is not blocked.
        #expect(started.map(\.id) == [ids[0], ids[1], ids[3]])
        #expect(harness.owner.task(ids[2]).map { harness.owner.waitCause(of: $0) } == .typeLimited)
        #expect(!harness.owner.mayHaveReadyTasks(ofTypes: ["t"]) && harness.owner.firstInvariantViolation() == nil)
        Self.finishAttempt(harness, started[0].attempt, hasFailed: false)
        harness.owner.setFreeSlots(6)
        #expect(harness.runTurn().starts.map(\.id) == [ids[2]])
        #expect(harness.owner.firstInvariantViolation() == nil)
    }

    @Test func inheritedRunningTasksCountTowardTheConcurrencyLimit() throws {
        let harness = Self.makeHarness(TypeRules(concurrency: 2))
        let ids = try Self.submit(harness, "t", "t", "t")
        harness.owner.setFreeSlots(8)
        #expect(harness.runTurn().starts.count == 2)
        harness.install(view: 2, term: 2)
        harness.finishRecoveryScan()
        harness.owner.setFreeSlots(6)
        #expect(harness.runTurn().starts.isEmpty && harness.status(ids[2]) == .pending)
        #expect(harness.owner.firstInvariantViolation() == nil)
    }

    @Test func breakerOpensAfterConsecutiveFailuresAndThenAllowsOneTrial() throws {
        let harness = Self.makeHarness(Self.breaker)
        let ids = try harness.submit(
            Self.makeSpec(), Self.makeSpec(), Self.makeSpec(), Self.makeSpec(), Self.makeSpec(), Self.makeSpec(),
            Self.makeSpec())
        func startTasks(_ slots: Int) -> [Assignment] {
            harness.owner.setFreeSlots(slots)
            return harness.runTurn().starts
        }
        // A success resets the failure count, and non-retryable failures do not count.
        for (number, hasFailed) in [true, true, false].enumerated() {
            let attempt = try #require(startTasks(1).first).attempt
            #expect(attempt.id == ids[number])
            Self.finishAttempt(harness, attempt, hasFailed: hasFailed)
        }
        let together = startTasks(3)
        #expect(together.count == 3)
        Self.finishAttempt(harness, together[0].attempt, hasFailed: true, isRetryable: false)
        Self.finishAttempt(harness, together[1].attempt, hasFailed: true)
        #expect(harness.owner.openBreakers.isEmpty)
        Self.finishAttempt(harness, together[2].attempt, hasFailed: true)
        let more = try harness.submit(Self.makeSpec(), Self.makeSpec())
        let last = try #require(startTasks(1).first)
        Self.finishAttempt(harness, last.attempt, hasFailed: true)
        #expect(harness.owner.openBreakers.map(\.type) == ["t"])
        #expect(harness.owner.openBreakers.first?.queues == ["default"])
        #expect(startTasks(8).isEmpty)
        let until = harness.now + .seconds(30)
        #expect(harness.owner.nextTimerDeadline == until)
        let waiting = try #require(harness.task(more[0]))
        #expect(harness.owner.waitCause(of: waiting) == .breakerOpen(.open(until: until)))

        harness.now = until
        harness.fireDueTimers()
        let tried = startTasks(8)
        #expect(tried.map(\.id) == [more[0]] && startTasks(7).isEmpty)
        #expect(harness.owner.openBreakers.first?.state == .halfOpen)
        Self.finishAttempt(harness, tried[0].attempt, hasFailed: true)
        #expect(startTasks(8).isEmpty)
        harness.now = until + .seconds(30)
        harness.fireDueTimers()
        let again = startTasks(8)
        #expect(again.map(\.id) == [more[1]])
        _ = try harness.submit(Self.makeSpec(), Self.makeSpec(), Self.makeSpec())
        #expect(startTasks(7).isEmpty)
        Self.finishAttempt(harness, again[0].attempt, hasFailed: false)
        #expect(
            startTasks(8).count == 3 && harness.owner.openBreakers.isEmpty
                && harness.owner.firstInvariantViolation() == nil)
    }

    /// Within a type, the task whose turn is next may be much newer than the type's oldest task.
    @Test func limitedTypeIsRankedByItsOldestTask() throws {
        let harness = Self.makeHarness(TypeRules(concurrency: 100))
        func submit(_ type: String, _ priority: Int, key: String?, after delay: Duration) throws -> TaskID {
            harness.now = harness.now + delay
            var spec = Self.makeSpec(type)
            spec.priority = try #require(Priority(priority))
            spec.fairnessKey = key
            return try #require(try harness.submit(spec).first)
        }
        let first = try submit("t", 7, key: "a", after: .zero)
        let old = try submit("t", 7, key: "a", after: .milliseconds(1))
        let newer = try submit("t", 7, key: "b", after: .seconds(20))
        let other = try submit("u", 8, key: nil, after: .seconds(25))
        harness.owner.setFreeSlots(1)
        #expect(harness.runTurn().starts.map(\.id) == [first])
        // Key `b` has the next turn, but the type ranks by `old`, whose age outweighs the higher priority of `other`.
        harness.owner.setFreeSlots(3)
        #expect(harness.runTurn().starts.map(\.id) == [newer, old, other])
    }

    /// Tasks keep their positions both when a limit is added and when it is removed.
    @Test func addingAndRemovingLimitsKeepsTheOrderOfWaitingTasks() throws {
        let harness = Self.makeHarness(TypeRules(concurrency: 1))
        harness.owner.setTypeRules([:])
        let ids = try Self.submit(harness, "t", "u", "t", "u", "t")
        harness.owner.setTypeRules(["t": TypeRules(concurrency: 1)])
        harness.owner.setFreeSlots(2)
        #expect(harness.runTurn().starts.map(\.id) == [ids[0], ids[1]])
        #expect(harness.owner.firstInvariantViolation() == nil)
        _ = harness.owner.cancel(ids[2], requestID: 7, timestamp: Sample.timestamp, into: &harness.effects)
        #expect(harness.owner.firstInvariantViolation() == nil)
        let more = try Self.submit(harness, "t")
        harness.owner.setTypeRules([:])
        #expect(harness.owner.firstInvariantViolation() == nil)
        harness.owner.setFreeSlots(8)
        #expect(harness.runTurn().starts.map(\.id) == [ids[3], ids[4], more[0]])
        #expect(harness.owner.firstInvariantViolation() == nil)
    }

    @Test func concurrencyLimitAppliesToThievesAndWorkers() throws {
        let harness = Self.makeHarness(TypeRules(concurrency: 2), served: [])
        _ = try harness.submit(Self.makeSpec(), Self.makeSpec(), Self.makeSpec())
        let request = WorkerLeaseRequest(worker: Sample.name("w"), leaseMilliseconds: 5000, wanted: 5, taskTypes: ["t"])
        let worker = NodeID(name: Sample.name("w"), generation: Generation(7))
        #expect(
            harness.owner.leaseTasks(
                for: request, as: worker, via: Sample.me.name, maxBytes: 1 << 20, at: harness.now,
                timestamp: Sample.timestamp
            ).count == 2)
        #expect(
            harness.owner.grantTasks(
                to: Sample.thief, thiefSlotCount: 4, maxTasks: 4, minimumPriority: .low, maxBytes: 1 << 20,
                at: harness.now,
                timestamp: Sample.timestamp) == 0)
        #expect(harness.owner.firstInvariantViolation() == nil)
    }

    @Test func failureDuringTheCooldownDoesNotExtendIt() {
        var (gates, ready) = (TypeGates(), FilteredReadyQueue(serving: nil))
        let breaker = TypeRules.Breaker(failures: 2, cooldown: .seconds(1))
        gates.setRules(["t": TypeRules(breaker: breaker)], runningTasksByType: [:], readyQueue: &ready)
        for time: Int64 in 1...3 {
            gates.recordAttemptResult(ofType: "t", hasFailed: true, at: Sample.instant(time), readyQueue: &ready)
        }
        #expect(gates.waitCause(ofType: "t") == .breakerOpen(.open(until: Sample.instant(1002))))
        gates.setRules(["t": TypeRules()], runningTasksByType: [:], readyQueue: &ready)
        #expect(gates.waitCause(ofType: "t") == nil && gates.nextCooldownEnd == nil)
    }

    @Test func cooldownsEndInOrderAndAreForgottenWithTheirType() {
        var (gates, ready) = (TypeGates(), FilteredReadyQueue(serving: nil))
        let rules = TypeRules(breaker: TypeRules.Breaker(failures: 1, cooldown: .seconds(1)))
        gates.setRules(["a": rules, "b": rules, "c": rules], runningTasksByType: [:], readyQueue: &ready)
        for (time, type) in ["c", "b", "a"].enumerated() {
            gates.recordAttemptResult(
                ofType: type, hasFailed: true, at: Sample.instant(Int64(time)), readyQueue: &ready)
        }
        #expect(gates.nextCooldownEnd == Sample.instant(1000))
        gates.setRules(["a": rules, "b": rules], runningTasksByType: [:], readyQueue: &ready)
        #expect(gates.nextCooldownEnd == Sample.instant(1001))
        gates.endExpiredCooldowns(at: Sample.instant(1001), readyQueue: &ready)
        #expect(gates.byType["b"]?.breakerState == .halfOpen)
        #expect(gates.nextCooldownEnd == Sample.instant(1002))
        gates.recordAttemptResult(ofType: "a", hasFailed: false, at: Sample.instant(1001), readyQueue: &ready)
        #expect(gates.nextCooldownEnd == nil)
    }
}
