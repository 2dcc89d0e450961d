public import ApusAPIModel
public import ApusPrimitives
public import ApusService

/// The response body of `GET /api/workers`: every node's execution slots, and the external workers.
public struct WorkersDocument: EncodedDocument {
    public struct Node: EncodedDocument {
        public var node: String
        /// Whether the node responded. If false, `slots` is empty.
        public var isReachable: Bool
        public var taskTypes: [String]
        public var slots: [Slot]

        enum CodingKeys: String, CodingKey {
            case node
            case isReachable = "reachable"
            case taskTypes = "task_types"
            case slots
        }
    }

    public struct Slot: EncodedDocument {
        public var slot: Int
        public var isBusy: Bool
        /// The ID of the task that runs in this slot. Nil if the slot is free.
        public var taskID: TaskID?
        public var taskType: String?
        public var queue: String?
        public var owner: String?
        public var since: Timestamp?

        enum CodingKeys: String, CodingKey {
            case slot
            case isBusy = "busy"
            case taskID = "task_id"
            case taskType = "task_type"
            case queue, owner, since
        }
    }

    /// The total number of slots on the nodes that responded.
    public var slots: Int
    public var busy: Int
    public var nodes: [Node]
    /// The external workers. Nil in the response of a node that runs an older version.
    public var workers: [WorkerDocument]?

    public init(_ workerList: WorkerList) {
        workers = workerList.workers.map(WorkerDocument.init)
        nodes = workerList.nodes.map { node in
            Node(
                node: node.node.rawValue, isReachable: node.isReachable, taskTypes: node.taskTypes,
                slots: node.slots.map(Slot.init))
        }
        slots = nodes.reduce(0) { $0 + $1.slots.count }
        busy = nodes.reduce(0) { $0 + $1.slots.count(where: \.isBusy) }
    }
}

extension WorkersDocument.Slot {
    init(_ slot: NodeSlots.Slot) {
        self.slot = slot.index
        isBusy = slot.task != nil
        taskID = slot.task
        taskType = slot.taskType
        queue = slot.queue
        owner = slot.owner?.rawValue
        since = slot.since
    }
}

extension WorkersDocument {
    /// Removes all task IDs, because a restricted token must not learn the IDs of tasks outside its patterns.
    public mutating func removeTaskIDs() {
        for node in nodes.indices {
            for slot in nodes[node].slots.indices { nodes[node].slots[slot].taskID = nil }
        }
        for worker in (workers ?? []).indices { workers?[worker].running = [] }
    }
}
