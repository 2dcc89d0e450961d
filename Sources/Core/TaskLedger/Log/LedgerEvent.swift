public import ApusPrimitives

/// A position in a ledger's log.
///
/// A term has one primary, and a primary never writes a position twice. Equal positions therefore identify the same
/// entry and the same preceding log.
public struct LogPosition: Hashable, Comparable, Sendable, CustomStringConvertible {
    public var term: Term
    /// The entry's sequence number, starting at 1.
    public var sequence: UInt64

    public init(term: Term, sequence: UInt64) {
        self.term = term
        self.sequence = sequence
    }

    /// The position before the first entry.
    public static let start = LogPosition(term: Term(0), sequence: 0)

    public static func < (a: LogPosition, b: LogPosition) -> Bool { (a.term, a.sequence) < (b.term, b.sequence) }
    public var description: String { "\(term):\(sequence)" }
}

/// One entry of a ledger's log.
public struct LedgerEntry: Hashable, Sendable {
    public var position: LogPosition
    public var event: LedgerEvent

    public init(position: LogPosition, event: LedgerEvent) {
        self.position = position
        self.event = event
    }
}

/// A change to a task, decided by the task's owner. Events are journaled and replicated, so their codec tags are
/// stable.
public enum LedgerEvent: Hashable, Sendable {
    case accepted(Acceptance)
    /// A task or workflow was restored from a backup with this record. See `TaskOwner+Restore.swift`.
    indirect case restored(TaskRecord)
    /// The task was leased to an executor. A lease to one of the owner's own slots also starts the attempt.
    case leased(TaskID, Lease)
    /// The executor started the attempt. If `workerLeaseMilliseconds` is not nil, the event instead records that a
    /// worker changed its lease duration. Earlier releases read such an event as a harmless second start.
    case started(TaskID, FencingToken, at: Timestamp, workerLeaseMilliseconds: UInt32? = nil)
    /// The attempt saved a JSON checkpoint for the next attempt. An empty array clears the checkpoint. See
    /// `AttemptUpdate.sequence`.
    case checkpointSaved(TaskID, FencingToken, [UInt8], sequence: UInt64 = 0)
    case completed(TaskID, FencingToken, result: TaskResult, by: NodeName, at: Timestamp)
    /// The task failed permanently.
    case failed(TaskID, FencingToken, TaskFailure, by: NodeName?, at: Timestamp)
    /// An attempt failed, and another one is due later.
    case rescheduled(TaskID, FencingToken, TaskFailure, due: Instant, at: Timestamp)
    /// The lease was revoked, because the executor was lost or never received the lease.
    ///
    /// `isBlamed` is true if the interruption counts as a crash caused by the task. That is the case if the attempt had
    /// started, or if an earlier lease also ended without a reported start.
    ///
    /// `isReturned` is true if the attempt is known not to have started, even if the ledger has recorded a start, such as
    /// that of a message that was put in no response. Earlier releases ignore it, and count the attempt.
    case interrupted(TaskID, FencingToken, isBlamed: Bool, at: Timestamp, isReturned: Bool = false)
    /// A client requested cancellation while an executor holds the task.
    case cancelRequested(TaskID, at: Timestamp)
    case cancelled(TaskID, at: Timestamp)
    case expired(TaskID, at: Timestamp)
    /// A further outcome was reported for a task that already had one, and was discarded.
    case duplicateDiscarded(TaskID)
    /// The finished task was removed from the ledger, for example because the registry has its outcome, its TTL expired
    /// or a client purged it.
    case evicted(TaskID)
    /// A client changed the priority or start time of a waiting task. A nil `due` means that the task may start now.
    case changed(TaskID, Priority, due: Instant?, at: Timestamp)
    /// Idempotency keys were added to the ledger without a new task, for example because their shard is moving to this
    /// ledger.
    case keysBound([KeyBinding])
    /// The keys of a shard were removed, because the shard belongs to another ledger.
    case keysRemoved(KeyShard)
    /// A client retried a finished task. `enqueuedAt` determines the new run's position in the queue.
    indirect case retried(TaskID, run: UInt32, enqueuedAt: Instant, at: Timestamp, timing: RunTiming = RunTiming())
    /// A dependency (the second ID) of a task (the first ID) has finished, which may unblock or finish the task. See
    /// `TaskDependencies`.
    case dependencyEnded(TaskID, TaskID, ParentOutcome, at: Timestamp)
    /// Several tasks were accepted atomically: a workflow with its steps, or additional steps of a workflow. The array
    /// is never empty.
    case acceptedTogether([Acceptance])
    /// A step has failed permanently, so the workflow starts no further steps.
    case workflowFailing(TaskID, by: TaskID, at: Timestamp)
    /// A workflow has finished. For a failed workflow, `steps` is the number of its steps. A retry uses that number to
    /// verify that no step has been evicted.
    case workflowEnded(TaskID, TaskStatus, TaskFailure?, at: Timestamp, steps: UInt32 = 0)
    /// The file that holds the attempt's result is now stored on the given nodes.
    case resultMoved(TaskID, FencingToken, to: [StoreHolder])
    /// A webhook delivery task was created for the finished task. See `TaskOwner+Webhooks.swift`.
    indirect case callbackCreated(TaskID, Acceptance)
    /// The payload or timing of a task was changed while no executor held the task.
    indirect case amended(TaskID, Amendment)
    /// The attempt suspended the task until `due` at the latest. See `TaskOwner+Suspension.swift`.
    indirect case suspended(TaskID, FencingToken, Suspension, due: Instant, at: Timestamp)
    /// The owner unblocked a task, because the task's wait timed out or the step group that it waited for has finished.
    /// If the ID is that of a workflow that is being retried, the event instead means that all of the workflow's steps
    /// have been restarted.
    case released(TaskID, at: Timestamp)
    /// The holder of a fixed lease changed its deadline. See `TaskOwner+FixedLeases.swift`.
    case leaseDeadlineChanged(TaskID, FencingToken, deadline: Instant)
    /// The log lines of an attempt arrived after its failure was recorded. See `TaskRecord+Logs.swift`.
    case logsAttached(TaskID, FencingToken, [UInt8])

