import ApusPrimitives
import Testing

@testable import ApusTaskLedger

/// Drives a `TaskOwner` with a manual clock and a journal that syncs instantly. Without secondaries, every entry
/// commits immediately.
final class OwnerHarness {
    var owner: TaskOwner
    var effects: [OwnerEffect] = []
    var now = Sample.instant(1000)

    init(
        slots: Int = 2, maxQueued: Int = 1000, maxQueuedBytes: Int = 1 << 30, secondaries: [StoreHolder] = [],
        hasRegistry: Bool = true, tasksPerSlice: Int = Limits.tasksPerSlice,
        deadLetterPolicy: Retention.DeadLetterPolicy = .keep,
        cachesOutcomes: Bool = true
    ) {
        var settings = TaskOwner.Settings(
            slots: slots, maxQueued: maxQueued, maxQueuedBytes: maxQueuedBytes, hasRegistry: hasRegistry)
        settings.tasksPerSlice = tasksPerSlice
        settings.retention.deadLetterPolicy = deadLetterPolicy
        if !cachesOutcomes { settings.retention.cachedOutcomes = 0 }
        owner = TaskOwner(me: Sample.me, settings: settings, seed: 1)
        install(secondaries: secondaries)
    }

    /// Installs a view and, by default, runs the first recovery scan slice, as the next turn would.
    func install(
        view: UInt64 = 1, term: UInt64 = 1, secondaries: [StoreHolder] = [],
        members: [NodeID] = [Sample.me, Sample.thief],
        isHome: Bool = true, fencedUntil: Instant? = nil,
        leasesFencedUntil: Instant? = nil,
        formerHolderDeadline: @escaping @Sendable (NodeName) -> Instant? = { _ in nil }, copy: LedgerCopy? = nil,
        shards: Set<KeyShard> = [], moves: [ShardMove] = [], incomingShards: Set<KeyShard> = [],
        shardMoveDelay: Duration = .zero, hasBaseFeatureLevel: Bool = false, runsFirstScanSlice: Bool = true
    ) {
        _ = owner.install(
            viewNumber: view,
            roles: [
                LedgerRole(
                    ledger: Sample.ledger, term: Term(term), secondaries: secondaries, isHome: isHome,
                    fencedUntil: fencedUntil, shards: shards, moves: moves, shardMoveDelay: shardMoveDelay,
                    hasBaseFeatureLevel: hasBaseFeatureLevel, incomingShards: incomingShards)
            ],
            members: Set(members), removedHolderDeadline: { _ in leasesFencedUntil },
            formerHolderDeadline: formerHolderDeadline, at: now,
            timestamp: Sample.timestamp,
            takeReplica: { copy ?? LedgerCopy(id: $0) }, into: &effects)
        if runsFirstScanSlice { owner.continueRecoveryScan(at: now) }
    }

    func fireDueTimers() { owner.fireDueTimers(at: now, timestamp: Sample.timestamp) }

    /// Runs all remaining recovery scan slices. A real node runs one slice per turn.
    func finishRecoveryScan() { while owner.isRecovering { owner.continueRecoveryScan(at: now) } }

    func submit(_ specs: TaskSpec...) throws -> [TaskID] {
        try owner.submit(specs, requestID: 1, at: now, microsecondsSinceEpoch: 1)
    }

    /// Starts ready tasks and commits pending entries. Returns the starts and all other accumulated effects, and clears
    /// them.
    func runTurn() -> (starts: [Assignment], others: [OwnerEffect]) {
        owner.startReadyTasks(at: now, timestamp: Sample.timestamp, into: &effects)
        owner.applyCommitsWithInstantSync(into: &effects)
        defer { effects = [] }
        var result: (starts: [Assignment], others: [OwnerEffect]) = ([], [])
        for effect in effects {
            if case .start(let assignment) = effect {
                result.starts.append(assignment)
            } else {
                result.others.append(effect)
            }
        }
        return result
    }

