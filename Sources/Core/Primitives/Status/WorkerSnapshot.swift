/// A worker, as the node knows it at which it asks for tasks.
public struct WorkerSnapshot: Hashable, Sendable {
    public var name: NodeName
    public var info: WorkerInfo
    public var taskTypes: [String]
    /// None: all.
    public var queues: [String]
    /// How many tasks it would have at a time.
    public var limit: UInt32
    /// It takes nothing new, and finishes what it has.
    public var isStopping: Bool
    /// For how long its request has been waiting; nil: none does.
    public var pollingFor: Duration?
    /// Since when nobody has heard of it.
    public var sinceLastContact: Duration
    /// Several processes ask under its name.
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

    /// About how many bytes it takes in a message.
    public var cost: Int { (taskTypes + queues).reduce(512) { $0 + $1.utf8.count + 1 } }
}

/// What a worker has of the tasks of one owner.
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
    /// All that it has.
    public var count: UInt32
    /// Those that it has had for longest, `Limits.toldRuns` at most.
    public var runs: [Run]

    public init(worker: NodeName, count: UInt32, runs: [Run]) {
        self.worker = worker
        self.count = count
        self.runs = runs
    }
}
