public import ApusPrimitives

/// A Paxos ballot number, which identifies one attempt to decide a view. Ballots are unique, because rounds increase
/// within a process and no two processes have the same name and generation. A restarted proposer has a higher
/// generation, so it need not persist its rounds.
public struct Ballot: Hashable, Comparable, Sendable, CustomStringConvertible {
    public var round: UInt64
    public var generation: Generation
    public var name: NodeName

    public init(round: UInt64, generation: Generation, name: NodeName) {
        self.round = round
        self.generation = generation
        self.name = name
    }

    public static func < (a: Ballot, b: Ballot) -> Bool {
        (a.round, a.generation, a.name) < (b.round, b.generation, b.name)
    }
    public var description: String { "\(round).\(generation).\(name)" }
}

/// The view that a voter has accepted, and the ballot that proposed the view.
public struct AcceptedView: Hashable, Sendable {
    public var ballot: Ballot
    public var view: View

    public init(ballot: Ballot, view: View) {
        self.ballot = ballot
        self.view = view
    }
}

/// A node's persistent Paxos state, stored in the `view` file of its data directory.
public struct VoterRecord: Hashable, Sendable {
    /// The generation of the process that wrote the record.
    public var generation: Generation
    /// The newest installed view, or nil if the node has not joined a cluster.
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

    /// Returns the generation for a starting process, which exceeds all earlier generations even if the wall clock was
    /// set back. The process must write and sync the generation before it sends any message.
    public func nextGeneration(millisecondsSince1970: UInt64) -> Generation {
        Generation(max(generation.rawValue &+ 1, millisecondsSince1970))
    }
}