    func reportOutcome(_ attempt: AttemptID, _ outcome: AttemptOutcome, from executor: NodeID = Sample.me) {
        owner.receive(
            AttemptReport(attempt: attempt, outcome: outcome), from: executor, at: now, timestamp: Sample.timestamp,
            into: &effects)
    }

    /// Grants up to `limit` tasks to the thief.
    func grantToThief(_ limit: Int = 1, minimum: Priority = .low, bytes: Int = 1 << 20) -> [Assignment] {
        _ = owner.grantTasks(
            to: Sample.thief, thiefSlotCount: 64, maxTasks: limit, minimumPriority: minimum, maxBytes: bytes, at: now,
            timestamp: Sample.timestamp)
        owner.applyCommitsWithInstantSync(into: &effects)
        defer { effects = [] }
        return effects.flatMap { effect -> [Assignment] in
            if case .grant(let assignments, Sample.thief) = effect { assignments } else { [] }
        }
    }

    /// Gives up the ledger, and returns the copy that the next primary would take over.
    @discardableResult
    func stepDown() -> LedgerCopy? {
        owner.stepDown(asPrimaryOf: Sample.ledger, into: &effects)
        return effects.compactMap { if case .deposed(let copy) = $0 { copy } else { nil } }.last
    }

    /// Leases tasks to a worker, which gets them at once.
    func deliverTasks(for request: WorkerLeaseRequest, as holder: NodeID, via contactNode: NodeName = Sample.me.name)
        -> [Assignment]
    {
        let tasks = owner.leaseTasks(
            for: request, as: holder, via: contactNode, maxBytes: 1 << 20, at: now, timestamp: Sample.timestamp)
        owner.recordDelivery(of: tasks, grantedAt: now, at: now)
        return tasks
    }

    func commitPendingEntries() { owner.applyCommitsWithInstantSync(into: &effects) }
    func adopt(_ tail: [LedgerEntry]) {
        owner.adoptDivergedEntries(tail, into: Sample.ledger, at: now, effects: &effects)
    }

    func cancel(_ id: TaskID) -> CancelDecision {
        owner.cancel(id, requestID: 2, timestamp: Sample.timestamp, into: &effects)
    }

    func markOutcomeStored(_ id: TaskID) {
        if let token = owner.task(id)?.resultToken { owner.markOutcomeStoredInRegistry(of: id, token: token) }
    }

    func applyChange(_ change: TaskChange, for id: TaskID) -> TaskChangeDecision {
        owner.applyChange(change, for: id, requestID: 3, at: now, timestamp: Sample.timestamp)
    }

    /// Runs maintenance and returns whether it reports the ledger as drained in view 2, term 2.
    func isDrained() -> Bool {
        effects = []
        owner.performMaintenance(
            replicaCandidates: [], targetCopyCount: 2, at: now, isLinked: { _ in true }, into: &effects)
        return effects.contains { if case .drained(Sample.ledger, Term(2), view: 2) = $0 { true } else { false } }
    }

    /// Offers entries that only another replica has, and returns whether they were adopted and committed.
    func adoptAndCommit(_ tail: [LedgerEntry]) -> Bool {
        effects = []
        owner.adoptDivergedEntries(tail, into: Sample.ledger, requestID: 4, at: now, effects: &effects)
        owner.applyCommitsWithInstantSync(into: &effects)
        return effects.contains { if case .accepted(request: 4) = $0 { true } else { false } }
    }

    // These wrappers exist because `#require` copies the receiver of a call, and `TaskOwner` is noncopyable.
    func task(_ id: TaskID) -> TaskRecord? { owner.task(id) }
    func copy(of ledger: LedgerID) -> LedgerCopy? { owner.ledgerCopy(of: ledger) }
    func workflowRecords(_ root: TaskID) -> [TaskRecord]? { owner.workflowRecords(forRoot: root) }
    var nextTimerDeadline: Instant? { owner.nextTimerDeadline }

