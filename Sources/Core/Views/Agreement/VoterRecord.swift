public import ApusPrimitives

/// A node's persistent Paxos state, stored in the `view` file of its data directory.
public struct VoterRecord: Hashable, Sendable {
    /// The generation of the process that wrote the record.
    public var generation: Generation
    /// The newest decided view, or nil if the node has not joined a cluster.
    public var view: View?
    /// The highest Paxos ballot that this voter has promised in the vote on the next view, or nil if it has promised
    /// none. The voter rejects lower ballots. `accepted` belongs to the same vote.
    public var promised: Ballot?
    public var accepted: AcceptedView?

    public init(
        generation: Generation, view: View? = nil, promised: Ballot? = nil, accepted: AcceptedView? = nil
    ) {
        self.generation = generation
        self.view = view
        self.promised = promised
        self.accepted = accepted
    }

    /// The generation with which a running process rejoins. It must be synced before the process sends any message.
    public var nextGeneration: Generation { Generation(generation.rawValue &+ 1) }

    /// Returns the generation for a starting process, which exceeds the stored one even if the wall clock was set back.
    /// The process must write and sync the generation before it sends any message.
    public func startGeneration(at millisecondsSince1970: UInt64, using random: inout some RandomNumberGenerator)
        -> Generation
    {
        guard millisecondsSince1970 <= generation.rawValue else { return Generation(millisecondsSince1970) }
        // This record may be an old copy from which another process has started. With that process's generation, this
        // one would continue as primary without its entries. The step is at most a second, so that the clock catches up
        // with a node that keeps restarting.
        return Generation(generation.rawValue &+ .random(in: 1...1000, using: &random))
    }
}

/// Tracks the writes of a `VoterRecord`, and holds back each action until the record that it reflects is on disk.
///
/// Each write has a ticket, and tickets increase. The completion of a write also completes all earlier writes.
struct VoterRecordWrites: Sendable {
    enum Action {
        case send(ViewMessage, to: NodeName, address: Address)
        /// Counts this node's own vote in the ballot that this node is running.
        case count(ViewMessage)
        case install(View)
    }

    /// The maximum number of actions that can wait for a slow disk. Further replies are dropped, which Paxos tolerates
    /// like any lost message.
    static let maximumDeferredActions = 128

    private var lastTicket: UInt64 = 0
    private var durableTicket: UInt64 = 0
    /// Whether the record has changed since the last write began. Initially true, so that a new state machine always
    /// writes its record.
    private var isDirty = true
    /// The actions that wait for a write of the voter record, each with the number (ticket) of that write. Sorted by
    /// ticket.
    private var deferred: [(ticket: UInt64, action: Action)] = []

    mutating func markDirty() { isDirty = true }

    /// Returns the sequence number (ticket) for a new write of the voter record, or nil if the record has not changed.
    mutating func nextWriteTicketIfDirty() -> UInt64? {
        guard isDirty else { return nil }
        isDirty = false
        lastTicket += 1
        return lastTicket
    }

    mutating func markDurable(upTo ticket: UInt64) { durableTicket = max(durableTicket, min(ticket, lastTicket)) }

    /// Defers an action until the record, in its current state, is on disk.
    mutating func deferUntilDurable(_ action: Action) {
        if case .send = action, deferred.count >= Self.maximumDeferredActions { return }
        let ticket = isDirty ? lastTicket + 1 : lastTicket
        invariant(deferred.last?.ticket ?? 0 <= ticket, "an action for write \(ticket) is queued behind a later write")
        deferred.append((ticket, action))
    }

    /// Removes and returns the oldest deferred action if the record that it waits for is on disk. Otherwise returns
    /// nil.
    mutating func takeActionWhoseRecordIsDurable() -> Action? {
        guard let first = deferred.first, first.ticket <= durableTicket else { return nil }
        return deferred.removeFirst().action
    }

    /// Drops the deferred vote messages, but keeps the deferred view installations.
    mutating func dropDeferredVotes() {
        deferred.removeAll { if case .install = $0.action { false } else { true } }
    }
}
