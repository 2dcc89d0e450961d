public import ApusPrimitives
import DequeModule

/// A task that an executor may run, under a token.
public struct Assignment: Hashable, Sendable {
    public var ledger: LedgerID
    public var id: TaskID
    public var token: FencingToken
    public var spec: TaskSpec
    /// It runs alone on its node: it may be what killed others.
    public var isIsolated: Bool
    /// How the tasks ended that it depends on, in the order in which `spec` names them.
    public var parents: [ParentOutcome?]
    /// What an earlier attempt has left for this one: JSON; empty: nothing.
    public var checkpoint: [UInt8]
    /// An attempt of it has ended together with its process. Where its handler can, it runs in a process of its own.
    public var isSuspect: Bool
    /// What earlier attempts of its run have waited for.
    public var awaited: [Awaited] = []
    /// A failure of this attempt is not retried. False also if the owner is too old to report it.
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

/// One attempt of one task.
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

/// What an owner wants done.
public enum OwnerEffect: Sendable {
    case replicate(ReplicationEffect)
    /// Everything that was submitted with this request is committed.
    case accepted(request: UInt64)
    /// This node is no longer the owner of what was submitted with this request; it may have been accepted.
    case unconfirmed(request: UInt64)
    /// Run it in a slot of this node: one was reserved for it.
    case start(Assignment)
    /// Give these to a thief; if it does not answer, tell `grantFailed`.
    case grant([Assignment], to: NodeID)
    /// The executor need not go on with it.
    case stop(AttemptID, at: NodeID)
    /// The executor may forget these outcomes.
    case settled([AttemptID], for: NodeID)
    /// A task has its outcome, committed: waiters and the registry want to know.
    indirect case ended(TaskRecord)
    /// A ledger that this node served has another primary: its copy, whose tail may hold what nobody else knows.
    case deposed(LedgerCopy)
    /// Idempotency keys for the ledger that is to have their shards: its primary binds them, and then `shipped` follows.
    case ship(KeyShipment)
    /// The shards' keys are all bound in their new ledgers: a view may move them.
    case shardsShipped(LedgerID, Term, [ShardMove], view: UInt64)
    /// The ledger's founder is gone and nothing is left in it: a view may delete it.
    case drained(LedgerID, Term, view: UInt64)
}

/// A ledger's length at some moment.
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

/// The owner's machine: every decision about the tasks of the ledgers that this node is primary of (rules R2, R5, R6).
///
/// It takes submissions, starts the best ready task in a free slot of its own, grants tasks to thieves, takes outcomes, and
/// decides about retries, interruptions, cancellation and expiry. Each decision is an entry of the task's ledger; what the
/// world sees of it happens at the time that rule R5 sets:
///
/// | entry | what waits for its commit |
/// | --- | --- |
/// | accepted | the answer 202 |
/// | leased to a peer | the grant |
/// | leased to an own slot | nothing; the start in the cases that `Starting` tells |
/// | an outcome | releasing the executor, `?wait`, the registry |
///
/// One ready queue serves all ledgers of a node, so priorities hold across them.
///
/// An owner cannot be copied. The compiler would else copy all of it for some reads, and count a reference to each part.
///
/// The files of this folder, and of those below it, are extensions: one for each concern.
public struct TaskOwner: ~Copyable, Sendable {
    /// Never read. An existential makes the compiler pass `self` by address, and its move-only checker then takes a fraction of the
    /// time that it needs for a large value in registers: this saves 9 s of every build.
    private let addressOnlyMarker: (any Sendable)? = nil

    /// What happens once an entry is committed.
    enum Action: Sendable {
        case accepted(request: UInt64)
        case start(Assignment)
        case grant([Assignment], NodeID)
        case settle(AttemptID, NodeID)
        case ended(TaskID)
        /// Everything that was accepted before the shards froze.
        case shardsFrozen(view: UInt64)
        /// Who keeps the task's result, or that nobody has to any more.
        case resultSettled(TaskID)
        /// All that was there when this node became the ledger's primary.
        case inherited
        /// A workflow has more to do than one step takes.
        case markDirty(TaskID)
    }