    func status(_ id: TaskID) -> TaskStatus? { owner.task(id)?.status }
}

@Suite struct TaskOwnerTests {
    static func makeSpec(
        _ priority: Int = 5, retries: UInt16 = 0, delivery: TaskSpec.Delivery = .atLeastOnce, payload: Int = 4
    ) -> TaskSpec {
        TaskSpec(
            type: "t", payload: Array(repeating: 0, count: payload), priority: Priority(priority) ?? .normal,
            retry: RetryPolicy(maxRetries: retries), delivery: delivery)
    }

    @Test func submissionIsAtomicAndRejectedWhenFull() throws {
        let harness = OwnerHarness(maxQueued: 2)
        #expect(throws: OwnerRejection.full) { try harness.submit(Self.makeSpec(), Self.makeSpec(), Self.makeSpec()) }
        #expect(harness.owner.unfinishedCount == 0)
        #expect(try harness.submit(Self.makeSpec(), Self.makeSpec()).count == 2)
        #expect(throws: OwnerRejection.full) { try harness.submit(Self.makeSpec()) }
        harness.stepDown()
        #expect(throws: OwnerRejection.notAnOwner) { try harness.submit(Self.makeSpec()) }
    }

    @Test func submissionIsNotConfirmedUntilItIsReplicated() throws {
        let harness = OwnerHarness(secondaries: [Sample.replica("b")])
        _ = try harness.submit(Self.makeSpec())
        #expect(harness.runTurn().others.isEmpty)
        harness.stepDown()
        let isUnconfirmed = harness.runTurn().others.contains {
            if case .unconfirmed(request: 1) = $0 { true } else { false }
        }
        #expect(isUnconfirmed)
    }

    /// The least loaded nodes may be the nodes with full disks.
    @Test func nextCandidateIsTriedWhenALearnerFails() throws {
        let candidates = ["b", "c", "d"].map { Sample.replica($0) }
        let harness = OwnerHarness()
        for next in candidates + candidates.prefix(2) {
            let now = harness.now
            harness.owner.performMaintenance(
                replicaCandidates: candidates, targetCopyCount: 2, at: now, isLinked: { _ in true },
                into: &harness.effects)
            #expect(harness.owner.ledgers[0].primary.learner == next)
            harness.owner.handleLinkDown(toReplica: next.name, at: now)
            harness.now = now + Limits.replicaTimeout + .milliseconds(1)
        }
    }

    @Test func freeSlotsAreFilledInPriorityOrder() throws {
        let harness = OwnerHarness(slots: 2)
        let ids = try harness.submit(Self.makeSpec(1), Self.makeSpec(10), Self.makeSpec(5))
        #expect(harness.runTurn().starts.map(\.id) == [ids[1], ids[2]])
        harness.owner.setFreeSlots(1)
        #expect(harness.runTurn().starts.map(\.id) == [ids[0]])
        #expect(harness.owner.firstInvariantViolation() == nil)
    }

    @Test func atMostOnceTaskStartsOnlyAfterItsLeaseIsCommitted() throws {
        let harness = OwnerHarness(secondaries: [Sample.replica("b")])
        let ids = try harness.submit(Self.makeSpec(10, delivery: .atMostOnce), Self.makeSpec(1))
        #expect(harness.runTurn().starts.map(\.id) == [ids[1]])
        #expect(harness.owner.slots.reserved == 1)
        harness.install(view: 2)
        #expect(harness.runTurn().starts.map(\.id) == [ids[0]])
        #expect(harness.owner.slots.reserved == 0)
    }

    @Test func pausedOwnerStartsAndGrantsNothing() throws {
        let harness = OwnerHarness()
        _ = try harness.submit(Self.makeSpec())
        harness.owner.isPaused = true
        #expect(harness.runTurn().starts.isEmpty)
        #expect(harness.grantToThief().isEmpty)
    }

