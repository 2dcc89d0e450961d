import ApusPrimitives
import Testing

@testable import ApusTaskLedger

/// The owner's machine: submissions, starts, grants, upkeep. Without backups everything is committed at once.
final class OwnerBench {
    var owner: TaskOwner
    var effects: [OwnerEffect] = []
    var now = Sample.instant(1000)

    init(
        slots: Int = 2, maxQueued: Int = 1000, maxQueuedBytes: Int = 1 << 30, backups: [StoreHolder] = [],
        hasRegistry: Bool = true, tasksPerStep: Int = Limits.tasksPerStep
    ) {
        var settings = TaskOwner.Settings(
            slots: slots, maxQueued: maxQueued, maxQueuedBytes: maxQueuedBytes, hasRegistry: hasRegistry)
        settings.tasksPerStep = tasksPerStep
        owner = TaskOwner(me: Sample.me, settings: settings, seed: 1)
        install(backups: backups)
    }

    /// Installs a view, and does what the next turn would begin with.
    func install(
        view: UInt64 = 1, term: UInt64 = 1, backups: [StoreHolder] = [], members: [NodeID] = [Sample.me, Sample.thief],
        isHome: Bool = true, isRemembered: Bool = false, restsUntil: Instant? = nil, leaseRestsUntil: Instant? = nil,
        formerRests: @escaping @Sendable (NodeName) -> Instant? = { _ in nil }, copy: LedgerCopy? = nil,
        shards: Set<KeyShard> = [], moves: [ShardMove] = [], isPassed: Bool = true
    ) {
        _ = owner.install(
            viewNumber: view,
            roles: [
                LedgerRole(
                    ledger: Sample.ledger, term: Term(term), backups: backups, isHome: isHome,
                    retainsOutcomes: isRemembered, fencedUntil: restsUntil, shards: shards, moves: moves)
            ],
            members: Set(members), removedHolderDeadline: { _ in leaseRestsUntil }, formerHolderDeadline: formerRests,
            at: now,
            timestamp: Sample.at,
            copies: { copy ?? LedgerCopy(id: $0) }, into: &effects)
        if isPassed { owner.continueRecoveryScan(at: now) }
    }

    func wake() { owner.fireDueTimers(at: now, timestamp: Sample.at) }

    /// In so many steps, each of which a turn would do.
    func passAll() { while owner.isRecovering { owner.continueRecoveryScan(at: now) } }

    func submit(_ specs: TaskSpec...) throws -> [TaskID] {
        try owner.submit(specs, request: 1, at: now, microseconds: 1)
    }

