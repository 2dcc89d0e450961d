public import ApusPrimitives

/// The owner's state machine, which makes every decision about the tasks in the ledgers for which this node is the
/// primary (rules R2, R5 and R6).
///
/// The owner accepts submissions, starts ready tasks in free local slots, and grants tasks to workers and to nodes that
/// steal work. It handles outcomes, retries, interruptions, cancellation and expiry. Each decision is an entry in the
/// task's ledger, and its external effects wait for the commit (rule R5):
///
/// | Entry | Effect that waits for the commit |
/// | --- | --- |
/// | accepted | the 202 response |
/// | leased to a peer | the grant |
/// | leased to a local slot | none, or the start if `mustCommitLeaseBeforeStarting` says so |
/// | an outcome | settling the executor's report, `?wait` responses, the write to the registry |
///
/// ## State
///
/// | Part | State |
/// | --- | --- |
/// | `ledgers` | one `OwnedLedger` per ledger: its log and task records, and the indexes derived from them |
/// | `scheduler` | the ready queue, the ready counts, and the queue and type limits that hold tasks back |
/// | `keyCredits` | the limits per key that this node enforces for the cluster |
/// | `slots`, `leases` | the local execution slots, and the lease state that is not in a ledger |
/// | `parents`, `signals` | the tasks and signals that blocked tasks wait for |
/// | `resultFiles` | the quota and the uncommitted changes of results that are stored as files |
/// | `meters` | run times and the drain rate for scheduling, and counts of evictions |
/// | `inspector` | no state of its own: searches and statistics over all ledgers |
///
/// One ready queue serves all ledgers of a node, so priorities apply across ledgers. The type is noncopyable, because
/// the compiler would otherwise copy it for some reads and retain each of its parts.
///
/// ## Invariants
///
/// These hold between calls. `appendEvent` and `LedgerPrimary.append` assert the second, and `firstInvariantViolation`
/// checks the last three by scanning all tasks.
///
/// 1. A run of a task has one outcome, which clients see only after its commit (rules R5 and R6).
/// 2. Only a `pending` task that is not fenced is leased, and each lease has a greater fencing token than the task's
///    earlier leases (rules R3 and R6).
/// 3. A task has a lease exactly while it is `processing`.
/// 4. The ready queue holds exactly the `pending` tasks, except those that a limit per key holds back, that a former
///    lease holder may still start, or that the recovery scan has not reached after a failover.
/// 5. Every timer belongs to a current deadline: of a delay, a wait, an expiry, a worker's lease or a revoked lease.
///    Otherwise a finished task would use memory until its timer fires, which may be a year later.
///
/// ## Transitions
///
/// This file follows a task in order: `submit` accepts it, `startReadyTasks` leases it to a local slot, and `receive`
/// records its outcome. `grantTasks` and `leaseTasks` lease it to another node or to a worker instead. Each of these
/// calls `appendEvent`, which updates the ledger, the scheduler, the leases and the timers together. The node passes
/// the new entries to its journal and the replicas, and `applyCommittedActions` emits the effects after the commit.
///
/// The other features (keys, workflows, failover, retention and so on) also decide by calling `appendEvent`. A feature
/// in a type of its own would need the whole owner as an `inout` argument, so each is an extension in its own file
/// instead. State and logic that need only one part belong to that part's type.
public struct TaskOwner: ~Copyable, Sendable {
    public internal(set) var me: NodeID
    let settings: Settings
    /// The ledgers for which this node is the primary, sorted by ID.
    var ledgers: [OwnedLedger] = []
    var scheduler: ReadyScheduler
    var keyCredits = KeyCreditState()
    var meters = OwnerMeters()
    var parents = ParentTracker()
    /// The finished parents whose results this node's tasks still have to fetch.
    var resultsToFetch = ParentTracker()
    var signals = SignalTracker()
    /// The workflows whose tasks have changed, so that the owner must decide their next actions again.
    var dirtyWorkflows: Set<TaskID> = []  // Bound: one entry per workflow.
    /// Finished tasks whose webhook delivery is not created yet. See `TaskOwner+Webhooks.swift`.
    var pendingCallbacks: Set<TaskID> = []  // Bound: one entry per finished task with a callback.
    var slots: SlotCounter
    /// Whether the node has stopped starting and granting tasks, because it is draining or has lost its permit to start
    /// tasks.
    public var isPaused = false
    /// Whether the Redis registry is unreachable or rejects writes, so that unwritten outcomes may have to be evicted.
    public var isRegistryFailing = false
    var leases = LeaseTracker()
    /// Seeded. The existential also makes the compiler pass the owner by address, which shortens the build (Benchmarks.md).
    var generator: any RandomNumberGenerator & Sendable
    var ids: TaskIDGenerator
    /// The number and total bytes of tasks for which capacity is reserved, but which have not been submitted yet.
    var reservedCapacity = (count: 0, cost: 0)
    /// What this node and its secondaries can still store, and the `memoryCost` at the time that this was determined.
    var storage = (allowance: StorageAllowance(), usedWhenSet: 0)
    /// Tasks whose outcome is not visible to clients yet.
    var uncommittedOutcomes: Set<TaskID> = []  // Bound: one entry per uncommitted ledger entry.
    var resultFiles = ResultFileTracker()
    /// Journal records that are not written yet, and that belong to ledgers which this node no longer owns.
    var recordsOfLostLedgers: [JournalRecord] = []