    /// The task to which the event applies, or nil if it applies to none.
    public var task: TaskID? {
        switch self {
        case .accepted(let acceptance): acceptance.id
        case .restored(let record): record.id
        case .acceptedTogether(let acceptances): acceptances.first?.id ?? TaskID(high: 0, low: 0)
        case .workflowFailing(let id, _, _), .workflowEnded(let id, _, _, _, _): id
        case .leased(let id, _), .started(let id, _, _, _), .checkpointSaved(let id, _, _, _),
            .completed(let id, _, _, _, _),
            .failed(let id, _, _, _, _),
            .rescheduled(let id, _, _, _, _), .interrupted(let id, _, _, _, _), .cancelRequested(let id, _),
            .cancelled(let id, _), .expired(let id, _), .duplicateDiscarded(let id), .evicted(let id),
            .changed(let id, _, _, _), .retried(let id, _, _, _, _), .dependencyEnded(let id, _, _, _),
            .resultMoved(let id, _, _), .callbackCreated(let id, _), .amended(let id, _),
            .suspended(let id, _, _, _, _),
            .released(let id, _), .leaseDeadlineChanged(let id, _, _), .logsAttached(let id, _, _):
            id
        case .keysBound, .keysRemoved: nil
        }
    }

    /// Whether the event fails, cancels or expires its task.
    var isUnsuccessfulOutcome: Bool {
        switch self {
        case .failed, .cancelled, .expired: true
        default: false
        }
    }