    /// Starts what can be started. Returns what was started by now, and everything else that was wanted.
    func turn() -> (starts: [Assignment], others: [OwnerEffect]) {
        owner.startReadyTasks(at: now, timestamp: Sample.at, into: &effects)
        owner.collectAtOnce(into: &effects)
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

    func report(_ attempt: AttemptID, _ outcome: AttemptOutcome, from executor: NodeID = Sample.me) {
        owner.receive(
            AttemptReport(attempt: attempt, outcome: outcome), from: executor, at: now, timestamp: Sample.at,
            into: &effects)
    }

    /// Grants up to `limit` tasks to the thief.
    func grant(_ limit: Int = 1, minimum: Priority = .low, bytes: Int = 1 << 20) -> [Assignment] {
        _ = owner.grantTasks(
            to: Sample.thief, slots: 64, limit: limit, minimumPriority: minimum, bytes: bytes, at: now,
            timestamp: Sample.at)
        owner.collectAtOnce(into: &effects)
        defer { effects = [] }
        return effects.flatMap { effect -> [Assignment] in
            if case .grant(let assignments, Sample.thief) = effect { assignments } else { [] }
        }
    }

    /// Returns what the next primary takes over.
    @discardableResult
    func stepDown() -> LedgerCopy? {
        owner.stepDown(Sample.ledger, into: &effects)
        return effects.compactMap { if case .deposed(let copy) = $0 { copy } else { nil } }.last
    }
    func collect() { owner.collectAtOnce(into: &effects) }
    func adopt(_ tail: [LedgerEntry]) {
        owner.adopt(tail, into: Sample.ledger, at: now, effects: &effects)
    }

    func cancel(_ id: TaskID) -> CancelDecision {
        owner.cancel(id, request: 2, timestamp: Sample.at, into: &effects)
    }

    func archived(_ id: TaskID) {
        if let token = owner.task(id)?.resultToken { owner.handleOutcomeStored(id, under: token) }
    }

    func carryOut(_ wish: TaskChange, for id: TaskID) -> TaskChangeDecision {
        owner.applyChange(wish, for: id, request: 3, at: now, timestamp: Sample.at)
    }

    /// Whether a look after the replicas finds that the ledger has drained.
    func isDrained() -> Bool {
        effects = []
        owner.performMaintenance(candidates: [], copies: 2, at: now, isLinked: { _ in true }, into: &effects)
        return effects.contains { if case .drained(Sample.ledger, Term(2), view: 2) = $0 { true } else { false } }
    }

    /// Offers entries that only another replica has; true once they are adopted and committed.
    func isAdopted(_ tail: [LedgerEntry]) -> Bool {
        effects = []
        owner.adopt(tail, into: Sample.ledger, request: 4, at: now, effects: &effects)
        owner.collectAtOnce(into: &effects)
        return effects.contains { if case .accepted(request: 4) = $0 { true } else { false } }
    }

    // `#require` copies what a function is called on, and an owner cannot be copied.
    func task(_ id: TaskID) -> TaskRecord? { owner.task(id) }
    func copy(of ledger: LedgerID) -> LedgerCopy? { owner.copy(of: ledger) }
    func workflow(_ root: TaskID) -> [TaskRecord]? { owner.workflowRecords(root) }
    func statistics(of queue: String, at now: Instant) -> QueueStatistics? { owner.statistics(of: queue, at: now) }
    var nextAlarm: Instant? { owner.nextTimerDeadline }

    func status(_ id: TaskID) -> TaskStatus? { owner.task(id)?.status }
}

@Suite struct TaskOwnerTests {
    static func spec(
        _ priority: Int = 5, retries: UInt16 = 0, delivery: TaskSpec.Delivery = .atLeastOnce, payload: Int = 4
    ) -> TaskSpec {
        TaskSpec(
            type: "t", payload: Array(repeating: 0, count: payload), priority: Priority(priority) ?? .normal,
            retry: RetryPolicy(maxRetries: retries), delivery: delivery)
    }

    @Test func submissionIsAllOrNothingAndRefusedWhenFull() throws {
        let bench = OwnerBench(maxQueued: 2)
        #expect(throws: OwnerRejection.full) { try bench.submit(Self.spec(), Self.spec(), Self.spec()) }
        #expect(bench.owner.unfinishedCount == 0)
        #expect(try bench.submit(Self.spec(), Self.spec()).count == 2)
        #expect(throws: OwnerRejection.full) { try bench.submit(Self.spec()) }
        bench.stepDown()
        #expect(throws: OwnerRejection.notAnOwner) { try bench.submit(Self.spec()) }
    }

    @Test func acceptedIsSaidOnlyWhenBackupsHoldIt() throws {
        let bench = OwnerBench(backups: [Sample.replica("b")])
        _ = try bench.submit(Self.spec())
        #expect(bench.turn().others.isEmpty)
        bench.stepDown()
        let isUnconfirmed = bench.turn().others.contains {
            if case .unconfirmed(request: 1) = $0 { true } else { false }
        }
        #expect(isUnconfirmed)
    }

    /// The least loaded nodes may be those with full disks.
    @Test func otherLearnersAreTriedAfterThoseThatFailed() throws {
        let candidates = ["b", "c", "d"].map { Sample.replica($0) }
        let bench = OwnerBench()
        for next in candidates + candidates.prefix(2) {
            let now = bench.now
            bench.owner.performMaintenance(
                candidates: candidates, copies: 2, at: now, isLinked: { _ in true }, into: &bench.effects)
            #expect(bench.owner.ledgers[0].primary.learner == next)
            bench.owner.handleLinkDown(next.name, at: now)
            bench.now = now + Limits.replicaTimeout + .milliseconds(1)
        }
    }