    public init(me: NodeID, settings: Settings, seed: UInt64) {
        self.me = me
        self.settings = settings
        slots = SlotCounter(count: settings.slots)
        scheduler = ReadyScheduler(taskTypes: settings.taskTypes, queues: settings.queues)
        generator = SeededGenerator(seed: seed)
        ids = TaskIDGenerator(seed: generator.next())
    }

    /// Returns a number from the seeded generator, so that simulations are reproducible.
    public mutating func nextRandomNumber() -> UInt64 { generator.next() }

    func ledgerIndex(of ledger: LedgerID) -> Int? { ledgers.firstIndex { $0.primary.id == ledger } }

    /// Returns the index of the ledger that contains the task.
    func ledgerIndex(of id: TaskID) -> Int? { ledgers.findTask(id) { _ in () }?.index }

    // MARK: Accepting tasks

    /// Accepts all of the tasks into this node's own ledger, or none of them, and returns their IDs. An `accepted`
    /// effect for `requestID` is emitted once the tasks are committed.
    ///
    /// If the first spec is a workflow, the others are its steps. Their IDs must be given, and one entry accepts them
    /// all.
    ///
    /// Acceptance is idempotent by ID: a task that was accepted before gets the same response again.
    ///
    /// - Parameters:
    ///   - given: The IDs chosen by a forwarding node, or nil to generate them here.
    ///   - microsecondsSinceEpoch: The wall-clock time, used to generate IDs.
    ///   - hasReservation: Whether `reserveCapacityAndIDs` was called for these tasks.
    public mutating func submit(
        _ specs: [TaskSpec], ids given: [TaskID]? = nil, requestID: UInt64, at now: Instant,
        microsecondsSinceEpoch: UInt64,
        hasReservation: Bool = false
    ) throws(OwnerRejection) -> [TaskID] {
        if hasReservation { releaseReservedCapacity(for: specs) }
        guard let index = ledgers.firstIndex(where: \.isHome) else { throw .notAnOwner }
        if !hasReservation { try requireCapacity(for: specs, inLedgerAt: index) }
        if let given, specs.first?.kind == .workflow {
            if ledgers[index].primary.state[given[0]] == nil {
                acceptAtomically(
                    zip(given, specs).map { Acceptance(id: $0, spec: $1, at: now) }, inLedgerAt: index)
            }
            acknowledgeSteps(specs, ofWorkflow: given[0], requestID: requestID, inLedgerAt: index, at: now)
            return given
        }
        var accepted: [TaskID] = []
        accepted.reserveCapacity(specs.count)
        for (position, spec) in specs.enumerated() {
            let id =
                given?[position]
                ?? ids.nextID(for: ledgers[index].primary.id, microsecondsSinceEpoch: microsecondsSinceEpoch)
            accepted.append(id)
            guard !ledgers[index].primary.state.contains(id) else { continue }
            appendEvent(.accepted(Acceptance(id: id, spec: spec, at: now)), inLedgerAt: index)
        }
        ledgers[index].primary.whenCommitted(.accepted(request: requestID))
        return accepted
    }

    /// Generates IDs for tasks that the given ledger will accept, which may be on another node.
    public mutating func makeTaskIDs(for ledger: LedgerID, count: Int, microsecondsSinceEpoch: UInt64) -> [TaskID] {
        (0..<count).map { _ in ids.nextID(for: ledger, microsecondsSinceEpoch: microsecondsSinceEpoch) }
    }

    // MARK: Starting tasks in local slots

    /// The number of this node's slots that are neither running a task nor reserved.
    public var freeSlots: Int { slots.free }

    /// Updates the number of idle slots as reported by the pool, which also runs tasks of other owners.
    public mutating func setFreeSlots(_ count: Int) { slots.updateFreeCount(idleSlots: count) }

    /// Changes the task types that this node's slots run.
    public mutating func setLocalTaskTypes(_ types: NameSet) { scheduler.ready.serveLocally(types) }