    /// A ledger that this node is primary of.
    struct OwnedLedger: Sendable {
        var primary: LedgerPrimary<Action>
        /// It was made for this node, so new tasks go there; else it only drains.
        var isHome: Bool
        var retainsOutcomes = false
        /// The newest task that was there already when this node became its primary.
        var inheritedUpTo: TaskID?
        /// Nil: all of those are gone through.
        var recoveryScan: RecoveryScan?
        /// Offered by replicas, to be adopted after that.
        var postponedTails: [[LedgerEntry]] = []
        /// What was there then is committed.
        var areInheritedEntriesCommitted = false
        /// Until then nothing of it starts (rule R3); nil: it does not rest. See `Resting`.
        var fencedUntil: Instant?
        /// When its tasks are to be looked at. See `Alarms`.
        var timers = SortedChunks<TaskTimer>()  // Bound: open tasks.
        /// Its tasks in the ready queue, whether or not it rests.
        var readyCountByQueue: [String: Int] = [:]  // Bound: queues with open tasks.
        /// What is to be told then.
        var withheldActions: [Action] = []
        /// Ended tasks that may be forgotten, oldest first, but for dead letters. See `Forgetting`.
        var evictable: Deque<TaskID> = []
        /// Those of them whose results are kept as files.
        var evictableFiles = SortedChunks<TaskID>()  // Bound: tasks of the ledger.
        /// Ended tasks that a workflow still needs, by workflow.
        var retainedSteps: [TaskID: SortedChunks<TaskID>] = [:]  // Bound: tasks of the ledger.
        /// Those that it needs no more, and that were too many for one step.
        var releasedSteps: [SortedChunks<TaskID>] = []  // Bound: tasks of the ledger.
        /// Workflows that have failed, and whose tasks stay apart so that they can be mended. See `Mending`.
        var retryableWorkflows = RetryableWorkflows()
        /// When the `resultTTL` of each ended task is over.
        var expirations = Expirations()
        /// See `DeadLetters`.
        var deadLetters = SortedChunks<DeadLetter>()  // Bound: tasks of the ledger.
        /// Those of them that may be forgotten.
        var evictableDeadLetters = SortedChunks<DeadLetter>()  // Bound: tasks of the ledger.
        /// Those of them whose outcome the registry lacks.
        var unwrittenDeadLetters: Set<TaskID> = []  // Bound: tasks of the ledger.
        /// Ended tasks whose outcome the registry still lacks, but for dead letters.
        var unwritten = SortedChunks<TaskID>()  // Bound: tasks of the ledger.
        /// Up to which of these was seen that it has to stay, by what goes through them for the bounds.
        var unwrittenCursor: TaskID?
        /// Attempts whose outcome came second, and was counted.
        var countedDuplicates: Set<AttemptID> = []  // Bound: `Limits.forgottenTasks`.
        /// The tasks of each workflow. See `Workflows`.
        var workflows: [TaskID: WorkflowIndex] = [:]  // Bound: tasks of the ledger.
        /// Those whose end the registry has.
        var storedWorkflows: Set<TaskID> = []  // Bound: tasks of the ledger.
        /// The key shards whose home it is, and those that another ledger is to have. See `ShardHandover`.
        var shards: Set<KeyShard> = []  // Bound: `Limits.keyShards`.
        var moves: [ShardMove] = []
        var handover: ShardHandover?
        /// The view in which the voters were told that it has drained: they may delete it by the next one, so it takes nothing
        /// more in this one.
        var drainedInView: UInt64?

        var mayBeDeleted: Bool { drainedInView == primary.viewNumber }
        /// Outcomes that the registry still lacks.
        var unwrittenCount: Int { unwritten.count + unwrittenDeadLetters.count }
    }

    public struct Settings: Sendable {
        public var slots: Int
        /// Open tasks beyond which submissions are refused.
        public var maxQueued: Int
        /// About how many bytes they may take.
        public var maxQueuedBytes: Int
        /// Outcomes are written to a registry: the ledger may forget them early.
        public var hasRegistry: Bool
        /// About how many bytes the idempotency keys of a ledger may take; beyond, tasks with a new one are refused.
        public var maxKeyBytes: Int
        public var retention = Retention()
        /// What one step may go through, so that the node's loop answers others in time.
        public var tasksPerStep = Limits.tasksPerStep
        /// The types of tasks that this node can run; nil: all.
        public var taskTypes: Set<String>?  // Bound: handlers.
        /// The queues of which it runs tasks; none: all.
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
        /// Outcomes of any kind.
        public var ended: UInt64 = 0
        /// Outcomes given up for the bounds before their time, though nobody else keeps them.
        public var outcomesEvictedEarly: UInt64 = 0
    }

    /// A takeover that this node has made.
    public struct FailoverRecord: Sendable, Hashable {
        public var ledger: LedgerID
        public var term: Term
        /// Tasks without an outcome.
        public var recovered: Int
        /// Attempts that had begun at nodes that are gone.
        public var interruptedAttempts = 0
    }

