public import ApusPrimitives
import DequeModule

/// A task that an executor may run under a fencing token.
public struct Assignment: Hashable, Sendable {
    public var ledger: LedgerID
    public var id: TaskID
    public var token: FencingToken
    public var spec: TaskSpec
    /// Whether the task must run alone on its node, because it may have crashed other nodes.
    public var isIsolated: Bool
    /// The outcomes of the task's dependencies, in the order in which `spec` lists them.
    public var parents: [ParentOutcome?]
    /// The JSON checkpoint from an earlier attempt, or empty if there is none.
    public var checkpoint: [UInt8]
    /// Whether the process of an earlier attempt died. If the handler supports it, the task then runs in a subprocess.
    public var isSuspect: Bool
    /// The tasks and signals that earlier attempts of this run have waited for.
    public var awaited: [Awaited] = []
    /// Whether a failure of this attempt is final. Also false if the owner runs a release that does not send this flag.
    public var isLastAttempt = false

    public init(
        ledger: LedgerID, id: TaskID, token: FencingToken, spec: TaskSpec, isIsolated: Bool,
        parents: [ParentOutcome?] = [],
        checkpoint: [UInt8] = [], isSuspect: Bool = false
    ) {
        self.isSuspect = isSuspect
        self.ledger = ledger
        self.id = id
        self.token = token
        self.spec = spec
        self.isIsolated = isIsolated
        self.parents = parents
        self.checkpoint = checkpoint
    }

    public var attempt: AttemptID { AttemptID(ledger: ledger, id: id, token: token) }
}

/// Identifies one attempt of one task.
public struct AttemptID: Hashable, Sendable {
    public var ledger: LedgerID
    public var id: TaskID
    public var token: FencingToken

    public init(ledger: LedgerID, id: TaskID, token: FencingToken) {
        self.ledger = ledger
        self.id = id
        self.token = token
    }
}

/// An action that `TaskOwner` requires its driver to perform.
public enum OwnerEffect: Sendable {
    case replicate(ReplicationEffect)
    /// All entries of this request are committed.
    case accepted(request: UInt64)
    /// The request was not confirmed, usually because this node lost the ledger before the commit. The request may
    /// still take effect.
    case unconfirmed(request: UInt64)
    /// Run the task in the local slot that was reserved for it.
    case start(Assignment)
    /// Send these assignments to a thief. If the thief does not respond, call `handleGrantFailure`.
    case grant([Assignment], to: NodeID)
    /// Request that the executor stop the attempt.
    case stop(AttemptID, at: NodeID)
    /// Notify the executor that it may drop the reports of these attempts.
    case settled([AttemptID], for: NodeID)
    /// A task's outcome is committed. Notify waiting clients and write the outcome to the registry.
    indirect case ended(TaskRecord)
    /// This node is no longer the ledger's primary. The copy's tail may have entries that no other node has.
    case deposed(LedgerCopy)
    /// Send idempotency keys to the ledger that will own their shards, then call `handleShipmentResult`.
    case ship(KeyShipment)
    /// All keys of these shards are bound in their new ledgers, so a view may move the shards.
    case shardsShipped(LedgerID, Term, [ShardMove], view: UInt64)
    /// The ledger's founder is gone and the ledger is empty, so a view may delete it.
    case drained(LedgerID, Term, view: UInt64)
}

/// The length of a ledger's log when its entries were passed to the journal.
public struct DurabilityMark: Hashable, Sendable {
    public var ledger: LedgerID
    public var term: Term
    public var sequence: UInt64

    public init(ledger: LedgerID, term: Term, sequence: UInt64) {
        self.ledger = ledger
        self.term = term
        self.sequence = sequence
    }
}

/// The owner's state machine, which makes every decision about the tasks in the ledgers for which this node is the
/// primary (rules R2, R5 and R6).
///
/// The owner accepts submissions, starts ready tasks in free local slots, and grants tasks to thieves and workers. It
/// handles outcomes, retries, interruptions, cancellation and expiry. Each decision is an entry in the task's ledger,
/// and its external effects wait for the commit (rule R5):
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
/// The extensions in this directory and its subdirectories each implement one feature.
public struct TaskOwner: ~Copyable, Sendable {
    /// Never read. An existential makes the compiler pass `self` by address, and its move-only checker then takes a fraction of the
    /// time that it needs for a large value in registers: this saves 9 s of every build.
    private let addressOnlyMarker: (any Sendable)? = nil

