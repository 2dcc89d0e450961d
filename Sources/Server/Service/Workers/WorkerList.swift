public import ApusPrimitives

/// Everything that runs tasks: the nodes' own slots and the external workers.
public struct WorkerList: Sendable, Hashable {
    /// The slots of each node, sorted by node name.
    public var nodes: [NodeSlots]
    /// The external workers, sorted by name.
    public var workers: [WorkerSummary]

    public init(nodes: [NodeSlots], workers: [WorkerSummary] = []) {
        self.nodes = nodes
        self.workers = workers
    }
}

/// The state of an external worker process that leases tasks from the nodes.
public struct WorkerSummary: Sendable, Hashable {
    public enum State: String, Sendable {
        case alive
        /// The worker is finishing its tasks and requests no new ones.
        case stopping
        /// No node has had contact with the worker for several seconds.
        case unresponsive = "silent"
    }

    public struct RunningTask: Sendable, Hashable {
        public var task: TaskID
        public var taskType: String
        public var since: Timestamp

        public init(task: TaskID, taskType: String, since: Timestamp) {
            self.task = task
            self.taskType = taskType
            self.since = since
        }
    }

    public var name: NodeName
    public var state: State
    /// The metadata that the worker reports about itself. Empty if the worker reports none.
    public var info: WorkerInfo
    public var taskTypes: [String]
    /// The queues that the worker serves. Empty means all queues.
    public var queues: [String]
    /// Whether `taskTypes` was truncated, so that the worker serves more types than are listed.
    public var hasMoreTypes = false
    public var hasMoreQueues = false
    /// The number of tasks that the worker can run concurrently. Nil if unknown.
    public var slots: Int?
    /// The number of tasks that are leased to the worker.
    public var busy = 0
    /// The tasks that are leased to the worker, longest-running first. The list may be truncated; `busy` gives the full
    /// count.
    public var runningTasks: [RunningTask] = []
    /// The node that the worker polled last. Nil if the worker is known only from its leases.
    public var node: NodeName?
    /// The time since the worker's last request. Nil if unknown.
    public var timeSinceContact: Duration?
    /// Whether several processes are using this worker name.
    public var isNameShared = false

    public init(
        name: NodeName, state: State, info: WorkerInfo = WorkerInfo(), taskTypes: [String] = [], queues: [String] = [],
        slots: Int? = nil, node: NodeName? = nil, timeSinceContact: Duration? = nil, isNameShared: Bool = false
    ) {
        self.name = name
        self.state = state
        self.info = info
        self.taskTypes = taskTypes
        self.queues = queues
        self.slots = slots
        self.node = node
        self.timeSinceContact = timeSinceContact
        self.isNameShared = isNameShared
    }
}