    /// The approximate size in bytes, in memory and on the wire.
    public var cost: Int {
        switch self {
        case .accepted(let acceptance): 160 + acceptance.spec.cost
        case .restored(let record): record.cost
        case .callbackCreated(_, let acceptance): 176 + acceptance.spec.cost
        case .acceptedTogether(let acceptances): acceptances.reduce(0) { $0 + 160 + $1.spec.cost }
        case .workflowEnded(_, _, let failure, _, _): 64 + (failure?.cost ?? 0)
        case .checkpointSaved(_, _, let checkpoint, _): 64 + checkpoint.count
        case .completed(_, _, let result, _, _): 64 + result.cost
        case .resultMoved(_, _, let holders): 64 + 64 * holders.count
        case .failed(_, _, let failure, _, _), .rescheduled(_, _, let failure, _, _): 64 + failure.cost
        case .logsAttached(_, _, let logs): 64 + logs.count
        case .dependencyEnded(_, _, let outcome, _): 64 + outcome.cost
        case .amended(_, let change): change.cost
        case .suspended(_, _, let suspension, _, _): suspension.cost
        case .leased, .started, .interrupted, .cancelRequested, .cancelled, .expired, .duplicateDiscarded, .evicted,
            .changed, .retried, .workflowFailing, .released, .leaseDeadlineChanged, .keysRemoved:
            64
        case .keysBound(let bindings): bindings.reduce(64) { $0 + $1.cost }
        }
    }
}

/// A task at the time of its acceptance.
public struct Acceptance: Hashable, Sendable {
    public var id: TaskID
    public var spec: TaskSpec
    /// The submission time, on this process's clock. The time is encoded as an age, so each node converts it to its own
    /// clock.
    public var enqueuedAt: Instant
    /// The earliest start time, or nil if the task may start immediately.
    public var due: Instant?
    /// The latest start time, or nil if the task never expires.
    public var expires: Instant?

    public init(id: TaskID, spec: TaskSpec, enqueuedAt: Instant, due: Instant?, expires: Instant?) {
        self.id = id
        self.spec = spec
        self.enqueuedAt = enqueuedAt
        self.due = due
        self.expires = expires
    }

    /// The binding of the task's idempotency key to the task, or nil if the task has no idempotency key.
    var binding: KeyBinding? {
        guard let idempotency = spec.idempotency, let name = spec.keyName else { return nil }
        let start = spec.isFIFOMessage ? enqueuedAt : due ?? enqueuedAt
        return KeyBinding(
            name: name, body: idempotency.body, task: id,
            expiresAt: start + .milliseconds(Int64(clamping: idempotency.window)))
    }
}

/// The permission for one executor to run a task under a fencing token.
public struct Lease: Hashable, Sendable {
    public var token: FencingToken
    /// The executor that holds the lease. For a node, the ID includes the process's generation, so a restart
    /// invalidates the lease. For a worker, the generation is a random number (see `WorkerLease`).
    public var holder: NodeID
    public var at: Timestamp
    /// Whether the attempt has started. Always true if the owner runs the task in one of its own slots.
    public var isStarted: Bool
    /// Milliseconds for which the lease stays valid without contact from the worker. Nil if a node holds the lease.
    public var workerLeaseMilliseconds: UInt32?
    /// When a fixed lease ends. Nil for a lease that lasts while its holder is alive. See
    /// `TaskOwner+FixedLeases.swift`.
    public var deadline: Instant?
    /// The highest `AttemptUpdate.sequence` of the attempt's checkpoints. It is replicated, because a delayed request
    /// can reach a later owner.
    public var checkpointSequence: UInt64 = 0

    public init(
        token: FencingToken, holder: NodeID, at: Timestamp, isStarted: Bool, workerLeaseMilliseconds: UInt32? = nil
    ) {
        self.token = token
        self.holder = holder
        self.at = at
        self.isStarted = isStarted
        self.workerLeaseMilliseconds = workerLeaseMilliseconds
    }
}