    /// Starts the highest-ranked ready tasks while slots are free.
    ///
    /// A task normally starts immediately; `mustCommitLeaseBeforeStarting` has the exceptions.
    ///
    /// A task that was interrupted twice starts only when nothing else runs on this node, and no other task starts
    /// while it runs.
    public mutating func startReadyTasks(at now: Instant, timestamp: Timestamp, into effects: inout [OwnerEffect]) {
        guard !isPaused, slots.isolatedTask == nil else { return }
        scheduler.expireCredits(at: now)
        var kept: [FilteredReadyQueue.Item] = []
        while slots.free > 0, let taken = scheduler.ready.popNextLocalTask() {
            guard let (index, record) = readyTask(for: taken) else { continue }
            if record.isExpiryDue(at: now) {
                // Popping the item charged its queue and fairness key for one task. Put the item back to undo that
                // charge, because the expired task will not run.
                scheduler.ready.putBack(CollectionOfOne(taken))
                cancelOrExpire(record, as: .expired, inLedgerAt: index, timestamp: timestamp)
                continue
            }
            let isIsolated = record.isSuspectedPoison
            if isIsolated, !slots.areAllFree {
                kept.append(taken)
                break
            }
            let assignment = ledgers[index].makeAssignment(forNextAttemptOf: record)
            let lease = Lease(token: assignment.token, holder: me, at: timestamp, isStarted: true)
            let waitsForCommit = mustCommitLeaseBeforeStarting(record, inLedgerAt: index)
            appendLease(
                lease, of: record, inLedgerAt: index, at: now, afterCommit: waitsForCommit ? .start(assignment) : nil)
            if !waitsForCommit { effects.append(.start(assignment)) }
            slots.occupySlot(isReserved: waitsForCommit)
            if isIsolated {
                slots.isolatedTask = record.id
                break
            }
        }
        scheduler.ready.putBack(kept)
    }

    // MARK: Receiving outcomes

