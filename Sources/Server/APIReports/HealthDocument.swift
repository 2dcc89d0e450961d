public import ApusAPIModel
public import ApusPrimitives
public import ApusService

/// Answer of `GET /health`.
public struct HealthDocument: EncodedDocument {
    /// `healthy`, `degraded`, `draining` or `starting`.
    public var status: String
    public var node: String
    /// Living members of the view.
    public var members: Int
    public var workers: Int
    /// Over the whole cluster.
    public var pendingTasks: UInt64
    /// Recorded by this node since it began.
    public var completedTasks: UInt64
    public var timestamp: Timestamp

    enum CodingKeys: String, CodingKey {
        case status, node, members, workers
        case pendingTasks = "pending_tasks"
        case completedTasks = "completed_tasks"
        case timestamp
    }

    public init(_ health: NodeHealth) {
        status = health.status.rawValue
        node = health.node.rawValue
        members = health.members
        workers = health.workers
        pendingTasks = health.pendingTasks
        completedTasks = health.completedTasks
        timestamp = health.timestamp
    }
}

/// Answer of `GET /livez`, `GET /readyz`, `POST /api/cluster/drain` and `/leave`: one word, and who says it.
public struct StatusDocument: EncodedDocument {
    /// `live`, `ready`, `draining` or `leaving`.
    public var status: String
    public var node: String

    public init(status: String, node: String) {
        self.status = status
        self.node = node
    }
}

/// Answer of `PUT /api/nodes/NODE/log-level`.
public struct LogLevelDocument: EncodedDocument {
    public var node: String
    public var level: String
    /// Seconds; nil: until the next change.
    public var duration: Double?

    enum CodingKeys: String, CodingKey {
        case node, level
        case duration = "for"
    }

    public init(node: NodeName, level: String, duration: Duration?) {
        self.node = node.rawValue
        self.level = level
        self.duration = duration.map { Double($0.milliseconds) / 1000 }
    }
}