    @Test func bestPriorityStartsFirstAsLongAsSlotsAreFree() throws {
        let bench = OwnerBench(slots: 2)
        let ids = try bench.submit(Self.spec(1), Self.spec(10), Self.spec(5))
        #expect(bench.turn().starts.map(\.id) == [ids[1], ids[2]])
        bench.owner.setFreeSlots(1)
        #expect(bench.turn().starts.map(\.id) == [ids[0]])
        #expect(bench.owner.firstInvariantViolation() == nil)
    }

    @Test func startThatMustNotBeRepeatedWaitsForItsCommit() throws {
        let bench = OwnerBench(backups: [Sample.replica("b")])
        let ids = try bench.submit(Self.spec(10, delivery: .atMostOnce), Self.spec(1))
        #expect(bench.turn().starts.map(\.id) == [ids[1]])
        #expect(bench.owner.slots.reserved == 1)
        bench.install(view: 2)
        #expect(bench.turn().starts.map(\.id) == [ids[0]])
        #expect(bench.owner.slots.reserved == 0)
    }

    @Test func pausedOwnerStartsAndGrantsNothing() throws {
        let bench = OwnerBench()
        _ = try bench.submit(Self.spec())
        bench.owner.isPaused = true
        #expect(bench.turn().starts.isEmpty)
        #expect(bench.grant().isEmpty)
    }

    @Test func everySecondTaskIsGrantedAndTheNextOneKept() throws {
        let bench = OwnerBench()
        let ids = try bench.submit(Self.spec(), Self.spec(), Self.spec(), Self.spec(), Self.spec())
        #expect(bench.grant(9).map(\.id) == [ids[1], ids[3]])
        #expect(bench.owner.readyCount == 3)
        #expect(bench.turn().starts.map(\.id) == [ids[0], ids[2]])
    }

    @Test func onlyReadyTaskIsGranted() throws {
        let bench = OwnerBench()
        let ids = try bench.submit(Self.spec())
        #expect(bench.grant().map(\.id) == ids)
    }

    @Test func grantIsBoundedByPriorityAndBytes() throws {
        let bench = OwnerBench()
        let ids = try bench.submit(
            Self.spec(9), Self.spec(9, payload: 600), Self.spec(9), Self.spec(9, payload: 600), Self.spec(2),
            Self.spec(2))
        #expect(bench.grant(9, minimum: .high, bytes: 1000).map(\.id) == [ids[1]])
        #expect(bench.grant(9, bytes: 1).count == 1, "one task is granted however large")
        #expect(bench.owner.firstInvariantViolation() == nil)
    }

    @Test func failedAttemptRestsWithinTheBoundsOfItsBackoff() throws {
        let bench = OwnerBench(slots: 1)
        let id = try #require(try bench.submit(Self.spec(retries: 2)).first)
        for retry in 1...2 as ClosedRange<Int64> {
            let start = try #require(bench.turn().starts.first)
            bench.report(start.attempt, .failed(Sample.failure))
            let due = try #require(bench.task(id)?.due)
            #expect(((due - bench.now).milliseconds) >= 800 << (retry - 1))
            #expect(((due - bench.now).milliseconds) <= 1200 << (retry - 1))
            #expect(bench.owner.nextTimerDeadline == due)
            bench.owner.setFreeSlots(1)
            #expect(bench.turn().starts.isEmpty)
            bench.now = due
            bench.owner.fireDueTimers(at: due, timestamp: Sample.at)
        }
        let last = try #require(bench.turn().starts.first)
        #expect(last.token == Sample.token(3))
        bench.report(last.attempt, .failed(Sample.failure))
        #expect(bench.status(id) == .failed)
    }

    @Test(arguments: [false, true]) func finalFailureIsNotRetried(isRetryable: Bool) throws {
        let bench = OwnerBench()
        let id = try #require(
            try bench.submit(Self.spec(retries: 5, delivery: isRetryable ? .atMostOnce : .atLeastOnce)).first)
        let start = try #require(bench.turn().starts.first)
        bench.report(start.attempt, .failed(isRetryable ? Sample.failure : Sample.finalFailure))
        #expect(bench.status(id) == .failed)
    }

    @Test func taskThatIsNotStartedInTimeExpires() throws {
        let bench = OwnerBench(slots: 1)
        var spec = Self.spec()
        spec.expiry = 100
        let ids = try bench.submit(spec, spec)
        #expect(bench.turn().starts.map(\.id) == [ids[0]])
        bench.now = bench.now + .milliseconds(100)
        bench.owner.fireDueTimers(at: bench.now, timestamp: Sample.at)
        #expect(bench.status(ids[1]) == .expired)
        #expect(bench.status(ids[0]) == .processing, "what was started goes on")
    }

