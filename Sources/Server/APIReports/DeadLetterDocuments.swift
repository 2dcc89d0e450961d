public import ApusAPIModel
public import ApusPrimitives
public import ApusService

/// The response body of `POST /api/dead-letters/retry` and `POST /api/dead-letters/purge`.
public struct DeadLetterChangeDocument: EncodedDocument {
    /// The action that was applied: `retried` or `purged`.
    public var action: String
    public var count: Int
    /// The number of matching dead letters that were not processed because the cluster lacks capacity.
    public var left: Int
    /// The number of matching dead letters whose state does not allow the action. Nil in the response of a node that
    /// runs an older version.
    public var rejected: Int?
    /// Nodes that did not respond, or whose tasks changed owners during the request. Some of their dead letters may
    /// have been skipped.
    public var missing: [String]
    /// The requested IDs that are not dead letters or are currently unreachable. Nil in the response of a node that
    /// runs an older version.
    public var skipped: [TaskID]?
    /// The retry ID, with which a client can query the progress of a bulk retry.
    public var id: String?

    public init(_ outcome: DeadLetterChangeOutcome, isPurge: Bool) {
        action = isPurge ? "purged" : "retried"
        count = outcome.changed
        left = outcome.remaining
        rejected = outcome.rejected
        missing = outcome.missing.map(\.rawValue)
        skipped = []
        id = outcome.retry?.description
    }
}

/// Dead-letter statistics for one node or for the whole cluster.
public struct DeadLetterStatsDocument: EncodedDocument {
    public var count: UInt64
    /// The approximate size of the dead letters, in bytes.
    public var bytes: UInt64
    /// The time at which the oldest dead letter failed.
    public var oldest: Timestamp?
    /// The number of dead letters evicted because of capacity or age limits, since the node processes started.
    public var dropped: UInt64

    init(_ deadLetters: NodeStatus.DeadLetters) {
        count = deadLetters.count
        bytes = deadLetters.bytes
        oldest = deadLetters.oldest
        dropped = deadLetters.dropped
    }
}

/// Statistics for the finished tasks that the nodes keep in their ledgers, excluding dead letters.
public struct RetainedOutcomesDocument: EncodedDocument {
    public var count: UInt64
    /// The approximate size of the finished tasks, in bytes.
    public var bytes: UInt64
    /// The number of outcomes evicted for lack of capacity before their `result_ttl` and not stored in Redis, since the
    /// node processes started.
    public var evicted: UInt64

    init(_ retention: NodeStatus.Retention) {
        count = retention.outcomes
        bytes = retention.outcomeBytes
        evicted = retention.evicted
    }
}
