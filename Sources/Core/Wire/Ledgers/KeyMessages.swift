public import ApusPrimitives
public import ApusTaskLedger

/// A request to accept tasks that have idempotency or ordering keys. The request goes to the node that is responsible
/// for those keys. That node either returns a decision for every task, or rejects the whole request.
public struct KeyedRequest: Hashable, Sendable {
    /// The ledger that is responsible for the tasks' idempotency or ordering keys, according to the sender's view.
    public var home: LedgerID
    /// The ID that each task gets if it is accepted.
    public var ids: [TaskID]
    /// For each task, whether an earlier request to this ledger carried the same task ID and got no response.
    public var isResend: [Bool]
    public var specs: [TaskSpec]

    public init(home: LedgerID, ids: [TaskID], isResend: [Bool], specs: [TaskSpec]) {
        self.home = home
        self.ids = ids
        self.isResend = isResend
        self.specs = specs
    }
}

/// The response to a `KeyedRequest`, from the node that holds the tasks' keys.
public enum KeyedReply: Hashable, Sendable {
    /// The committed decision for each task, in request order. `holders` names the nodes that store the tasks.
    case decided([KeyedDecision], holders: [NodeName])
    case notHome
    case moving
    /// The node has no capacity for the tasks. The sender may retry after `retryAfter` seconds.
    case full(retryAfter: UInt32)
    /// The node's idempotency keys have reached their size limit. The sender may retry after `retryAfter` seconds, when
    /// some keys may have expired.
    case keysFull(retryAfter: UInt32)
    /// The disk that holds the node's data directory is full.
    case diskFull(directory: String)
    /// The node is currently not allowed to accept tasks.
    case unavailable
}