    /// Handles the outcome that an executor reports (rule R6).
    ///
    /// | Outcome | Counts if | Result |
    /// | --- | --- | --- |
    /// | completed | the task is unfinished, for any attempt of this run | `completed`; any other executor is stopped |
    /// | failed | it is the current attempt | `rescheduled`, or `failed` if the error is not retryable or no retries remain |
    /// | failed, in a shared process | it is the current attempt | interrupted, as if the executor had died |
    /// | failed, with logs | the attempt has already failed without logs | `logsAttached` |
    /// | stopped | it is the current attempt | `cancelled` if requested; otherwise ready again, or `failed` if `at_most_once` |
    /// | released | it is the current attempt | `cancelled` if requested; otherwise ready again, without blame |
    /// | suspended | it is the current attempt | `cancelled` if requested; otherwise `suspended` |
    ///
    /// A report is *settled*, so that the executor may drop it, when the resulting entry is committed. A report is also
    /// settled if it can never count: the task already has an outcome (the duplicate is counted), or a later attempt
    /// exists. A report for an unknown task is not settled, because the task may still be adopted from another replica's
    /// tail.
    public mutating func receive(
        _ report: AttemptReport, from executor: NodeID, at now: Instant, timestamp: Timestamp,
        into effects: inout [OwnerEffect]
    ) {
        let attempt = report.attempt
        if executor == me { slots.endIsolation(of: attempt.id) }
        guard let index = ledgerIndex(of: attempt.ledger) else { return }
        recoverTaskIfNotYetScanned(attempt.id, inLedgerAt: index)
        guard let record = ledgers[index].primary.state[attempt.id] else {
            discardReportForEvictedTask(report, from: executor, inLedgerAt: index)
            return
        }
        if case .failed(let failure) = report.outcome, !failure.logs.isEmpty, !storage.allowance.isCritical,
            record.lacksLogs(ofAttempt: attempt.token, on: executor.name)
        {
            appendEvent(.logsAttached(attempt.id, attempt.token, failure.logs), inLedgerAt: index)
            return ledgers[index].primary.whenCommitted(.settle(attempt, executor))
        }
        // Ignore the report of a workflow step while the ledger is being scanned after a failover. The executor will
        // resend it. The step must get a later end time than all steps that finished before it, and only the completed
        // scan knows those steps.
        if ledgers[index].recovery.isScanning, record.spec.workflow != nil { return }
        if record.status.isFinal {
            discardLateReport(report, for: record, from: executor, inLedgerAt: index)
            return
        }
        if let start = record.startedAt, record.lease?.token == attempt.token {
            meters.durations.record(
                .milliseconds(timestamp.milliseconds - start.milliseconds), forTaskType: record.spec.type)
        }
        let type = record.spec.type
        let settle = CommitAction.settle(attempt, executor)
        guard attempt.token.run == record.run else {
            // The report is from before the task was manually retried. That earlier run already has an outcome, so
            // discard the report.
            if attempt.token.run < record.run {
                return discardLateReport(report, for: record, from: executor, inLedgerAt: index)
            }
            ledgers[index].primary.whenCommitted(settle)
            return
        }
        if case .completed(let result) = report.outcome {
            if let lease = record.lease, lease.token != attempt.token {
                effects.append(
                    .stop(AttemptID(ledger: attempt.ledger, id: attempt.id, token: lease.token), at: lease.holder))
            }
            let end = ledgers[index].orderedEndTime(of: record, timestamp: timestamp)
            // A worker gets a verdict in the response to its report instead.
            let needsSettling = record.lease.map { $0.holder != executor || $0.workerLeaseMilliseconds == nil } ?? true
            // Release the local copy of the record first. Otherwise, `appendEvent` would trigger copy-on-write when it
            // changes the stored record.
            _ = consume record
            self.appendEvent(
                .completed(attempt.id, attempt.token, result: result, by: executor.name, at: end), inLedgerAt: index,
                afterCommit: .ended(attempt.id))
            scheduler.recordAttemptResult(ofTaskType: type, hasFailed: false, at: now)
            if needsSettling { ledgers[index].primary.whenCommitted(settle) }
            return
        }
        guard let lease = record.lease, lease.token == attempt.token else {
            // The report is not for the task's current lease. Acknowledge the report only if its attempt is known to be
            // over. Without an acknowledgement the executor keeps resending, which is needed because the attempt may
            // still become the current one.
            let newest =
                record.lease?.token ?? FencingToken(run: record.run, term: attempt.token.term, attempt: record.attempts)
            if newest > attempt.token || record.lease == nil && record.attempts >= attempt.token.attempt {
                // Acknowledge the report only once the current entries are committed. An earlier copy of this report
                // may have ended the attempt, and that entry may still be uncommitted.
                ledgers[index].primary.whenCommitted(settle)
            }
            return
        }
        switch report.outcome {
        case .completed:
            break
        case .failed where report.outcome.isSharedCrash:
            interruptAttempt(of: record, lease: lease, countsAgainstTask: true, inLedgerAt: index, timestamp: timestamp)
        case .failed(let failure):
            failAttempt(
                of: record, lease: lease, failure: failure, by: executor.name, inLedgerAt: index, at: now,
                timestamp: timestamp)
        case .suspended(let suspension):
            suspend(
                record, lease: lease, suspension: suspension, by: executor.name, inLedgerAt: index, at: now,
                timestamp: timestamp)
            scheduler.recordAttemptResult(ofTaskType: type, hasFailed: false, at: now)
        case .released:
            revokeUnstartedLease(
                of: record, lease: lease, isReturned: report.isUnstarted || lease.workerLeaseMilliseconds == nil,
                inLedgerAt: index, timestamp: timestamp)
        case .stopped:
            // A former owner may have stopped this attempt after it had started. Record an interruption, so that an
            // at-most-once task does not start again.
            interruptAttempt(
                of: record, lease: lease, countsAgainstTask: false, inLedgerAt: index, timestamp: timestamp)
        }
        ledgers[index].primary.whenCommitted(settle)
    }

    /// Discards a report that arrives after the task's run already has an outcome, and lets the executor drop the
    /// report. If the report is a second outcome for that run, increments the count of discarded duplicates.
    private mutating func discardLateReport(
        _ report: AttemptReport, for record: TaskRecord, from executor: NodeID, inLedgerAt index: Int
    ) {
        if ledgers[index].recordIfNewDuplicateOutcome(report, finalToken: record.finalToken) {
            meters.counters.duplicatesDiscarded += 1
            self.appendEvent(.duplicateDiscarded(record.id), inLedgerAt: index)
        }
        ledgers[index].primary.whenCommitted(.settle(report.attempt, executor))
    }

    /// Discards a report for a recently evicted task, and lets the executor drop the report. If the task is not known
    /// as evicted, does nothing, so the executor keeps resending.
    private mutating func discardReportForEvictedTask(
        _ report: AttemptReport, from executor: NodeID, inLedgerAt index: Int
    ) {
        guard let final = ledgers[index].primary.state.evictions.finalToken(of: report.attempt.id) else { return }
        if ledgers[index].recordIfNewDuplicateOutcome(report, finalToken: final) {
            meters.counters.duplicatesDiscarded += 1
        }
        ledgers[index].primary.whenCommitted(.settle(report.attempt, executor))
    }

    // MARK: Appending entries

