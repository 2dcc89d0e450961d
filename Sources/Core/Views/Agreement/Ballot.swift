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
