public import ApusPrimitives
public import ApusService
public import ApusTaskLedger

/// The body of the 202 response to `POST /api/tasks`.
public struct AcceptedDocument: Hashable, Sendable, Decodable {
    public struct Durability: Hashable, Sendable, Decodable {
        /// How the task is stored: `replicated` (on all replicas), `degraded` (on fewer replicas than configured) or
        /// `local` (the cluster is configured for one replica).
        public var level: String
        /// The nodes that store the task, starting with the owner.
        public var holders: [String]

        init(level: String, holders: [String]) {
            self.level = level
            self.holders = holders
        }
    }

    public var id: TaskID
    public var status: String
    public var taskType: String
    public var queue: String
    public var priority: Int
    /// The node that owns the task.
    public var node: String
    public var durability: Durability
    public var createdAt: Timestamp
    /// Whether the submission was merged into an existing task. Nil if the request has no `unique` key, or repeats an
    /// earlier request with the same idempotency key.
    public var isCoalesced: Bool?

    enum CodingKeys: String, CodingKey {
        case id, status, queue, priority, node, durability
        case taskType = "task_type"
        case createdAt = "created_at"
        case isCoalesced = "taken_in"
    }

    public init(_ task: AcceptedTask, of spec: TaskSpec) {
        id = task.id
        status = task.status.name
        taskType = spec.type
        queue = spec.queue
        priority = Int(spec.priority.rawValue)
        node = task.owner.rawValue
        durability = Durability(level: task.durability.rawValue, holders: task.holders.map(\.rawValue))
        createdAt = task.createdAt
        isCoalesced = spec.unique == nil || task.isRepeated ? nil : task.isCoalesced
    }
}

extension AcceptedDocument: JSONWritable {
    public func write(to json: inout JSONWriter) {
        json.writeObject(keyedBy: CodingKeys.self) { object in
            object.writeMember(.id, id)
            object.writeMember(.status, status)
            object.writeMember(.taskType, taskType)
            object.writeMember(.queue, queue)
            object.writeMember(.priority, priority)
            object.writeMember(.node, node)
            object.writeMember(.durability, durability)
            object.writeMember(.createdAt, createdAt)
            if let isCoalesced { object.writeMember(.isCoalesced, isCoalesced) }
        }
    }
}

extension AcceptedDocument.Durability: JSONWritable {
    private enum CodingKeys: String, CodingKey { case level, holders }

    public func write(to json: inout JSONWriter) {
        json.writeObject(keyedBy: CodingKeys.self) { object in
            object.writeMember(.level, level)
            object.writeMember(.holders, holders)
        }
    }
}

extension Schemas {
    package static let accepted = object(
        [
            "id": uuid, "status": status, "task_type": string, "queue": string, "priority": count,
            "node": described(string, "The node that owns the task."),
            "durability": object([
                "level": described(
                    stringEnum(["replicated", "degraded", "local"]),
                    "`replicated` if all replicas were written, `degraded` if fewer were, or `local` if the cluster is configured for one replica."
                ),
                "holders": described(array(string), "The nodes that store the task, starting with the owner."),
            ]), "created_at": time,
            "taken_in": described(
                boolean, "Present with `unique`: whether the submission was merged into an existing task."),
        ], optional: ["taken_in"])
}