    /// Appends an event to a ledger, and updates the derived state: the ready queue, timers and counters.
    mutating func appendEvent(_ event: LedgerEvent, inLedgerAt index: Int, afterCommit action: CommitAction? = nil) {
        guard let id = event.task else { return ledgers[index].primary.append(event, then: action) }
        recoverTaskIfNotYetScanned(id, inLedgerAt: index)
        let before = ledgers[index].primary.state.tasks.withRecord(id) {
            (
                status: $0.status, due: $0.due, root: $0.spec.workflow?.workflow, waitDeadline: $0.waitDeadline,
                retainedUntil: $0.retainedUntil
            )
        }
        if case .leased = event {
            invariant(before?.status == .pending && !isFenced(id, inLedgerAt: index), "only a ready task is leased")
        }
        if let time = before?.retainedUntil {
            switch event {
            case .evicted, .retried: ledgers[index].retention.expirations.remove(id, expiringAt: time)
            default: break
            }
        }
        if case .evicted = event, let root = before?.root {
            ledgers[index].removeFromWorkflowIndex(id, workflowID: root)
        }
        if case .evicted = event { ledgers[index].removeFromTaskFiles(id) }
        let wasDetached = ledgers[index].primary.state.detached.contains(id)
        let queued =
            before?.status == .pending ? readyQueueItemToRemove(for: id, onEvent: event, inLedgerAt: index) : nil
        ledgers[index].primary.append(event)
        if let queued, ledgers[index].primary.state.status(of: id) != .pending {
            scheduler.ready.remove(queued)
        }
        if let action { ledgers[index].deferUntilVisibleToClients(action) }
        let isDetached = ledgers[index].primary.state.detached.contains(id)
        if wasDetached || isDetached { resultFiles.incrementChangeCount() }
        if wasDetached, !isDetached { ledgers[index].retention.removeFromEvictableFiles(id) }
        if event.mayMakeResultFileObsolete(hadResultFile: wasDetached) {
            resultFiles.addUncommittedChange(for: id)
            ledgers[index].primary.whenCommitted(.resultSettled(id))
        }
        if case .ended(let id) = action { uncommittedOutcomes.insert(id) }
        let unblocked = ledgers[index].primary.state.lastUnblockedTask
        if case .evicted = event { return updateDerivedState(forUnblockedTask: unblocked, inLedgerAt: index) }
        guard let record = ledgers[index].primary.state[id] else { return }
        if let due = before?.due, due != record.due { removeTimer(at: due, for: id, inLedgerAt: index) }
        if let end = before?.waitDeadline, end != record.waitDeadline {
            removeTimer(at: end, for: id, inLedgerAt: index)
        }
        updateDerivedState(for: record, previousStatus: before?.status, inLedgerAt: index)
        updateDerivedState(forUnblockedTask: unblocked, inLedgerAt: index)
        if before?.status == .processing { shortenHistoryIfNeeded(of: record, inLedgerAt: index) }
    }

    private mutating func updateDerivedState(forUnblockedTask id: TaskID?, inLedgerAt index: Int) {
        guard let id, let next = ledgers[index].primary.state[id], !ledgers[index].recovery.awaitsScan(next) else {
            return
        }
        updateDerivedState(for: next, previousStatus: .blocked, inLedgerAt: index)
        trackLane(of: next, inLedgerAt: index)
    }

    /// Updates the ready queue, timers, indexes and counters after a task has changed its status.
    mutating func updateDerivedState(for record: TaskRecord, previousStatus before: TaskStatus?, inLedgerAt index: Int)
    {
        if record.spec.hasExtendedFields {
            if record.spec.kind == .reservation { return trackLane(of: record, inLedgerAt: index) }
            trackKeyClaim(of: record, inLedgerAt: index)
        }
        let after = record.status
        guard before != after else { return }
        if !scheduler.gates.isEmpty, before == .processing || after == .processing {
            scheduler.recordLeaseChangeForTypeLimits(of: record, in: ledgers[index].primary.id)
        }
        if record.spec.workflow != nil, after != .processing || record.spec.group != nil {
            addToWorkflowIndex(record, inLedgerAt: index)
        }
        if before?.isFinal != false { trackResultsToFetch(of: record) }
        if before == .pending { decrementReadyCount(for: record, inLedgerAt: index) }
        if before == .processing {
            if let timer = leases.removeLeaseReturningTimer(of: record.id) {
                removeTimer(at: timer, for: record.id, inLedgerAt: index)
            }
            scheduler.scheduleLeaseCountReport(forQueue: record.spec.queue)
            if let key = trackedKey(of: record.spec) {
                ledgers[index].keyLimiter.removeRunningTask(record.id, under: key)
                rebalance(key, inLedgerAt: index)
            }
        }
        switch after {
        case .pending:
            addToReadyQueue(record, inLedgerAt: index)
        case .scheduled:
            if let due = record.due { ledgers[index].setTimer(at: due, for: record.id) }
        case .blocked:
            trackBlockedTask(record, inLedgerAt: index)
        case .processing:
            break
        case .completed, .failed, .cancelled, .expired:
            meters.counters.ended += 1
            if let expires = record.expires { removeTimer(at: expires, for: record.id, inLedgerAt: index) }
            ledgers[index].addOutcome(of: record)
        }
        // Also set the expiry timer when a lease ends. The expiry time may have passed during the attempt, and without
        // a timer the task would expire only when an executor tries to start it.
        if before?.isFinal != false || before == .processing, !after.isFinal, let expires = record.expires {
            ledgers[index].setTimer(at: expires, for: record.id)
        }
    }

