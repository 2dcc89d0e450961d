public import ApusPrimitives
public import ApusTaskLedger

/// An accepted task, as described in the HTTP 202 response.
public struct AcceptedTask: Sendable, Hashable {
    public enum Durability: String, Sendable {
        /// The task is stored with the configured number of replicas.
        case replicated
        /// The task is stored on fewer nodes than required, because too few nodes are alive.
        case degraded
        /// The task is stored on one node, because the cluster is configured with one replica.
        case local
    }

    public var id: TaskID
    public var status: TaskStatus
    public var owner: NodeName
    public var durability: Durability
    /// The nodes that store the task, starting with the owner.
    public var holders: [NodeName]
    public var createdAt: Timestamp
    /// Whether this submission repeats an accepted request with the same idempotency key. If so, `status` is the task's
    /// initial status, not its current one.
    public var isRepeated: Bool
    /// Whether the submission was merged into an existing task that has the same deduplication key.
    public var isCoalesced = false

    public init(
        id: TaskID, status: TaskStatus, owner: NodeName, durability: Durability, holders: [NodeName],
        createdAt: Timestamp, isRepeated: Bool = false
    ) {
        self.id = id
        self.status = status
        self.owner = owner
        self.durability = durability
        self.holders = holders
        self.createdAt = createdAt
        self.isRepeated = isRepeated
    }
}

public enum SubmissionOutcome: Sendable, Hashable {
    case accepted(AcceptedTask)
    /// The task was not accepted.
    case rejected(SubmissionRejection)
}
