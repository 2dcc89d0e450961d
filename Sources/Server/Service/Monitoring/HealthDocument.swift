public import ApusPrimitives

/// The response body of `GET /health`.
public struct HealthDocument: ResponseDocument {
    public enum Status: String, Sendable {
        case healthy
        /// The node is working, but something needs attention.
        case degraded
        case draining
        case starting
    }

    @Field("status", schema: Schemas.stringEnum(["healthy", "degraded", "draining", "starting"]))
    public var status: String
    @Field("node") public var node: String
    /// The number of live cluster members that this node knows of.
    @Field("members") public var members: Int
    @Field("slots", "The number of this node's own slots.", whenNil: .olderNode) public var slots: Int?
    @Field("workers", "The former name of `slots`. /api/workers lists the workers.") public var workers: Int
    /// The number of ready tasks in the whole cluster, including those that are paused or throttled.
    @Field("pending_tasks") public var pendingTasks: UInt64
    /// The number of completed tasks that this node has recorded since it started.
    @Field("completed_tasks") public var completedTasks: UInt64
    @Field("timestamp") public var timestamp: Timestamp

    public init() {}

    public init(
        status: Status, node: NodeName, members: Int, slots: Int, pendingTasks: UInt64, completedTasks: UInt64,
        timestamp: Timestamp
    ) {
        self.status = status.rawValue
        self.node = node.rawValue
        self.members = members
        self.slots = slots
        workers = slots
        self.pendingTasks = pendingTasks
        self.completedTasks = completedTasks
        self.timestamp = timestamp
    }
}