    // MARK: Committing entries

    /// Removes and returns the records that must be written to the journal before their entries can commit. Call this
    /// once per turn of the event loop, before `flushToReplicas`.
    public mutating func takeUnwrittenJournalRecords() -> [JournalRecord] {
        var records = recordsOfLostLedgers
        recordsOfLostLedgers.removeAll()
        for index in ledgers.indices {
            let entries = ledgers[index].primary.takeUnwrittenEntries()
            guard !entries.isEmpty else { continue }
            records.append(
                .entries(ledgers[index].primary.id, .held, entries, committed: ledgers[index].primary.committed))
        }
        return records
    }

    /// The number of entries that `takeUnwrittenJournalRecords` would return for the ledgers that this node owns.
    public var unwrittenEntryCount: Int { ledgers.indices.reduce(0) { $0 + ledgers[$1].primary.unwrittenCount } }

    /// The log length of each ledger that has entries which are not durable yet. Pass the marks to `markDurable` once
    /// the journal has synced all records written so far.
    public var awaitingDurability: [DurabilityMark] {
        ledgers.lazy.filter(\.primary.awaitsDurability).map { owned in
            DurabilityMark(
                ledger: owned.primary.id, term: owned.primary.term, sequence: owned.primary.copy.last.sequence)
        }
    }

    public mutating func markDurable(_ marks: [DurabilityMark]) {
        for mark in marks {
            guard let index = ledgerIndex(of: mark.ledger), ledgers[index].primary.term == mark.term else { continue }
            ledgers[index].primary.markDurable(upTo: mark.sequence)
        }
    }

    /// Sends new entries to the replicas. Call this once at the end of each turn of the event loop.
    ///
    /// - Parameter includingFullCopyChunk: Whether to also send one chunk to a replica that is receiving a full copy.
    public mutating func flushToReplicas(
        isLinked: (NodeName) -> Bool, includingFullCopyChunk: Bool = true, into effects: inout [OwnerEffect]
    ) {
        var replication: [ReplicationEffect] = []
        var parts = includingFullCopyChunk ? 1 : 0
        for index in ledgers.indices {
            ledgers[index].primary.replicateNewEntries(
                isConnected: isLinked, copyChunkBudget: &parts, into: &replication)
        }
        effects.append(contentsOf: replication.map(OwnerEffect.replicate))
    }

    /// Whether a replica is receiving a full copy of a ledger, and another call to `flushToReplicas` would send more
    /// chunks of that copy.
    public var hasMoreToCopy: Bool { ledgers.contains(where: \.primary.hasMoreToCopy) }

    public mutating func handleReplicaReply(
        _ reply: ReplicaReply, of ledger: LedgerID, fromReplica name: NodeName, epoch: UInt32, at now: Instant,
        into effects: inout [OwnerEffect]
    ) {
        guard let index = ledgerIndex(of: ledger) else { return }
        var replication: [ReplicationEffect] = []
        let action = ledgers[index].primary.handleReply(reply, from: name, epoch: epoch, at: now, into: &replication)
        effects.append(contentsOf: replication.map(OwnerEffect.replicate))
        switch action {
        case .none: break
        case .adopt(let tail): adoptDivergedEntries(tail, into: ledger, at: now, effects: &effects)
        case .sealed: stepDown(asPrimaryOf: ledger, into: &effects)
        }
    }

    public mutating func handleReplicationRequestFailure(
        of ledger: LedgerID, toReplica name: NodeName, epoch: UInt32, at now: Instant
    ) {
        guard let index = ledgerIndex(of: ledger) else { return }
        ledgers[index].primary.handleRequestFailure(to: name, epoch: epoch, at: now)
    }

    public mutating func handleLinkDown(toReplica name: NodeName, at now: Instant) {
        for index in ledgers.indices { ledgers[index].primary.handleLinkDown(name, at: now) }
    }

