public import ApusAPIModel
public import ApusPrimitives
public import ApusService

/// Answer of `POST /api/dead-letters/retry` and `/purge`.
public struct DeadLetterChangeDocument: EncodedDocument {
    /// `retried` or `purged`: what was done to them.
    public var action: String
    public var count: Int
    /// Others that fit the filter, for which there is no room now.
    public var left: Int
    /// Others that fit the filter, and that a request by id would reject. Nil: of a version without it.
    public var rejected: Int?
    /// Nodes that did not answer, or whose tasks changed owners meanwhile: some may have been left out.
    public var missing: [String]
    /// Of the ids that were given: no dead letters, or not to be reached now. Nil: of a version without it.
    public var skipped: [TaskID]?
    /// Of a retry by a filter: what to ask for its outcome with.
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

/// The dead letters of a node, or of the cluster.
public struct DeadLetterStatsDocument: EncodedDocument {
    public var count: UInt64
    /// About how many bytes they take.
    public var bytes: UInt64
    /// When the oldest one failed.
    public var oldest: Timestamp?
    /// Given up since their nodes' processes began, since there were too many, or they were too old.
    public var dropped: UInt64

    init(_ deadLetters: NodeStatus.DeadLetters) {
        count = deadLetters.count
        bytes = deadLetters.bytes
        oldest = deadLetters.oldest
        dropped = deadLetters.dropped
    }
}

/// What has ended and is kept in the ledgers of the nodes, but for dead letters.
public struct RetainedOutcomesDocument: EncodedDocument {
    public var count: UInt64
    /// About how many bytes they take.
    public var bytes: UInt64
    /// Given up before their `result_ttl` since there were too many, though no registry has them, since their nodes'
    /// processes began.
    public var evicted: UInt64

    init(_ retention: NodeStatus.Retention) {
        count = retention.outcomes
        bytes = retention.outcomeBytes
        evicted = retention.evicted
    }
}
