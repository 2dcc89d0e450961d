public import ApusAPIModel
public import ApusPrimitives
public import ApusService

/// The response body of `GET /health`.
public struct HealthDocument: EncodedDocument {
    /// The node's health: `healthy`, `degraded`, `draining` or `starting`.
    public var status: String
    public var node: String
    /// The number of live members in the view.
    public var members: Int
    public var workers: Int
    /// The number of pending tasks in the whole cluster.
    public var pendingTasks: UInt64
    /// The number of completed tasks that this node has recorded since it started.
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

/// A node's name and one-word status. This is the response body of `GET /livez`, `GET /readyz`, `POST
/// /api/cluster/drain` and `POST /api/cluster/leave`.
public struct StatusDocument: EncodedDocument {
    /// The node's status: `live`, `ready`, `draining` or `leaving`.
    public var status: String
    public var node: String

    public init(status: String, node: String) {
        self.status = status
        self.node = node
    }
}

/// The response body of `PUT /api/nodes/NODE/log-level`.
public struct LogLevelDocument: EncodedDocument {
    public var node: String
    public var level: String
    /// The number of seconds until the previous level is restored. Nil if the level stays until the next change.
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