    /// An action that waits until an entry is committed.
    enum Action: Sendable {
        case accepted(request: UInt64)
        case start(Assignment)
        case grant([Assignment], NodeID)
        case settle(AttemptID, NodeID)
        case ended(TaskID)
        /// All entries from before the shards were frozen are committed.
        case shardsFrozen(view: UInt64)
        /// An entry that changes which nodes must store the task's result is committed.
        case resultSettled(TaskID)
        /// All entries that this node inherited as the new primary are committed.
        case inherited
        /// Evaluate the workflow again, because it has more work than fits in one step.
        case markDirty(TaskID)
    }

    /// The state of one ledger for which this node is the primary.
    struct OwnedLedger: Sendable {
        var primary: LedgerPrimary<Action>
        /// Whether the ledger was created for this node and receives its new tasks. Other ledgers only drain.
        var isHome: Bool
        var retainsOutcomes = false
        /// The newest task that existed when this node became the primary.
        var inheritedUpTo: TaskID?
        /// The scan of the inherited tasks, or nil once the scan is complete.
        var recoveryScan: RecoveryScan?
        /// Tails offered by replicas, which are adopted after the recovery scan.
        var postponedTails: [[LedgerEntry]] = []
        /// Whether all entries that this node inherited as the new primary are committed.
        var areInheritedEntriesCommitted = false
        /// The end of the fencing delay, during which none of the ledger's tasks start (rule R3). Nil if the ledger is
        /// not fenced.
        var fencedUntil: Instant?
        /// The timers of the ledger's tasks. See `TaskOwner+Timers.swift`.
        var timers = SortedChunks<TaskTimer>()  // Bound: one entry per unfinished task.
        /// The number of the ledger's tasks in the ready queue, even while the ledger is fenced.
        var readyCountByQueue: [String: Int] = [:]  // Bound: one entry per queue with unfinished tasks.
        /// Actions that wait for the end of the fencing delay.
        var withheldActions: [Action] = []
        /// Finished tasks that may be evicted, oldest first, excluding dead letters. See `TaskOwner+Retention.swift`.
        var evictable: Deque<TaskID> = []
        /// The evictable tasks whose results are stored as files.
        var evictableFiles = SortedChunks<TaskID>()  // Bound: one entry per task of the ledger.
        /// Finished tasks that a workflow still needs, by workflow.
        var retainedSteps: [TaskID: SortedChunks<TaskID>] = [:]  // Bound: one entry per task of the ledger.
        /// Steps that their workflows no longer need, and that become evictable in batches.
        var releasedSteps: [SortedChunks<TaskID>] = []  // Bound: one entry per task of the ledger.
        /// Failed workflows whose steps are retained for a retry. See `TaskOwner+WorkflowRetry.swift`.
        var retryableWorkflows = RetryableWorkflows()
        /// The finished tasks, ordered by the expiry of their `resultTTL`.
        var expirations = Expirations()
        /// All dead letters, oldest first. See `TaskOwner+DeadLetters.swift`.
        var deadLetters = SortedChunks<DeadLetter>()  // Bound: one entry per task of the ledger.
        /// The dead letters that may be evicted.
        var evictableDeadLetters = SortedChunks<DeadLetter>()  // Bound: one entry per task of the ledger.
        /// The dead letters whose outcome is not in the registry yet.
        var unwrittenDeadLetters: Set<TaskID> = []  // Bound: one entry per task of the ledger.
        /// Finished tasks whose outcome is not in the registry yet, excluding dead letters.
        var unwritten = SortedChunks<TaskID>()  // Bound: one entry per task of the ledger.
        /// The last task in `unwritten` that an eviction pass had to keep. The next pass continues after this task.
        var unwrittenCursor: TaskID?
        /// Attempts whose duplicate outcome was already counted.
        var countedDuplicates: Set<AttemptID> = []  // Bound: `Limits.rememberedEvictions`.
        /// The index of each workflow's tasks. See `TaskOwner+Workflows.swift`.
        var workflows: [TaskID: WorkflowIndex] = [:]  // Bound: one entry per task of the ledger.
        /// The workflows whose outcome is stored in the registry.
        var storedWorkflows: Set<TaskID> = []  // Bound: one entry per task of the ledger.
        /// The key shards for which this ledger is the home. `moves` lists the shards that will move (see
        /// `ShardHandover`).
        var shards: Set<KeyShard> = []  // Bound: `Limits.keyShards`.
        var moves: [ShardMove] = []
        var handover: ShardHandover?
        /// The view in which the ledger was reported as drained. The next view may delete the ledger, so it accepts
        /// nothing more in this view.
        var drainedInView: UInt64?

        var mayBeDeleted: Bool { drainedInView == primary.viewNumber }
        /// The number of outcomes that are not in the registry yet.
        var unwrittenCount: Int { unwritten.count + unwrittenDeadLetters.count }
    }

