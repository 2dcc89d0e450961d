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
    // Indirect, because the payload is much larger than the others and entries are copied often.
    indirect case accepted(Acceptance)
    /// A task or workflow was restored from a backup with this record. See `TaskOwner+Restore.swift`.
    indirect case restored(TaskRecord)
    /// The task was leased to an executor. A lease to one of the owner's own slots also starts the attempt.
    case leased(TaskID, Lease)
    /// The executor started the attempt. If `workerLeaseMilliseconds` is set, a worker changed its lease duration;
    /// earlier releases read that as a repeated start.
    case started(TaskID, FencingToken, at: Timestamp, workerLeaseMilliseconds: UInt32? = nil)
    /// The attempt saved a JSON checkpoint for the next attempt. An empty array clears the checkpoint.
    case checkpointSaved(TaskID, FencingToken, [UInt8])
    case completed(TaskID, FencingToken, result: TaskResult, by: NodeName, at: Timestamp)
    /// The task failed permanently.
    case failed(TaskID, FencingToken, TaskFailure, by: NodeName?, at: Timestamp)
    /// An attempt failed, and another one is due later.
    case rescheduled(TaskID, FencingToken, TaskFailure, due: Instant, at: Timestamp)
    /// The lease was revoked because the executor was lost or never received it. `isBlamed` is true if the attempt had
    /// started, or if an earlier lease also ended without a reported start.
    case interrupted(TaskID, FencingToken, isBlamed: Bool, at: Timestamp)
    /// A client requested cancellation while an executor holds the task.
    case cancelRequested(TaskID, at: Timestamp)
    case cancelled(TaskID, at: Timestamp)
    case expired(TaskID, at: Timestamp)
    /// A second outcome arrived and was discarded.
    case duplicateDiscarded(TaskID)
    /// The finished task was removed from the ledger, for example because the registry has its outcome, its TTL expired
    /// or a client purged it.
    case evicted(TaskID)
    /// A client changed the priority or start time of a waiting task. A nil `due` means that the task may start now.
    case changed(TaskID, Priority, due: Instant?, at: Timestamp)
    /// Keys were bound without accepting a task, for example keys of a shard that is moving to this ledger.
    case keysBound([KeyBinding])
    /// A client retried a finished task. The new run is ordered in the queue by `enqueuedAt`.
    indirect case retried(TaskID, run: UInt32, enqueuedAt: Instant, at: Timestamp, timing: RunTiming = RunTiming())
    /// A dependency (the second ID) of a task (the first ID) has finished, which may unblock or finish the task. See
    /// `TaskDependencies`.
    case dependencyEnded(TaskID, TaskID, ParentOutcome, at: Timestamp)
    /// A workflow and its steps, or additional steps, were accepted atomically. The array is never empty.
    case acceptedTogether([Acceptance])
    /// A step has failed permanently, so the workflow starts no further steps.
    case workflowFailing(TaskID, by: TaskID, at: Timestamp)
    /// All tasks of the workflow have finished. A failed workflow records its number of steps, which a retry checks
    /// (see `TaskOwner+WorkflowRetry.swift`).
    case workflowEnded(TaskID, TaskStatus, TaskFailure?, at: Timestamp, steps: UInt32 = 0)
    /// The attempt's detached result is now stored on different nodes.
    case resultMoved(TaskID, FencingToken, to: [StoreHolder])
    /// A webhook delivery task was created for the finished task. See `TaskOwner+Webhooks.swift`.
    indirect case callbackCreated(TaskID, Acceptance)
    /// The payload or timing of a task without a lease was changed.
    indirect case amended(TaskID, Amendment)
    /// The attempt suspended the task until `due` at the latest. See `TaskOwner+Suspension.swift`.
    indirect case suspended(TaskID, FencingToken, Suspension, due: Instant, at: Timestamp)
    /// The owner stopped blocking a task, because its wait timed out, its group finished, or the workflow's steps have
    /// all been restarted.
    case released(TaskID, at: Timestamp)

    /// The task to which the event applies, or nil if it applies to none.
    public var task: TaskID? {
        switch self {
        case .accepted(let acceptance): acceptance.id
        case .restored(let record): record.id
        case .acceptedTogether(let acceptances): acceptances.first?.id ?? TaskID(high: 0, low: 0)
        case .workflowFailing(let id, _, _), .workflowEnded(let id, _, _, _, _): id
        case .leased(let id, _), .started(let id, _, _, _), .checkpointSaved(let id, _, _),
            .completed(let id, _, _, _, _),
            .failed(let id, _, _, _, _),
            .rescheduled(let id, _, _, _, _), .interrupted(let id, _, _, _), .cancelRequested(let id, _),
            .cancelled(let id, _), .expired(let id, _), .duplicateDiscarded(let id), .evicted(let id),
            .changed(let id, _, _, _), .retried(let id, _, _, _, _), .dependencyEnded(let id, _, _, _),
            .resultMoved(let id, _, _), .callbackCreated(let id, _), .amended(let id, _),
            .suspended(let id, _, _, _, _),
            .released(let id, _):
            id
        case .keysBound: nil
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
        case .workflowEnded(_, _, let failure, _, _): 64 + (failure?.message.utf8.count ?? 0)
        case .checkpointSaved(_, _, let checkpoint): 64 + checkpoint.count
        case .completed(_, _, let result, _, _): 64 + result.cost
        case .resultMoved(_, _, let holders): 64 + 64 * holders.count
        case .failed(_, _, let failure, _, _), .rescheduled(_, _, let failure, _, _): 64 + failure.message.utf8.count
        case .dependencyEnded(_, _, let outcome, _): 64 + outcome.cost
        case .amended(_, let change): change.cost
        case .suspended(_, _, let suspension, _, _): suspension.cost
        case .leased, .started, .interrupted, .cancelRequested, .cancelled, .expired, .duplicateDiscarded, .evicted,
            .changed, .retried, .workflowFailing, .released:
            64
        case .keysBound(let bindings): bindings.reduce(64) { $0 + $1.cost }
        }
    }
}

/// A task at the time of its acceptance.
public struct Acceptance: Hashable, Sendable {
    public var id: TaskID
    public var spec: TaskSpec
    /// The submission time on the reading node's clock. The codec transfers the time as an age.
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

    /// The binding that the acceptance creates, or nil if the task has no idempotency key.
    var binding: KeyBinding? {
        guard let idempotency = spec.idempotency, let name = spec.keyName else { return nil }
        return KeyBinding(
            name: name, body: idempotency.body, task: id,
            expiresAt: (due ?? enqueuedAt) + .milliseconds(Int64(clamping: idempotency.window)))
    }
}

/// The permission for one executor to run a task under a fencing token.
public struct Lease: Hashable, Sendable {
    public var token: FencingToken
    /// A node with its generation, so that a restart invalidates the lease, or a worker with a random generation (see
    /// `WorkerLease`).
    public var holder: NodeID
    public var at: Timestamp
    /// Whether the attempt has started. A lease to one of the owner's own slots is started from the beginning.
    public var isStarted: Bool
    /// Milliseconds for which the lease stays valid without contact from the worker. Nil if a node holds the lease.
    public var workerLeaseMilliseconds: UInt32?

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
