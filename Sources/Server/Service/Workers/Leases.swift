public import ApusPrimitives
public import ApusTaskLedger
public import ApusViews

/// What a worker asks for: tasks, and to keep those that it has.
public struct LeaseRequest: Sendable, Hashable {
    public var worker: NodeName
    public var taskTypes: [String]
    /// None: all.
    public var queues: [String]
    /// How many tasks it may have, those of `holding` included; 0: it only keeps these.
    public var limit: Int
    /// How long the answer may take if there is nothing.
    public var wait: Duration
    /// How long nobody may hear of it before it is given up.
    public var leaseDuration: Duration
    /// Nil: it does not say what it has.
    public var heldLeases: [WorkerLease]?
    public var info = WorkerInfo()
    /// A node asks for what it posts to endpoints. It does so all the time, so only a task that it gets shows that a type is served.
    public var isForEndpoints = false

    public init(
        worker: NodeName, taskTypes: [String], queues: [String] = [], limit: Int = 1, wait: Duration = .zero,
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

/// A task for a worker.
public struct LeasedTask: Sendable, Hashable {
    public var lease: WorkerLease
    public var spec: TaskSpec
    /// How the tasks ended that it depends on, in their order.
    public var parents: [ParentOutcome?]
    /// What an earlier attempt has left for this one: JSON; empty: nothing.
    public var checkpoint: [UInt8]
    /// What earlier attempts of its run have waited for.
    public var awaited: [Awaited]
    /// A failure of this attempt is not retried.
    public var isLastAttempt: Bool

    public init(
        lease: WorkerLease, spec: TaskSpec, parents: [ParentOutcome?], checkpoint: [UInt8] = [],
        awaited: [Awaited] = [], isLastAttempt: Bool = false
    ) {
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
    /// Workers serve as many types of tasks as may be.
    case tooManyTypes
    /// This node can give nothing now, and why: another one may.
    case unavailable(String)
}

/// How a worker's attempt ended.
public enum LeaseOutcome: Sendable, Hashable {
    /// JSON.
    case completed([UInt8])
    case failed(TaskFailure)
    /// It was not begun, or another one may begin it anew.
    case released
    /// Another attempt is to go on later.
    indirect case suspended(Suspension)
}

public enum LeaseVerdict: Sendable, Hashable {
    /// - Parameters:
    ///   - isRecorded: it counts; not if the task had another outcome before, or somebody else had the lease by then.
    ///   - status: of the task; nil: it is not kept any more.
    ///   - next: when the next attempt is due.
    case settled(isRecorded: Bool, status: TaskStatus?, next: Timestamp?)
    /// Its owner cannot be asked, and why: the worker keeps the outcome, and sends it again.
    case unavailable(String)
}

/// A type of tasks that the cluster takes.
public struct TaskTypeReport: Sendable {
    public var name: String
    /// Nodes that run it themselves, ascending.
    public var nodes: [NodeName]
    /// When a worker has served it, to the hour; nil: none has.
    public var lastServedAt: Timestamp?
    /// When a client has said that it is declared in code; nil: it has not, or a worker has served it since.
    public var declaredAt: Timestamp?
    public var settings: TypeSettings
    /// Nodes whose circuit breaker for it is not closed, and when it will be half-open; nil: it is.
    public var breakers: [(node: NodeName, until: Timestamp?)] = []
    /// Of all owners that answer. Nil: its tasks were not in use lately.
    public var stats: TypeStats?

    public init(name: String, nodes: [NodeName] = [], lastServedAt: Timestamp? = nil, settings: TypeSettings? = nil) {
        self.name = name
        self.nodes = nodes
        self.lastServedAt = lastServedAt
        self.settings = settings ?? TypeSettings(name: name)
    }
}

extension Limits {
    /// How long nobody may hear of a worker that does not say, and the bounds of what it may say.
    public static let leaseSeconds = 30
    public static let leaseSecondsRange = 5...3600
    /// Tasks that one worker may have.
    public static let leasesPerWorker = 1000
    /// Types of tasks that all workers of a cluster serve.
    public static let workerTypes = 1000
    /// One that no worker has served for so long, and no open task has, is forgotten.
    public static let workerTypeRetention = Duration.seconds(30 * 86_400)
    /// Queues that one worker may name.
    public static let queuesPerWorker = 100
}