    public struct Settings: Sendable {
        public var slots: Int
        /// The number of unfinished tasks at which submissions are rejected.
        public var maxQueued: Int
        /// The approximate bytes of unfinished tasks at which submissions are rejected.
        public var maxQueuedBytes: Int
        /// Whether outcomes are written to a registry, which lets the ledger evict them early.
        public var hasRegistry: Bool
        /// The approximate bytes of one ledger's idempotency keys at which tasks with new keys are rejected.
        public var maxKeyBytes: Int
        public var retention = Retention()
        /// The maximum number of tasks that one step processes, so that the event loop stays responsive.
        public var tasksPerStep = Limits.tasksPerStep
        /// The task types that this node can run. Nil means all.
        public var taskTypes: Set<String>?  // Bound: one entry per handler.
        /// The queues whose tasks this node runs. Empty means all.
        public var queues: [String] = []

        public init(slots: Int, maxQueued: Int = 1_000_000, maxQueuedBytes: Int = 1 << 30, hasRegistry: Bool = true) {
            self.slots = slots
            self.maxQueued = maxQueued
            self.maxQueuedBytes = maxQueuedBytes
            maxKeyBytes = Limits.boundKeyBytes(besideQueued: maxQueuedBytes)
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
        /// The number of outcomes evicted before their `result_ttl` and not stored in the registry.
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
    var ready: FilteredReadyQueue
    /// The number of tasks that could start on any executor, excluding tasks of blocked queues.
    public internal(set) var readyCount = 0
    /// The approximate number of ready tasks that could start on this node.
    public var ownReadyCount: Int {
        guard !settings.queues.isEmpty else { return max(0, readyCount - ready.nonLocalCount) }
        return ready.head == nil ? 0 : min(readyCount, settings.queues.reduce(0) { $0 + (readyCountByQueue[$1] ?? 0) })
    }
    /// The number of ready tasks in each queue, including blocked queues.
    var readyCountByQueue: [String: Int] = [:]  // Bound: one entry per queue with unfinished tasks.
    var limits = QueueLimits()
    var meters = OwnerMeters()
    var parents = ParentTracker()
    var signals = SignalTracker()
    /// Whether every member can read the entries that a workflow retry writes.
    public var mayRetryWorkflows = true
    /// Workflows that have changed and must be evaluated again.
    var dirtyWorkflows: Set<TaskID> = []  // Bound: one entry per workflow.
    /// Finished tasks whose webhook delivery is not created yet. See `TaskOwner+Webhooks.swift`.
    var pendingCallbacks: Set<TaskID> = []  // Bound: one entry per finished task with a callback.
    var slots: SlotCounter
    /// Whether the node starts and grants no tasks, because it is draining or has no permit.
    public var isPaused = false
    var gates = TypeGates()
    var leases = LeaseTracker()
    var generator: SeededGenerator
    var ids: TaskIDGenerator
    /// The capacity that is reserved for tasks that are not submitted yet.
    var reservedCapacity = (count: 0, cost: 0)
    /// Tasks whose outcome is not visible to clients yet.
    var uncommittedOutcomes: Set<TaskID> = []  // Bound: one entry per uncommitted ledger entry.
    /// For each task, the number of uncommitted entries that change which nodes must store its detached result. See
    /// `TaskResult`.
    var unsettledResults: [TaskID: Int] = [:]  // Bound: one entry per uncommitted ledger entry.
    /// This node's share of the storage for result files. See `TaskOwner+Retention.swift`.
    public var fileQuota = FileQuota()
    /// A counter that increases whenever the detached results of this node's tasks, or their holders, may have changed.
    public internal(set) var detachedChanges = 0
    /// Unwritten journal records of ledgers for which this node is no longer the primary.
    var recordsOfLostLedgers: [JournalRecord] = []

    public init(me: NodeID, settings: Settings, seed: UInt64) {
        self.me = me
        self.settings = settings
        slots = SlotCounter(count: settings.slots)
        ready = FilteredReadyQueue(serving: settings.taskTypes, in: settings.queues)
        generator = SeededGenerator(seed: seed)
        ids = TaskIDGenerator(seed: generator.next())
    }

    /// Returns a number from the seeded generator, so that simulations are reproducible.
    public mutating func nextRandomNumber() -> UInt64 { generator.next() }

    func index(of ledger: LedgerID) -> Int? { ledgers.firstIndex { $0.primary.id == ledger } }

    /// Returns the index of the ledger that contains the task.
    func index(of id: TaskID) -> Int? { find(id) { _ in () }?.index }

    /// Finds a task with a single lookup, and returns its ledger's index and the value that `read` extracts from its
    /// record.
    @inline(__always)
    func find<Value>(_ id: TaskID, _ read: (TaskRecord) -> Value) -> (index: Int, value: Value)? {
        let tag = id.ledgerTag
        let guess = ledgers.firstIndex { TaskID.tag(of: $0.primary.id) == tag }
        if let guess, let value = ledgers[guess].primary.state.tasks.withRecord(id, read) { return (guess, value) }
        for index in ledgers.indices where index != guess {
            if let value = ledgers[index].primary.state.tasks.withRecord(id, read) { return (index, value) }
        }
        return nil
    }

    /// Appends an event to a ledger, and updates the derived state: the ready queue, timers and counters.
    mutating func record(_ event: LedgerEvent, in index: Int, then action: Action? = nil) {
        guard let id = event.task else { return ledgers[index].primary.append(event, then: action) }
        ensureRecovered(id, in: index)
        let before = ledgers[index].primary.state.tasks.withRecord(id) {
            (
                status: $0.status, due: $0.due, root: $0.spec.workflow?.workflow, waitDeadline: $0.waitDeadline,
                retainedUntil: $0.retainedUntil
            )
        }
        if let time = before?.retainedUntil {
            switch event {
            case .evicted, .retried: ledgers[index].expirations.remove(id, at: time)
            default: break
            }
        }
        if case .evicted = event, let root = before?.root { removeFromWorkflowIndex(id, root: root, in: index) }
        let wasDetached = ledgers[index].primary.state.detached.contains(id)
        let queued = before?.status == .pending ? queuedItem(id, event, in: index) : nil
        ledgers[index].primary.append(event)
        if let queued, ledgers[index].primary.state.status(of: id) != .pending {
            ready.remove(queued)
        }
        if let action { deferUntilVisible(action, in: index) }
        let isDetached = ledgers[index].primary.state.detached.contains(id)
        if wasDetached || isDetached { detachedChanges += 1 }
        if wasDetached, !isDetached { ledgers[index].evictableFiles.remove(id) }
        if releasesResultHolders(event, wasDetached: wasDetached) { markResultUnsettled(id, in: index) }
        if case .ended(let id) = action { uncommittedOutcomes.insert(id) }
        if case .evicted = event { return }
        guard let record = ledgers[index].primary.state[id] else { return }
        if let due = before?.due, due != record.due { removeTimer(at: due, for: id, in: index) }
        if let end = before?.waitDeadline, end != record.waitDeadline { removeTimer(at: end, for: id, in: index) }
        let unblocked = ledgers[index].primary.state.lastUnblockedTask
        updateDerivedState(for: record, previousStatus: before?.status, in: index)
        if let unblocked, let next = ledgers[index].primary.state[unblocked], !awaitsRecoveryScan(next, in: index) {
            updateDerivedState(for: next, previousStatus: .blocked, in: index)
        }
    }

    /// Returns the ready queue item of a pending task. Returns nil if the task is fenced, or is being leased and so was
    /// already removed.
    private func queuedItem(_ id: TaskID, _ event: LedgerEvent, in index: Int) -> ReadyQueue.Item? {
        if case .leased = event { return nil }
        guard leases.revoked[id] == nil, let record = ledgers[index].primary.state[id] else { return nil }
        return readyItem(for: record, in: ledgers[index].primary.id)
    }

    mutating func updateDerivedState(for record: TaskRecord, previousStatus before: TaskStatus?, in index: Int) {
        let after = record.status
        guard before != after else { return }
        if !gates.isEmpty, before == .processing || after == .processing {
            gates.updateRunning(record, in: ledgers[index].primary.id, ready: &ready)
        }
        if record.spec.workflow != nil, after != .processing || record.spec.group != nil {
            indexWorkflowTask(record, in: index)
        }
        if before == .pending { decrementReadyCount(for: record, in: index) }
        if before == .processing {
            if let alarm = leases.removeLease(record.id) { removeTimer(at: alarm, for: record.id, in: index) }
            limits.handleLeaseEnd(of: record.spec.queue)
        }
        switch after {
        case .pending:
            addToReadyQueue(record, in: index)
        case .scheduled:
            if let due = record.due { setTimer(at: due, for: record.id, in: index) }
        case .blocked:
            trackBlockedTask(record, in: index)
        case .processing:
            break
        case .completed, .failed, .cancelled, .expired:
            meters.recordOutcome(of: record)
            if let expires = record.expires { removeTimer(at: expires, for: record.id, in: index) }
            retainOutcome(of: record, in: index)
        }
        // Set the timer again when a lease ends: the task may have expired while it ran, and no executor may be
        // available to notice that.
        if before?.isFinal != false || before == .processing, !after.isFinal, let expires = record.expires {
            setTimer(at: expires, for: record.id, in: index)
        }
    }

    func readyItem(for record: TaskRecord, in ledger: LedgerID) -> ReadyQueue.Item {
        ReadyQueue.Item(
            id: record.id, ledger: ledger, priority: record.spec.priority, enqueuedAt: record.enqueuedAt,
            ticket: ticket(of: record), queue: record.spec.queue, fairnessKey: record.spec.fairnessKey ?? "",
            type: record.spec.type)
    }

    /// Returns a value that differs each time the task is enqueued.
    private func ticket(of record: TaskRecord) -> ReadyQueue.Ticket {
        ReadyQueue.Ticket(run: record.run, attempts: record.attempts, changes: record.changes)
    }

    /// Returns the task of a ready queue item, or nil if the task is no longer ready or was enqueued again since.
    func readyTask(for item: ReadyQueue.Item) -> (index: Int, record: TaskRecord)? {
        guard let index = index(of: item.ledger), let record = ledgers[index].primary.state[item.id],
            record.status == .pending, ticket(of: record) == item.ticket, !isFenced(item.id, in: index)
        else { return nil }
        return (index, record)
    }

    /// Removes and returns the records that must be journaled before they can commit. Call this once per turn, before
    /// `flush`.
    public mutating func takeUnwritten() -> [JournalRecord] {
        var records = recordsOfLostLedgers
        recordsOfLostLedgers.removeAll()
        for index in ledgers.indices {
            let entries = ledgers[index].primary.takeUnwritten()
            guard !entries.isEmpty else { continue }
            records.append(
                .entries(ledgers[index].primary.id, .held, entries, committed: ledgers[index].primary.committed))
        }
        return records
    }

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
            guard let index = index(of: mark.ledger), ledgers[index].primary.term == mark.term else { continue }
            ledgers[index].primary.markDurable(upTo: mark.sequence)
        }
    }

