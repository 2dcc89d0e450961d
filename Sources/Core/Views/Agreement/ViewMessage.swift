public import ApusPrimitives

/// A one-way message of the view agreement protocol. Messages may be lost, delayed, duplicated or reordered.
public struct ViewMessage: Hashable, Sendable {
    /// The sender of a message. Voters are identified by node name *and* disk, not by process. A restarted voter can
    /// therefore vote immediately, unless its disk was wiped.
    public struct Sender: Hashable, Sendable {
        public var id: NodeID
        public var disk: StoreID
        /// The address for replies. A joining or restarted node may not be at the address that the view lists.
        public var address: Address

        public init(id: NodeID, disk: StoreID, address: Address) {
            self.id = id
            self.disk = disk
            self.address = address
        }

        public var voter: StoreHolder { StoreHolder(name: id.name, store: disk) }
    }

    public enum Body: Hashable, Sendable {
        /// Paxos phase 1: requests a promise to reject lower ballots, and the view that the voter has accepted, if any.
        case prepare(Ballot)
        case promise(Ballot, accepted: AcceptedView?)
        /// Paxos phase 2: requests that the voter accept this view.
        case propose(Ballot, View)
        case accepted(Ballot)
        /// The voter rejects the ballot, because it has promised the higher ballot `promised`.
        case reject(Ballot, promised: Ballot)
        /// Announces a view that has been decided.
        case decided(View)
        /// Requests a view later than the sender's view (`ViewMessage.number`), or a confirmation that no later view
        /// exists.
        case wantView
        /// Responds to `wantView` by confirming that the sender knows no view later than the requester's. `requester`
        /// is the generation of the requesting process. `isRunning` is false while the sender has not confirmed its own
        /// view, or is waiting for voters after a full cluster restart.
        case current(requester: Generation, isRunning: Bool)
    }

    /// The sender's cluster. Nil if the sender has not joined a cluster yet.
    public var cluster: ClusterID?
    public var sender: Sender
    /// The view number that the message refers to. For a Paxos message, this is the view being decided. For other
    /// messages, this is the sender's view, or 0 if it has none.
    ///
    /// A ballot for a forced view also uses the next consecutive number here, although the forced view itself has a
    /// higher number.
    public var number: UInt64
    public var body: Body

    public init(cluster: ClusterID?, sender: Sender, number: UInt64, body: Body) {
        self.cluster = cluster
        self.sender = sender
        self.number = number
        self.body = body
    }

    /// Returns whether this message is a request whose sender does not have view number `known` yet. A Paxos request
    /// for view n + 1 shows that its sender has view n.
    func isRequestFromNode(lackingViewNumber known: UInt64) -> Bool {
        switch body {
        case .prepare, .propose: number <= known
        case .wantView: number < known
        case .promise, .accepted, .reject, .decided, .current: false
        }
    }
}

extension ViewMessage.Body {
    /// A short description for logs, without the content of any view.
    public var brief: String {
        switch self {
        case .prepare(let ballot): "prepare \(ballot)"
        case .promise(let ballot, let accepted): "promise \(ballot), \(accepted == nil ? "free" : "bound")"
        case .propose(let ballot, _): "propose \(ballot)"
        case .accepted(let ballot): "accepted \(ballot)"
        case .reject(let ballot, let promised): "refuse \(ballot), promised \(promised)"
        case .decided(let view): "decided \(view.number)"
        case .wantView: "want view"
        case .current(_, let isRunning): "current, \(isRunning ? "running" : "cold")"
        }
    }
}
