public import ApusPrimitives

/// A one-way message of the view agreement protocol. Messages may be lost, delayed, duplicated or reordered.
public struct ViewMessage: Hashable, Sendable {
    /// The sender of a message. Votes count by name *and* disk, regardless of generation, so a restarted voter can vote
    /// immediately unless its disk was wiped.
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
        /// Announces the decided view for `number`.
        case decided(View)
        /// The sender has view `number`, and requests a later view or a confirmation that none exists.
        case wantView
        /// Responds to the `wantView` of generation `requester`: the sender has view `number`, and knows no view later
        /// than the requester's. `isRunning` is false while the sender is unconfirmed or waiting after a cold start.
        case current(requester: Generation, isRunning: Bool)
    }

    /// The sender's cluster. Nil if the sender has not joined a cluster yet.
    public var cluster: ClusterID?
    public var sender: Sender
    /// The number of the view being decided, or of the view that the sender has (0 if none). A forced view's own number
    /// is higher than the number that it is decided in place of.
    public var number: UInt64
    public var body: Body

    public init(cluster: ClusterID?, sender: Sender, number: UInt64, body: Body) {
        self.cluster = cluster
        self.sender = sender
        self.number = number
        self.body = body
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
