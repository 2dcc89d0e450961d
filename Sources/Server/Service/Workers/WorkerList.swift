public import ApusPrimitives

/// Who runs tasks: the slots of the nodes, and the workers of users.
public struct WorkerList: Sendable, Hashable {
    /// Ascending by name.
    public var nodes: [NodeSlots]
    /// The same.
    public var workers: [WorkerSummary]

    public init(nodes: [NodeSlots], workers: [WorkerSummary] = []) {
        self.nodes = nodes
        self.workers = workers
    }
}

/// A program of a user that asks nodes for tasks.
public struct WorkerSummary: Sendable, Hashable {
    public enum State: String, Sendable {
        case alive
        /// It takes nothing new, and finishes what it has.
        case stopping
        /// Nobody has heard of it for some seconds.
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
    /// Empty: it does not say.
    public var info: WorkerInfo
    public var taskTypes: [String]
    /// None: all.
    public var queues: [String]
    /// Of very many only some are listed.
    public var hasMoreTypes = false
    public var hasMoreQueues = false
    /// Tasks that it runs at a time; nil: not known.
    public var slots: Int?
    /// Tasks that it has.
    public var busy = 0
    /// Of these some, those that it has had for longest first.
    public var runningTasks: [RunningTask] = []
    /// Where it asked last; nil: only owners of its tasks know it.
    public var node: NodeName?
    /// How long ago it was heard of; nil: not known.
    public var timeSinceContact: Duration?
    /// Several processes ask under its name.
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
