public import ApusPrimitives
public import ApusService
import ApusWire

/// The response body of `GET /api/workers`: every node's execution slots, and the external workers.
public struct WorkersDocument: ResponseDocument {
    public struct Node: ResponseDocument {
        @Field("node") public var node: String
        /// Whether the node responded. If false, `slots` is empty.
        @Field("reachable") public var isReachable: Bool
        @Field("task_types") public var taskTypes: [String]
        @Field("slots") public var slots: [Slot]

        public init() {}

        init(_ node: NodeSlots, owners: [LedgerID: NodeName]) {
            self.node = node.node.rawValue
            isReachable = node.isReachable
            taskTypes = node.taskTypes
            slots = node.slots.enumerated().map { Slot(index: $0, running: $1, owners: owners) }
        }
    }

    public struct Slot: ResponseDocument {
        @Field("slot") public var slot: Int
        @Field("busy") public var isBusy: Bool
        /// The ID of the task that runs in this slot. Nil if the slot is free.
        @Field("task_id") public var taskID: TaskID?
        @Field("task_type") public var taskType: String?
        @Field("queue") public var queue: String?
        @Field("owner") public var owner: String?
        @Field("since") public var since: Timestamp?

        public init() {}
    }

    /// The total number of slots on the nodes that responded.
    @Field("slots") public var slots: Int
    @Field("busy") public var busy: Int
    @Field("nodes") public var nodes: [Node]
    @Field("workers", "Worker processes that requested tasks in the last 10 minutes.", whenNil: .olderNode)
    public var workers: [WorkerDocument]?

    public init() {}

    public init(_ workerList: WorkerList) {
        workers = workerList.workers.map(WorkerDocument.init)
        nodes = workerList.nodes.map { Node($0, owners: workerList.owners) }
        slots = nodes.reduce(0) { $0 + $1.slots.count }
        busy = nodes.reduce(0) { $0 + $1.slots.count(where: \.isBusy) }
    }
}

extension WorkersDocument.Slot {
    init(index: Int, running: NodeStatus.Slot?, owners: [LedgerID: NodeName]) {
        slot = index
        isBusy = running != nil
        taskID = running?.task
        taskType = running?.taskType
        queue = running?.queue
        owner = running.flatMap { owners[$0.ledger]?.rawValue }
        since = running?.since
    }
}

extension WorkersDocument {
    /// Removes all task IDs, because a token that is restricted to certain queues or task types must not learn the IDs
    /// of other tasks.
    public mutating func removeTaskIDs() {
        for node in nodes.indices {
            for slot in nodes[node].slots.indices { nodes[node].slots[slot].taskID = nil }
        }
        for worker in (workers ?? []).indices { workers?[worker].running = [] }
    }
}
