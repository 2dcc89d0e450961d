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
/// | leased to a local slot | none, or the start in the cases that `startReadyTasks` lists |
/// | an outcome | settling the executor's report, `?wait` responses, the write to the registry |
///
/// One ready queue serves all ledgers of a node, so priorities apply across ledgers.
///
/// The type is noncopyable, because the compiler would otherwise copy it for some reads and retain each of its parts.
///
/// | Part | State |
/// | --- | --- |
/// | `ledgers` | one `OwnedLedger` per ledger: its log and task records, and the indexes derived from them |
/// | `scheduler` | the ready queue, the ready counts, and the queue and type limits that hold tasks back |
/// | `slots`, `leases` | the local execution slots, and the lease state that is not in a ledger |
/// | `parents`, `signals` | the tasks and signals that blocked tasks wait for |
/// | `resultFiles` | the quota and the uncommitted changes of results that are stored as files |
/// | `meters` | counters and queue statistics |
/// | `inspector` | no state of its own: searches and statistics over all ledgers |
///
/// A task passes through `submit`, then `startReadyTasks`, `grantTasks` or `leaseTasks`, and then `receive` for its
/// outcome. Each of these calls `appendEvent`, which appends the entry and updates the parts. `TaskOwner+Commit.swift`
/// performs the effects once the entry is committed.
///
/// Every feature (submission, execution, workflows, failover, retention and so on) decides by calling
/// `appendEvent`, which updates the ledger, the scheduler, the leases and the timers together. A feature in a type of
/// its own would need the whole owner as an `inout` argument, so each is an extension in its own file instead. State
/// and logic that need only one part belong to that part's type.
public struct TaskOwner: ~Copyable, Sendable {
    /// An unused property that only shortens compile time. Its existential type makes the compiler pass `self` by
    /// address instead of in registers, which speeds up the move-only checker and saves 9 s per build.
    private let addressOnlyMarker: (any Sendable)? = nil

    public struct Settings: Sendable {
        public var slots: Int
        /// The number of unfinished tasks at which submissions are rejected.
        public var maxQueued: Int
        /// The approximate bytes of unfinished tasks at which submissions are rejected.
        public var maxQueuedBytes: Int
        /// Whether outcomes are written to a Redis registry, which lets the ledger evict them early.
        public var hasRegistry: Bool
        /// The approximate bytes of one ledger's idempotency keys at which tasks with new keys are rejected.
        public var maxKeyBytes: Int
        public var retention = Retention()
        /// The maximum number of tasks that a long-running operation processes at a time, so that the event loop stays
        /// responsive.
        public var tasksPerSlice = Limits.tasksPerSlice
        /// The task types that this node can run. Nil means all.
        public var taskTypes: Set<String>?  // Bound: one entry per handler.
        /// The queues whose tasks this node runs. Empty means all.
        public var queues: [String] = []

        public init(slots: Int, maxQueued: Int = 1_000_000, maxQueuedBytes: Int = 1 << 30, hasRegistry: Bool = true) {
            self.slots = slots
            self.maxQueued = maxQueued
            self.maxQueuedBytes = maxQueuedBytes
            maxKeyBytes = Limits.maxIdempotencyKeyBytes(forQueuedBytes: maxQueuedBytes)
            self.hasRegistry = hasRegistry
        }
    }

    public struct Counters: Sendable, Hashable {
        public var accepted: UInt64 = 0
        public var completed: UInt64 = 0
        public var failed: UInt64 = 0
        public var duplicatesDiscarded: UInt64 = 0
        public var granted: UInt64 = 0
        public var deadLettersEvicted: UInt64 = 0
        /// The number of tasks that have finished with any status.
        public var ended: UInt64 = 0
        /// The number of outcomes that were evicted before their `result_ttl` expired and without being stored in the
        /// Redis registry.
        public var outcomesEvictedEarly: UInt64 = 0
    }

    /// A summary of a failover in which this node became a ledger's primary.
    public struct FailoverRecord: Sendable, Hashable {
        public var ledger: LedgerID
        public var term: Term
        /// The number of unfinished tasks in the ledger.
        public var recovered: Int
        /// The number of attempts that had started on nodes that are gone.
        public var interruptedAttempts = 0
    }