    @Test func thiefReceivesEverySecondReadyTask() throws {
        let harness = OwnerHarness()
        let ids = try harness.submit(
            Self.makeSpec(), Self.makeSpec(), Self.makeSpec(), Self.makeSpec(), Self.makeSpec())
        #expect(harness.grantToThief(9).map(\.id) == [ids[1], ids[3]])
        #expect(harness.owner.readyCount == 3)
        #expect(harness.runTurn().starts.map(\.id) == [ids[0], ids[2]])
    }

    @Test func singleReadyTaskCanBeStolen() throws {
        let harness = OwnerHarness()
        let ids = try harness.submit(Self.makeSpec())
        #expect(harness.grantToThief().map(\.id) == ids)
    }

    @Test func grantIsBoundedByPriorityAndBytes() throws {
        let harness = OwnerHarness()
        let ids = try harness.submit(
            Self.makeSpec(9), Self.makeSpec(9, payload: 600), Self.makeSpec(9), Self.makeSpec(9, payload: 600),
            Self.makeSpec(2),
            Self.makeSpec(2))
        #expect(harness.grantToThief(9, minimum: .high, bytes: 1000).map(\.id) == [ids[1]])
        #expect(harness.grantToThief(9, bytes: 1).count == 1, "one task is granted regardless of its size")
        #expect(harness.owner.firstInvariantViolation() == nil)
    }

    @Test func failedAttemptIsRetriedWithJitteredExponentialBackoff() throws {
        let harness = OwnerHarness(slots: 1)
        let id = try #require(try harness.submit(Self.makeSpec(retries: 2)).first)
        for retry in 1...2 as ClosedRange<Int64> {
            let start = try #require(harness.runTurn().starts.first)
            harness.reportOutcome(start.attempt, .failed(Sample.failure))
            let due = try #require(harness.task(id)?.due)
            #expect(((due - harness.now).milliseconds) >= 800 << (retry - 1))
            #expect(((due - harness.now).milliseconds) <= 1200 << (retry - 1))
            #expect(harness.owner.nextTimerDeadline == due)
            harness.owner.setFreeSlots(1)
            #expect(harness.runTurn().starts.isEmpty)
            harness.now = due
            harness.owner.fireDueTimers(at: due, timestamp: Sample.timestamp)
        }
        let last = try #require(harness.runTurn().starts.first)
        #expect(last.token == Sample.token(3))
        harness.reportOutcome(last.attempt, .failed(Sample.failure))
        #expect(harness.status(id) == .failed)
    }