    @Test func taskThatIsGivenBackTooLateExpires() throws {
        let bench = OwnerBench()
        var spec = Self.spec()
        spec.expiry = 100
        let id = try #require(try bench.submit(spec).first)
        let attempt = try #require(bench.grant().first).attempt
        bench.now = bench.now + .milliseconds(100)
        bench.wake()
        #expect(bench.status(id) == .processing)
        bench.owner.handleLeaseVerification(confirmed: [], notHeld: [attempt], at: bench.now, timestamp: Sample.at)
        #expect(bench.status(id) == .pending)
        bench.wake()
        #expect(bench.status(id) == .expired)
    }

    @Test func delayedTaskIsReadyWhenItIsDue() throws {
        let bench = OwnerBench()
        var spec = Self.spec()
        spec.delay = 50
        let id = try #require(try bench.submit(spec).first)
        #expect(bench.turn().starts.isEmpty)
        bench.now = bench.now + .milliseconds(50)
        bench.owner.fireDueTimers(at: bench.now, timestamp: Sample.at)
        #expect(bench.turn().starts.map(\.id) == [id])
    }

    @Test func cancellationInEveryState() throws {
        let bench = OwnerBench(slots: 1)
        var delayed = Self.spec()
        delayed.delay = 1000
        let ids = try bench.submit(Self.spec(), Self.spec(), delayed)
        let start = try #require(bench.turn().starts.first)
        #expect(bench.cancel(ids[1]) == .cancelled)
        #expect(bench.cancel(ids[2]) == .cancelled)
        #expect(bench.cancel(ids[2]) == .finished)
        #expect(bench.cancel(Sample.task(99)) == .unknown)
        #expect(bench.cancel(ids[0]) == .requested)
        #expect(bench.status(ids[0]) == .processing)
        let isStopped = bench.turn().others.contains {
            if case .stop(start.attempt, Sample.me) = $0 { true } else { false }
        }
        #expect(isStopped)
        bench.report(start.attempt, .stopped)
        #expect(bench.status(ids[0]) == .cancelled)
        #expect(bench.owner.firstInvariantViolation() == nil)
    }

    @Test func suspectedPoisonRunsAloneAndIsGivenUpInTheEnd() throws {
        let bench = OwnerBench(slots: 2)
        let id = try #require(try bench.submit(Self.spec(10)).first)
        for round in 0..<Limits.poisonInterruptions {
            bench.owner.setFreeSlots(2)
            let isAlone = round >= Limits.interruptionsBeforeIsolation
            if isAlone {
                bench.owner.setFreeSlots(1)
                #expect(bench.turn().starts.isEmpty, "it waits until nothing else runs")
                bench.owner.setFreeSlots(2)
            }
            let start = try #require(bench.turn().starts.first)
            #expect(start.isIsolated == isAlone)
            let record = try #require(bench.task(id))
            let lease = try #require(record.lease)
            bench.owner.interrupt(record, lease, isBlamed: true, in: 0, timestamp: Sample.at)
        }
        #expect(bench.status(id) == .failed)
        #expect(bench.owner.task(id)?.failure?.type == "poison")
        #expect(bench.owner.slots.isolatedTask == nil)
    }

    /// The start of what was inherited waits until it is committed: it might be what took the process down.
    @Test func inheritedStartsWaitForTheirCommit() throws {
        for backups in [[], [Sample.replica("b")]] {
            let bench = OwnerBench(slots: 2)
            let old = try bench.submit(Self.spec(10))
            bench.install(view: 2, term: 2, backups: backups)
            let new = try bench.submit(Self.spec(5))
            bench.owner.setFreeSlots(2)
            bench.effects = []
            bench.owner.startReadyTasks(at: bench.now, timestamp: Sample.at, into: &bench.effects)
            let starts = bench.effects.compactMap { effect -> TaskID? in
                if case .start(let assignment) = effect { assignment.id } else { nil }
            }
            #expect(starts == new)
            #expect(bench.owner.task(old[0])?.status == .processing)
        }
    }
}
