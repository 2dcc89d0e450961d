public import ApusPrimitives
public import ApusTaskLedger

/// Tasks with keys, for the home of these keys to decide about: all or none.
public struct KeyedRequest: Hashable, Sendable {
    /// The ledger that the keys' shards belong to, as the asker's view says.
    public var home: LedgerID
    /// For those that are accepted.
    public var ids: [TaskID]
    /// Whether it was sent to this ledger before, under this id, and not answered.
    public var isResend: [Bool]
    public var specs: [TaskSpec]

    public init(home: LedgerID, ids: [TaskID], isResend: [Bool], specs: [TaskSpec]) {
        self.home = home
        self.ids = ids
        self.isResend = isResend
        self.specs = specs
    }
}

/// What a home answers.
public enum KeyedReply: Hashable, Sendable {
    /// Committed, in the order of the tasks.
    case decided([KeyedDecision], holders: [NodeName])
    case notHome
    case moving
    /// Seconds after which there may be room.
    case full(retryAfter: UInt32)
    /// The idempotency keys that it remembers take all the room that they may. Seconds after which some may go.
    case keysFull(retryAfter: UInt32)
    /// No room on its disk: in its data folder.
    case diskFull(directory: String)
    /// It may not accept anything now.
    case unavailable
}
