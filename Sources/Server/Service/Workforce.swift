public import ApusPrimitives

/// Who runs tasks: the slots of the nodes, and the workers of users.
public struct Workforce: Sendable, Hashable {
    /// Ascending by name.
    public var nodes: [NodeWorkers]
    /// The same.
    public var workers: [WorkerSummary]

    public init(nodes: [NodeWorkers], workers: [WorkerSummary] = []) {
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
        case silent
    }

    public struct Run: Sendable, Hashable {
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
    public var card: WorkerCard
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
    public var runs: [Run] = []
    /// Where it asked last; nil: only owners of its tasks know it.
    public var node: NodeName?
    /// How long ago it was heard of; nil: not known.
    public var silence: Duration?
    /// Several processes ask under its name.
    public var isShared = false

    public init(
        name: NodeName, state: State, card: WorkerCard = WorkerCard(), taskTypes: [String] = [], queues: [String] = [],
        slots: Int? = nil, node: NodeName? = nil, silence: Duration? = nil, isShared: Bool = false
    ) {
        self.name = name
        self.state = state
        self.card = card
        self.taskTypes = taskTypes
        self.queues = queues
        self.slots = slots
        self.node = node
        self.silence = silence
        self.isShared = isShared
    }
}
