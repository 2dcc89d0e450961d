public import ApusPrimitives
public import ApusTaskLedger

/// A request that the home node of some keys accept tasks with those keys. The home decides all of the tasks or none.
public struct KeyedRequest: Hashable, Sendable {
    /// The ledger that holds the keys' shards, according to the sender's view.
    public var home: LedgerID
    /// The ID that each task gets if it is accepted.
    public var ids: [TaskID]
    /// For each task, whether it was sent to this ledger before with the same ID and got no response.
    public var isResend: [Bool]
    public var specs: [TaskSpec]

    public init(home: LedgerID, ids: [TaskID], isResend: [Bool], specs: [TaskSpec]) {
        self.home = home
        self.ids = ids
        self.isResend = isResend
        self.specs = specs
    }
}

/// A home node's response to a `KeyedRequest`.
public enum KeyedReply: Hashable, Sendable {
    /// The decisions are committed, and are listed in the order of the tasks.
    case decided([KeyedDecision], holders: [NodeName])
    case notHome
    case moving
    /// The home has no capacity for the tasks, and may have some after `retryAfter` seconds.
    case full(retryAfter: UInt32)
    /// The home's idempotency keys have reached their size limit, and some may expire after `retryAfter` seconds.
    case keysFull(retryAfter: UInt32)
    /// The disk that holds the home's data directory is full.
    case diskFull(directory: String)
    /// The home is currently not allowed to accept tasks.
    case unavailable
}