    public internal(set) var me: NodeID
    let settings: Settings
    /// Ascending by id.
    var ledgers: [OwnedLedger] = []
    var ready: FilteredReadyQueue
    /// Tasks that could start, here or elsewhere: those of queues that are blocked do not count.
    public internal(set) var readyCount = 0
    /// Of these, about how many could start here.
    public var ownReadyCount: Int {
        guard !settings.queues.isEmpty else { return max(0, readyCount - ready.nonLocalCount) }
        return ready.head == nil ? 0 : min(readyCount, settings.queues.reduce(0) { $0 + (readyCountByQueue[$1] ?? 0) })
    }
    /// Ready tasks of each queue, blocked or not.
    var readyCountByQueue: [String: Int] = [:]  // Bound: queues with open tasks.
    var limits = QueueLimits()
    var meters = OwnerMeters()
    var parents = ParentTracker()
    var signals = SignalTracker()
    /// Every member can read the entries that the retry of a workflow writes.
    public var mayRetryWorkflows = true
    /// Workflows to be looked at, since something has happened to them.
    var dirtyWorkflows: Set<TaskID> = []  // Bound: workflows.
    /// Tasks that have ended, and of whose end somebody is to be told. See `Callbacks`.
    var pendingCallbacks: Set<TaskID> = []  // Bound: ended tasks with callbacks.
    var slots: SlotCounter
    /// Nothing starts or is granted: the node is draining, or fenced.
    public var isPaused = false
    var gates = TypeGates()
    var leases = LeaseTracker()
    var generator: SeededGenerator
    var ids: TaskIDGenerator
    /// Of tasks that have room, and are not submitted yet.
    var reservedCapacity = (count: 0, cost: 0)
    /// Tasks whose outcome nobody may see yet.
    var uncommittedOutcomes: Set<TaskID> = []  // Bound: entries that are not committed.
    /// Tasks with detached results, and how many entries that say who has to keep those are not committed. See `TaskResult`.
    var unsettledResults: [TaskID: Int] = [:]  // Bound: entries that are not committed.
    /// Of the nodes that keep the results of this node's tasks, its share. See `Forgetting`.
    public var fileQuota = FileQuota()
    /// How often it changed which results of this node's tasks are detached, or who keeps one.
    public internal(set) var detachedChanges = 0
    /// Entries of ledgers that this node serves no more, which the journal does not hold yet.
    var recordsOfLostLedgers: [JournalRecord] = []

    public init(me: NodeID, settings: Settings, seed: UInt64) {
        self.me = me
        self.settings = settings
        slots = SlotCounter(count: settings.slots)
        ready = FilteredReadyQueue(serving: settings.taskTypes, in: settings.queues)
        generator = SeededGenerator(seed: seed)
        ids = TaskIDGenerator(seed: generator.next())
    }

    /// A random number, which the simulator repeats.
    public mutating func nextRandomNumber() -> UInt64 { generator.next() }

    func index(of ledger: LedgerID) -> Int? { ledgers.firstIndex { $0.primary.id == ledger } }

    /// Which of this node's ledgers has the task.
    func index(of id: TaskID) -> Int? { find(id) { _ in () }?.index }

    /// The ledger that has the task, and what is read of its record, by one search.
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

    /// Records an event, and keeps what is derived from the states of tasks: the ready queue, alarms, counters.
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

    /// What stands for a pending task in the ready queue. What is being leased was taken from there.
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
        // Again for one that was given back: its time may have been up while it ran, and nobody may be here who can start it.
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

    /// Differs each time that a task is enqueued.
    private func ticket(of record: TaskRecord) -> ReadyQueue.Ticket {
        ReadyQueue.Ticket(run: record.run, attempts: record.attempts, changes: record.changes)
    }

    /// The task of an item, if that is still ready, and was not enqueued anew since.
    func readyTask(for item: ReadyQueue.Item) -> (index: Int, record: TaskRecord)? {
        guard let index = index(of: item.ledger), let record = ledgers[index].primary.state[item.id],
            record.status == .pending, ticket(of: record) == item.ticket, !isFenced(item.id, in: index)
        else { return nil }
        return (index, record)
    }

    /// What the journal has to hold before it can be committed. To be called once a turn, before `flush`.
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

    /// How far each ledger has come that the journal does not hold whole: to be given to `madeDurable` once the journal has
    /// all that it was handed up to now.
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

    /// What has been committed takes effect. To be called after every event that was handled, together with `flush`.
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
                    // A client may want it run again by now.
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

    /// Whether `takeUnwritten`, `flush` or `collect` may give something.
    public var hasPendingWork: Bool {
        !recordsOfLostLedgers.isEmpty || ledgers.indices.contains { ledgers[$0].primary.hasPendingWork }
    }

    /// Whether another `flush` would send more of a whole copy.
    public var hasMoreToCopy: Bool { ledgers.contains(where: \.primary.hasMoreToCopy) }

    /// Sends what is new to the replicas: once a turn of the loop, after all that happened in it.
    ///
    /// - Parameter copies: whether a part of a whole copy may go, too: one a turn.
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