    /// Performs the actions that were waiting for entries that are now committed. Call this and `flushToReplicas` after
    /// handling any event.
    public mutating func applyCommittedActions(into effects: inout [OwnerEffect]) {
        for index in ledgers.indices {
            for action in ledgers[index].primary.takeCommitted() {
                switch action {
                case .accepted(let request): effects.append(.accepted(request: request))
                case .start(let assignment):
                    slots.endReservation()
                    effects.append(.start(assignment))
                case .grant(let assignments, let thief): effects.append(.grant(assignments, to: thief))
                case .shipKeys(let view): ledgers[index].sendCommittedKeys(viewNumber: view, into: &effects)
                case .resultSettled(let id): resultFiles.removeUncommittedChange(for: id)
                case .inherited: ledgers[index].recovery.markInheritedEntriesCommitted()
                case .cancelWorkflow(let id): effects.append(.cancelWorkflow(id))
                case .markDirty(let root): dirtyWorkflows.insert(root)
                case .claimKey(let id, let run): queueClaim(of: id, run: run, inLedgerAt: index)
                case .settle(let attempt, let executor): effects.append(.settled([attempt], for: executor))
                case .ended(let id):
                    uncommittedOutcomes.remove(id)
                    // Skip the task if it is no longer finished: a client may have retried it while its outcome was
                    // being committed.
                    guard let record = ledgers[index].primary.state[id], record.status.isFinal else { continue }
                    effects.append(.ended(record))
                    parents.pollImmediatelyIfAwaited(id)
                    if record.spec.workflow != nil { recordWorkflowTaskOutcome(record, inLedgerAt: index) }
                    queueWebhookIfNeeded(for: record)
                    if record.spec.hasExtendedFields {
                        ledgers[index].updateUniqueKeyBindings(afterOutcomeOf: record, limits: settings.retention)
                        releaseClaimedKey(of: record, inLedgerAt: index)
                    }
                    if !settings.hasRegistry { markOutcomeStoredInRegistry(of: id, token: record.resultToken) }
                }
            }
        }
        invariant(readyCount <= scheduler.ready.count, "every task that is counted as ready is in the ready queue")
    }

    /// Whether `takeUnwrittenJournalRecords`, `flushToReplicas` or `applyCommittedActions` may have work to do.
    public var hasPendingWork: Bool {
        !recordsOfLostLedgers.isEmpty || ledgers.indices.contains { ledgers[$0].primary.hasPendingWork }
    }

    // MARK: Ready queue

    /// Adds a pending task to the ready queue, unless its key is at a limit. Does nothing if the task's lease was
    /// revoked and the former holder may still start it.
    mutating func addToReadyQueue(_ record: TaskRecord, inLedgerAt index: Int) {
        guard leases.revoked[record.id] == nil else { return }
        let item = readyQueueItem(for: record, in: ledgers[index].primary.id)
        if let key = limitedKey(of: record.spec) {
            ledgers[index].keyLimiter.hold(
                record.id, type: item.type, rank: scheduler.ready.sortKey(of: item), enqueuedAt: item.enqueuedAt,
                under: key)
            return rebalance(key, inLedgerAt: index)
        }
        scheduler.ready.insert(item)
        adjustReadyCount(by: 1, ofQueue: record.spec.queue, inLedgerAt: index)
    }

    /// Updates the ready counts for a task that is no longer pending.
    mutating func decrementReadyCount(for record: TaskRecord, inLedgerAt index: Int) {
        guard leases.revoked[record.id] == nil else { return }
        guard let key = trackedKey(of: record.spec) else {
            return adjustReadyCount(by: -1, ofQueue: record.spec.queue, inLedgerAt: index)
        }
        let wasHeld = ledgers[index].keyLimiter.removePendingTask(record.id, type: record.spec.type, under: key)
        if !wasHeld { adjustReadyCount(by: -1, ofQueue: key.queue, inLedgerAt: index) }
        // For a leased task, `chargeLimits` rebalances the key once the lease is counted.
        if record.status != .processing { rebalance(key, inLedgerAt: index) }
    }

    mutating func adjustReadyCount(by change: Int, ofQueue queue: String, inLedgerAt index: Int) {
        ledgers[index].adjustReadyCount(by: change, ofQueue: queue)
        if ledgers[index].fencedUntil == nil { scheduler.adjustReadyCount(by: change, ofQueue: queue) }
    }

    func readyQueueItem(for record: TaskRecord, in ledger: LedgerID) -> ReadyQueue.Item {
        ReadyQueue.Item(
            id: record.id, ledger: ledger, priority: record.spec.priority, enqueuedAt: record.enqueuedAt,
            ticket: readyQueueTicket(of: record), queue: record.spec.queue, fairnessKey: record.spec.fairnessKey ?? "",
            type: record.spec.type)
    }

    /// Returns the ticket that identifies the task's current item in the ready queue. The ticket changes each time the
    /// task is enqueued, so an item with a different ticket is stale.
    private func readyQueueTicket(of record: TaskRecord) -> ReadyQueue.Ticket {
        ReadyQueue.Ticket(run: record.run, attempts: record.attempts, changes: record.changes)
    }

