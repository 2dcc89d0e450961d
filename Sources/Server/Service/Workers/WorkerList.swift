public import ApusPrimitives
public import ApusWire

/// Everything that runs tasks: the nodes' own slots and the external workers.
public struct WorkerList: Sendable {
    /// The slots of each node, sorted by node name.
    public var nodes: [NodeSlots]
    /// The external workers, sorted by name.
    public var workers: [ExternalWorker]
    /// The primary of each ledger, which owns the ledger's tasks.
    public var owners: [LedgerID: NodeName]  // Bound: one entry per ledger.

    public init(nodes: [NodeSlots], workers: [ExternalWorker] = [], owners: [LedgerID: NodeName] = [:]) {
        self.nodes = nodes
        self.workers = workers
        self.owners = owners
    }
}

/// The execution slots of one node.
public struct NodeSlots: Sendable {
    public var node: NodeName
    /// Whether the node responded. If false, its slots are unknown.
    public var isReachable: Bool
    /// The task in each slot, or nil if the slot is free.
    public var slots: [NodeStatus.Slot?]
    public var taskTypes: [String]

    public init(node: NodeName, isReachable: Bool, slots: [NodeStatus.Slot?], taskTypes: [String]) {
        self.node = node
        self.isReachable = isReachable
        self.slots = slots
        self.taskTypes = taskTypes
    }
}

/// A worker process: its snapshot from the node that it polls, joined with its leases from all owners.
public struct ExternalWorker: Sendable {
    public enum State: String, Sendable {
        case alive
        /// The worker is finishing its tasks and requests no new ones.
        case stopping
        /// No node has had contact with the worker for several seconds.
        case unresponsive = "silent"
    }

    public var name: NodeName
    public var state: State
    /// Nil if the worker is known only from its leases.
    public var snapshot: WorkerSnapshot?
    /// The node that the worker polled last, which reported `snapshot`.
    public var node: NodeName?
    /// The number of tasks that are leased to the worker.
    public var busy = 0
    /// The tasks that are leased to the worker, longest-running first. The list may be truncated; `busy` gives the full
    /// count.
    public var runningTasks: [WorkerLeaseSummary.Run] = []

    public init(name: NodeName, state: State, snapshot: WorkerSnapshot? = nil, node: NodeName? = nil) {
        self.name = name
        self.state = state
        self.snapshot = snapshot
        self.node = node
    }

    /// The number of tasks that the worker can run concurrently. Nil if unknown.
    public var slots: Int? { snapshot.map { Int($0.info.slots ?? $0.limit) } }

    /// Returns whether the worker might run tasks of this type. A list of types that was truncated is assumed to match.
    public func serves(taskType: String) -> Bool {
        guard let types = snapshot?.taskTypes else { return false }
        return types.contains(taskType) || types.count == Limits.reportedWorkerTypes
    }

    /// Returns whether the worker might run tasks of this queue and type. A list of queues that was truncated is
    /// assumed to match.
    public func serves(_ kind: TaskKind) -> Bool {
        guard serves(taskType: kind.type), let queues = snapshot?.queues else { return false }
        return queues.isEmpty || queues.contains(kind.queue) || queues.count == Limits.reportedWorkerTypes
    }
}
