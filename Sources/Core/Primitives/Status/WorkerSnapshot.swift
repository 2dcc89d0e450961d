/// The state of a worker, as seen by the node that the worker polls for tasks.
public struct WorkerSnapshot: Hashable, Sendable {
    public var name: NodeName
    public var info: WorkerInfo
    public var taskTypes: [String]
    /// The queues that the worker serves. Empty means all queues.
    public var queues: [String]
    /// The maximum number of tasks that the worker wants to hold at once.
    public var limit: UInt32
    /// Whether the worker is finishing its current tasks and accepts no new ones.
    public var isStopping: Bool
    /// How long the worker's current long poll for tasks has been waiting. Nil if the worker has no open poll.
    public var pollingFor: Duration?
    /// The time since the worker last made contact.
    public var sinceLastContact: Duration
    /// Whether several processes are polling under this worker's name.
    public var isNameShared: Bool

    public init(
        name: NodeName, info: WorkerInfo = WorkerInfo(), taskTypes: [String], queues: [String] = [], limit: UInt32,
        isStopping: Bool = false, pollingFor: Duration? = nil, sinceLastContact: Duration = .zero,
        isNameShared: Bool = false
    ) {
        self.name = name
        self.info = info
        self.taskTypes = taskTypes
        self.queues = queues
        self.limit = limit
        self.isStopping = isStopping
        self.pollingFor = pollingFor
        self.sinceLastContact = sinceLastContact
        self.isNameShared = isNameShared
    }

    /// The approximate encoded size, in bytes.
    public var cost: Int { (taskTypes + queues).reduce(512) { $0 + $1.utf8.count + 1 } }
}

/// A summary of the tasks that one worker has leased from one owner node.
public struct WorkerLeaseSummary: Hashable, Sendable {
    public struct Run: Hashable, Sendable {
        public var task: TaskID
        public var taskType: String
        public var since: Timestamp

        public init(task: TaskID, taskType: String, since: Timestamp) {
            self.task = task
            self.taskType = taskType
            self.since = since
        }
    }

    public var worker: NodeName
    /// The total number of leased tasks.
    public var count: UInt32
    /// The tasks that the worker has held the longest, at most `Limits.reportedWorkerRuns`.
    public var runs: [Run]

    public init(worker: NodeName, count: UInt32, runs: [Run]) {
        self.worker = worker
        self.count = count
        self.runs = runs
    }
}
