public import ApusPrimitives
public import ApusTaskLedger
public import ApusViews

/// A worker's request to lease new tasks and to renew the leases that it holds.
public struct LeaseRequest: Sendable, Hashable {
    public var worker: NodeName
    public var taskTypes: NameSet
    /// The queues that the worker serves. Empty means all queues.
    public var queues: NameSet
    /// The maximum number of leases that the worker may hold, including `heldLeases`. Zero only renews the held leases.
    public var limit: Int
    /// The maximum number of tasks to lease beyond `limit`, if the worker has a free slot or `unstartedLeases`.
    public var prefetch = 0
    /// How long to wait for a task if none is ready.
    public var wait: Duration
    /// How long the leases remain valid without contact from the worker.
    public var leaseDuration: Duration
    /// The leases that the worker currently holds. Nil if the worker does not report them.
    public var heldLeases: [WorkerLease]?
    /// Those of `heldLeases` that may not have started. They are renewed only if the request does not prefetch.
    public var unstartedLeases: Set<WorkerLease> = []  // Bound: `Limits.leasesPerWorker`.
    public var info = WorkerInfo()
    /// Whether the request comes from a node's built-in `EndpointWorker`, which posts tasks to HTTP endpoints. A task
    /// type normally counts as served whenever a worker polls for it. `EndpointWorker` polls continuously, so its types
    /// count as served only when it actually leases a task.
    public var isForEndpoints = false
    /// Whether the request comes from an anonymous consumer, such as an SQS client. Its leases end exactly
    /// `leaseDuration` after they were granted or extended. It is not listed as a worker, and requests with the same
    /// `worker` name do not end each other.
    public var isFixed = false

    public init(
        worker: NodeName, taskTypes: NameSet, queues: NameSet = [], limit: Int = 1, wait: Duration = .zero,
        leaseDuration: Duration = .seconds(Limits.leaseSeconds), heldLeases: [WorkerLease]? = nil
    ) {
        self.worker = worker
        self.taskTypes = taskTypes
        self.queues = queues
        self.limit = limit
        self.wait = wait
        self.leaseDuration = leaseDuration
        self.heldLeases = heldLeases
    }
}

/// A task that is leased to a worker.
public struct LeasedTask: Sendable, Hashable {
    public var lease: WorkerLease
    public var spec: TaskSpec
    /// The outcomes of the task's dependencies, in the order of `spec.dependencies.parents`. An element is nil if that
    /// dependency has not finished.
    public var parents: [ParentOutcome?]
    /// The checkpoint that an earlier attempt saved, as JSON. Empty if there is none.
    public var checkpoint: [UInt8]
    /// The tasks and signals that earlier attempts of this run have waited for.
    public var awaited: [Awaited]
    /// Whether this is the last attempt, so that a failure is not retried.
    public var isLastAttempt: Bool
    /// Whether the task was leased beyond the worker's limit, because the worker requested prefetching.
    public var isPrefetched = false
    /// The number of this attempt, from 1. Unlike the fencing token, it ignores leases that were returned unstarted.
    public var attemptNumber: UInt32
    /// When the task was first leased. Nil unless the lease is fixed.
    public var firstLeasedAt: Timestamp?
    /// When the grant reached the consumer's node. Nil unless the lease is fixed.
    public var receivedAt: Instant?
    /// How many tasks the worker may run while it holds this one, which may crash workers. Nil if there is no limit.
    public var maxRunning: UInt32?

    public init(
        lease: WorkerLease, spec: TaskSpec, parents: [ParentOutcome?], checkpoint: [UInt8] = [],
        awaited: [Awaited] = [], isLastAttempt: Bool = false
    ) {
        attemptNumber = lease.attempt.token.attempt
        self.isLastAttempt = isLastAttempt
        self.awaited = awaited
        self.lease = lease
        self.spec = spec
        self.parents = parents
        self.checkpoint = checkpoint
    }
}

public enum LeaseResponse: Sendable, Hashable {
    case tasks([LeasedTask], stopped: [StoppedLease])
    /// The cluster has reached its limit on the number of task types that workers serve.
    case tooManyTypes
    /// This node cannot lease tasks now, for the given reason. Another node may be able to.
    case unavailable(String)
}

/// The outcome of a worker's attempt.
public enum LeaseOutcome: Sendable, Hashable {
    /// The attempt succeeded with this JSON result.
    case completed([UInt8])
    case failed(TaskFailure)
    /// The worker returns the task. The attempt counts as interrupted if the worker has listed the lease, and otherwise
    /// as unstarted.
    case released
    /// The attempt never started, or the message was put in no response.
    case unstarted
    /// The attempt started and was stopped. The task runs again, unless it is at-most-once.
    case interrupted
    /// The attempt suspends the task, and a later attempt resumes it.
    indirect case suspended(Suspension)
}

public enum LeaseVerdict: Sendable, Hashable {
    /// The task's owner has processed the outcome.
    /// - Parameters:
    ///   - isRecorded: whether the outcome was recorded. False if the task already had an outcome, or the lease had
    ///     passed to another holder.
    ///   - status: the task's status, or nil if the task is no longer retained.
    ///   - next: when the next attempt is due, or nil if no attempt is scheduled.
    case settled(isRecorded: Bool, status: TaskStatus?, next: Timestamp?)
    /// The task's owner is unreachable, for the given reason. The worker must keep the outcome and resend it.
    case unavailable(String)
}

/// The settings and statistics of a task type that the cluster accepts.
public struct TaskTypeReport: Sendable {
    public var name: String
    /// The nodes that run this type in their own slots, sorted by name.
    public var nodes: [NodeName]
    /// When a worker last served this type, accurate to an hour. Nil if no worker has.
    public var lastServedAt: Timestamp?
    /// When a client declared this type. Nil if the type was never declared, or a worker has served it since.
    public var declaredAt: Timestamp?
    public var settings: TypeSettings
    /// The nodes whose circuit breaker for this type is not closed, each with the time at which it becomes half-open.
    /// The time is nil if the breaker is already half-open.
    public var breakers: [(node: NodeName, until: Timestamp?)] = []
    /// Statistics summed over all owners that responded. Nil if the type has had no recent tasks.
    public var stats: TypeStats?

    public init(name: String, nodes: [NodeName] = [], lastServedAt: Timestamp? = nil) {
        self.name = name
        self.nodes = nodes
        self.lastServedAt = lastServedAt
        settings = TypeSettings(name: name)
    }
}

extension Limits {
    /// The default duration of a worker's lease, in seconds.
    public static let leaseSeconds = 30
    public static let leaseSecondsRange = 5...3600
    /// How long a task type is kept after a worker last served it. A type that still has unfinished tasks is kept
    /// longer.
    public static let workerTypeRetention = Duration.seconds(30 * 86_400)
}