    /// Returns the ready queue item to remove when `event` takes a task out of the `pending` status. Returns nil if the
    /// task has no item in the ready queue. That is the case if `event` leases the task, or if the task is still held
    /// back after a revoked lease.
    private func readyQueueItemToRemove(for id: TaskID, onEvent event: LedgerEvent, inLedgerAt index: Int) -> ReadyQueue
        .Item?
    {
        if case .leased = event { return nil }
        guard leases.revoked[id] == nil, let record = ledgers[index].primary.state[id] else { return nil }
        return readyQueueItem(for: record, in: ledgers[index].primary.id)
    }

    /// Returns the ledger index and record of a ready queue item's task. Returns nil if the item is stale, because the
    /// task is no longer ready or has been enqueued again.
    func readyTask(for item: ReadyQueue.Item) -> (index: Int, record: TaskRecord)? {
        guard let index = ledgerIndex(of: item.ledger), let record = ledgers[index].primary.state[item.id],
            record.status == .pending, readyQueueTicket(of: record) == item.ticket,
            !isFenced(item.id, inLedgerAt: index)
        else { return nil }
        return (index, record)
    }

    // MARK: Timers

    /// The time at which `fireDueTimers` must next be called, or nil if nothing is scheduled. This is the earliest time
    /// at which a task timer fires, a post-failover wait or a circuit breaker's cooldown ends, or a rate-limited
    /// key gains a token.
    public var nextTimerDeadline: Instant? {
        let nextTimer = ledgers.lazy.compactMap(\.timers.first?.at).min()
        return [nextTimer, nextFencingDelayEnd, scheduler.gates.nextCooldownEnd, nextKeyRefill].compactMap { $0 }.min()
    }

    /// Handles the timers that are due. A task becomes ready when its delay has passed, or when the holder of its
    /// revoked lease can no longer start it. A task that did not start in time expires.
    ///
    /// Handles at most `tasksPerSlice` timers. If more are due, `nextTimerDeadline` stays in the past.
    public mutating func fireDueTimers(at now: Instant, timestamp: Timestamp) {
        endElapsedFencingDelays(at: now)
        scheduler.endExpiredBreakerCooldowns(at: now)
        refillKeyBuckets(at: now)
        var remaining = settings.tasksPerSlice
        for index in ledgers.indices {
            while remaining > 0, let timer = ledgers[index].popDueTimer(at: now) {
                remaining -= 1
                guard let record = ledgers[index].primary.state[timer.id] else {
                    leases.revoked[timer.id] = nil
                    continue
                }
                applyDueDeadlines(of: record, inLedgerAt: index, at: now, timestamp: timestamp)
            }
        }
    }

    private mutating func applyDueDeadlines(
        of record: TaskRecord, inLedgerAt index: Int, at now: Instant, timestamp: Timestamp
    ) {
        if record.status == .processing {
            return enforceWorkerLeaseDeadlines(of: record, inLedgerAt: index, at: now, timestamp: timestamp)
        }
        let hasFenceEnded = leases.revoked[record.id].map { $0 <= now } ?? false
        let isExpired = record.expires.map { $0 <= now && !record.isMergingPayload } ?? false
        if isExpired, record.status == .pending || record.status == .scheduled || record.status == .blocked {
            cancelOrExpire(record, as: .expired, inLedgerAt: index, timestamp: timestamp)
        }
        // Remove the task from `leases.revoked` only after the expiry above. A task in `leases.revoked` is not counted
        // as ready, and the expiry code checks that table to avoid decrementing the ready count for it.
        if hasFenceEnded { leases.revoked[record.id] = nil }
        guard ledgers[index].primary.state.status(of: record.id) == record.status else { return }
        if record.status == .scheduled, record.due.map({ $0 <= now }) ?? true {
            ledgers[index].primary.copy.markDue(record.id)
            if let due = ledgers[index].primary.state[record.id] { addToReadyQueue(due, inLedgerAt: index) }
        } else if hasFenceEnded, record.status == .pending {
            addToReadyQueue(record, inLedgerAt: index)
        } else if record.status == .blocked {
            handleBlockedTaskTimer(record, inLedgerAt: index, at: now, timestamp: timestamp)
        }
    }

    /// Removes the task's timer for `time`. Deadlines of one task at the same time share a timer, so the timer is kept
    /// if another deadline still needs it.
    mutating func removeTimer(at time: Instant, for id: TaskID, inLedgerAt index: Int) {
        guard !leases.needsTimer(at: time, for: id) else { return }
        if let record = ledgers[index].primary.state[id], !record.status.isFinal,
            record.expires == time || record.due == time || record.waitDeadline == time
        {
            return
        }
        ledgers[index].removeTimer(at: time, for: id)
    }
}