    @Test(arguments: [false, true]) func finalFailureIsNotRetried(isRetryable: Bool) throws {
        let harness = OwnerHarness()
        let id = try #require(
            try harness.submit(Self.makeSpec(retries: 5, delivery: isRetryable ? .atMostOnce : .atLeastOnce)).first)
        let start = try #require(harness.runTurn().starts.first)
        harness.reportOutcome(start.attempt, .failed(isRetryable ? Sample.failure : Sample.finalFailure))
        #expect(harness.status(id) == .failed)
    }

    @Test func taskThatIsNotStartedInTimeExpires() throws {
        let harness = OwnerHarness(slots: 1)
        var spec = Self.makeSpec()
        spec.expiry = 100
        let ids = try harness.submit(spec, spec)
        #expect(harness.runTurn().starts.map(\.id) == [ids[0]])
        harness.now = harness.now + .milliseconds(100)
        harness.owner.fireDueTimers(at: harness.now, timestamp: Sample.timestamp)
        #expect(harness.status(ids[1]) == .expired)
        #expect(harness.status(ids[0]) == .processing, "started tasks continue")
    }

    @Test func taskReturnedAfterItsExpiryTimeExpires() throws {
        let harness = OwnerHarness()
        var spec = Self.makeSpec()
        spec.expiry = 100
        let id = try #require(try harness.submit(spec).first)
        let attempt = try #require(harness.grantToThief().first).attempt
        harness.now = harness.now + .milliseconds(100)
        harness.fireDueTimers()
        #expect(harness.status(id) == .processing)
        harness.owner.applyLeaseVerification(
            confirmed: [], notHeld: [attempt], timestamp: Sample.timestamp)
        #expect(harness.status(id) == .pending)
        harness.fireDueTimers()
        #expect(harness.status(id) == .expired)
    }

    @Test func delayedTaskIsReadyWhenItIsDue() throws {
        let harness = OwnerHarness()
        var spec = Self.makeSpec()
        spec.delay = 50
        let id = try #require(try harness.submit(spec).first)
        #expect(harness.runTurn().starts.isEmpty)
        harness.now = harness.now + .milliseconds(50)
        harness.owner.fireDueTimers(at: harness.now, timestamp: Sample.timestamp)
        #expect(harness.runTurn().starts.map(\.id) == [id])
    }

    @Test func cancelReturnsTheExpectedDecisionInEveryState() throws {
        let harness = OwnerHarness(slots: 1)
        var delayed = Self.makeSpec()
        delayed.delay = 1000
        let ids = try harness.submit(Self.makeSpec(), Self.makeSpec(), delayed)
        let start = try #require(harness.runTurn().starts.first)
        #expect(harness.cancel(ids[1]) == .cancelled)
        #expect(harness.cancel(ids[2]) == .cancelled)
        #expect(harness.cancel(ids[2]) == .finished)
        #expect(harness.cancel(Sample.task(99)) == .unknown)
        #expect(harness.cancel(ids[0]) == .requested)
        #expect(harness.status(ids[0]) == .processing)
        let isStopped = harness.runTurn().others.contains {
            if case .stop(start.attempt, Sample.me) = $0 { true } else { false }
        }
        #expect(isStopped)
        harness.reportOutcome(start.attempt, .stopped)
        #expect(harness.status(ids[0]) == .cancelled)
        #expect(harness.owner.firstInvariantViolation() == nil)
    }

    @Test func suspectedPoisonTaskRunsInIsolationAndEventuallyFails() throws {
        let harness = OwnerHarness(slots: 2)
        let id = try #require(try harness.submit(Self.makeSpec(10)).first)
        for round in 0..<Limits.poisonInterruptions {
            harness.owner.setFreeSlots(2)
            let isIsolated = round >= Limits.interruptionsBeforeIsolation
            if isIsolated {
                harness.owner.setFreeSlots(1)
                #expect(harness.runTurn().starts.isEmpty, "the task waits until nothing else is running")
                harness.owner.setFreeSlots(2)
            }
            let start = try #require(harness.runTurn().starts.first)
            #expect(start.isIsolated == isIsolated)
            let record = try #require(harness.task(id))
            let lease = try #require(record.lease)
            harness.owner.interruptAttempt(
                of: record, lease: lease, countsAgainstTask: true, inLedgerAt: 0, timestamp: Sample.timestamp)
        }
        #expect(harness.status(id) == .failed)
        #expect(harness.owner.task(id)?.failure?.type == "poison")
        #expect(harness.owner.slots.isolatedTask == nil)
    }

    /// An inherited task may be what crashed the previous primary, so its lease must be committed before it starts.
    @Test func inheritedTaskStartsOnlyAfterItsLeaseIsCommitted() throws {
        for secondaries in [[], [Sample.replica("b")]] {
            let harness = OwnerHarness(slots: 2)
            let old = try harness.submit(Self.makeSpec(10))
            harness.install(view: 2, term: 2, secondaries: secondaries)
            let new = try harness.submit(Self.makeSpec(5))
            harness.owner.setFreeSlots(2)
            harness.effects = []
            harness.owner.startReadyTasks(at: harness.now, timestamp: Sample.timestamp, into: &harness.effects)
            let starts = harness.effects.compactMap { effect -> TaskID? in
                if case .start(let assignment) = effect { assignment.id } else { nil }
            }
            #expect(starts == new)
            #expect(harness.owner.task(old[0])?.status == .processing)
        }
    }
}