    /// Performs the actions whose entries are committed. Call this with `flush` after handling any event.
    public mutating func applyCommittedActions(into effects: inout [OwnerEffect]) {
        for index in ledgers.indices {
            for action in ledgers[index].primary.takeCommitted() {
                switch action {
                case .accepted(let request): effects.append(.accepted(request: request))
                case .start(let assignment):
                    slots.endReservation()
                    effects.append(.start(assignment))
                case .grant(let assignments, let thief): effects.append(.grant(assignments, to: thief))
                case .shardsFrozen(let view): handleShardsFrozen(in: index, view)
                case .resultSettled(let id): handleResultSettled(id)
                case .inherited: ledgers[index].areInheritedEntriesCommitted = true
                case .markDirty(let root): dirtyWorkflows.insert(root)
                case .settle(let attempt, let executor): effects.append(.settled([attempt], for: executor))
                case .ended(let id):
                    uncommittedOutcomes.remove(id)
                    // A client may have retried the task by now.
                    guard let record = ledgers[index].primary.state[id], record.status.isFinal else { continue }
                    effects.append(.ended(record))
                    parents.handleLocalOutcome(id)
                    if record.spec.workflow != nil { handleWorkflowTaskOutcome(record, in: index) }
                    queueCallback(of: record, in: index)
                    if record.spec.hasExtendedFields { updateUniqueKey(afterOutcomeOf: record, in: index) }
                    if !settings.hasRegistry { handleOutcomeStored(id, under: record.resultToken) }
                }
            }
        }
    }

    /// Whether `takeUnwritten`, `flush` or `applyCommittedActions` may have work to do.
    public var hasPendingWork: Bool {
        !recordsOfLostLedgers.isEmpty || ledgers.indices.contains { ledgers[$0].primary.hasPendingWork }
    }

    /// Whether another `flush` would send more chunks of a full copy.
    public var hasMoreToCopy: Bool { ledgers.contains(where: \.primary.hasMoreToCopy) }

    /// Sends new entries to the replicas. Call this once at the end of each turn of the event loop.
    ///
    /// - Parameter copies: Whether to also send one chunk of a full copy.
    public mutating func flush(
        isLinked: (NodeName) -> Bool, copies: Bool = true, into effects: inout [OwnerEffect]
    ) {
        var replication: [ReplicationEffect] = []
        var parts = copies ? 1 : 0
        for index in ledgers.indices {
            ledgers[index].primary.flush(isLinked: isLinked, parts: &parts, into: &replication)
        }
        effects.append(contentsOf: replication.map(OwnerEffect.replicate))
    }
}