    public internal(set) var me: NodeID
    let settings: Settings
    /// The ledgers for which this node is the primary, sorted by ID.
    var ledgers: [OwnedLedger] = []
    var scheduler: ReadyScheduler
    var meters = OwnerMeters()
    var parents = ParentTracker()
    /// The finished parents whose results this node's tasks still have to fetch.
    var resultsToFetch = ParentTracker()
    var signals = SignalTracker()
    /// Whether the cluster's feature level guarantees that all members can read `Amendment` entries, which a workflow
    /// retry writes, for example.
    public var mayWriteAmendments = true
    /// The workflows whose tasks have changed, so that the owner must decide their next actions again.
    var dirtyWorkflows: Set<TaskID> = []  // Bound: one entry per workflow.
    /// Finished tasks whose webhook delivery is not created yet. See `TaskOwner+Webhooks.swift`.
    var pendingCallbacks: Set<TaskID> = []  // Bound: one entry per finished task with a callback.
    var slots: SlotCounter
    /// Whether the node has stopped starting and granting tasks, because it is draining or has lost its permit to start
    /// tasks.
    public var isPaused = false
    var leases = LeaseTracker()
    var generator: SeededGenerator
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

    /// The number of tasks that are ready to start on some executor, excluding tasks in queues that are paused or
    /// throttled.
    public var readyCount: Int { scheduler.readyCount }

    /// The approximate number of ready tasks that could start on this node.
    public var ownReadyCount: Int {
        guard !settings.queues.isEmpty else { return max(0, readyCount - scheduler.ready.nonLocalCount) }
        return scheduler.ready.head == nil
            ? 0 : min(readyCount, settings.queues.reduce(0) { $0 + (scheduler.readyCountByQueue[$1] ?? 0) })
    }

    /// Returns a number from the seeded generator, so that simulations are reproducible.
    public mutating func nextRandomNumber() -> UInt64 { generator.next() }

    func ledgerIndex(of ledger: LedgerID) -> Int? { ledgers.firstIndex { $0.primary.id == ledger } }

    /// Returns the index of the ledger that contains the task.
    func ledgerIndex(of id: TaskID) -> Int? { ledgers.findTask(id) { _ in () }?.index }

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
        if case .evicted = event { return }
        guard let record = ledgers[index].primary.state[id] else { return }
        if let due = before?.due, due != record.due { removeTimer(at: due, for: id, inLedgerAt: index) }
        if let end = before?.waitDeadline, end != record.waitDeadline {
            removeTimer(at: end, for: id, inLedgerAt: index)
        }
        let unblocked = ledgers[index].primary.state.lastUnblockedTask
        updateDerivedState(for: record, previousStatus: before?.status, inLedgerAt: index)
        if let unblocked, let next = ledgers[index].primary.state[unblocked], !ledgers[index].recovery.awaitsScan(next)
        {
            updateDerivedState(for: next, previousStatus: .blocked, inLedgerAt: index)
        }
        if before?.status == .processing { shortenHistoryIfNeeded(of: record, inLedgerAt: index) }
    }

    /// Appends a ledger entry that changes a waiting task's payload or timing, and updates the task's timers.
    mutating func amendTask(_ id: TaskID, _ change: Amendment, inLedgerAt index: Int) {
        let before = ledgers[index].primary.state[id]?.expires
        appendEvent(.amended(id, change), inLedgerAt: index)
        guard let record = ledgers[index].primary.state[id], !record.status.isFinal else { return }
        if let before, before != record.expires { removeTimer(at: before, for: id, inLedgerAt: index) }
        if let expires = record.expires { ledgers[index].setTimer(at: expires, for: id) }
        if record.status == .scheduled, let due = record.due { ledgers[index].setTimer(at: due, for: id) }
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

    /// Updates the ready queue, timers, indexes and counters after a task has changed its status.
    mutating func updateDerivedState(for record: TaskRecord, previousStatus before: TaskStatus?, inLedgerAt index: Int)
    {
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
            if let key = limitedKey(of: record.spec) {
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
            meters.recordOutcome(of: record)
            if let expires = record.expires { removeTimer(at: expires, for: record.id, inLedgerAt: index) }
            ledgers[index].addOutcome(of: record)
        }
        // Also set the expiry timer when a lease ends. The expiry time may have passed during the attempt, and without
        // a timer the task would expire only when an executor tries to start it.
        if before?.isFinal != false || before == .processing, !after.isFinal, let expires = record.expires {
            ledgers[index].setTimer(at: expires, for: record.id)
        }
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

    /// Returns the ledger index and record of a ready queue item's task. Returns nil if the item is stale, because the
    /// task is no longer ready or has been enqueued again.
    func readyTask(for item: ReadyQueue.Item) -> (index: Int, record: TaskRecord)? {
        guard let index = ledgerIndex(of: item.ledger), let record = ledgers[index].primary.state[item.id],
            record.status == .pending, readyQueueTicket(of: record) == item.ticket,
            !isFenced(item.id, inLedgerAt: index)
        else { return nil }
        return (index, record)
    }
}
