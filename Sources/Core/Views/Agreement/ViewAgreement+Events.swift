public import ApusPrimitives

/// The inputs and outputs of `ViewAgreement.handle`.
extension ViewAgreement {
    public enum Event: Sendable {
        /// Bootstraps a cluster that contains only this node. Ignored if the node already has a view.
        ///
        /// `storedLedgers` are the ledgers that the node's journal already holds, each with the highest term that it
        /// has seen. The first of them gets the key shards.
        case found(ClusterID, ClusterSettings, storedLedgers: [(id: LedgerID, term: Term)] = [])
        case received(ViewMessage)
        /// The disk write that `.persist` requested with this ticket number, or a later write, has completed.
        case persisted(ticket: UInt64)
        /// A node of the same cluster reported the number of its view.
        case viewNumberSeen(viewNumber: UInt64, from: NodeName, address: Address)
        /// The current list of all nodes that gossip knows.
        case peers([Peer])
        /// The view that `ViewPlanner` has computed to follow the installed view, or nil if no change is needed. The
        /// view has the next number, or outbids a forced view (`ForcedViews.swift`). The caller must send this event again after every
        /// `.install`, because a view with an outdated number is dropped.
        case desired(View?)
        /// The response to `.claim`: this node has reserved the next view number in the registry, and may decide that
        /// view alone. The registry still has the view's marker key, so it has lost no earlier reservation.
        case claimGranted(number: UInt64)
        /// An operator declared that the missing voters will not return, so this view takes effect without a vote. The
        /// view must come from `ViewPlanner.recoveryView`.
        case force(View)
        /// The time in `nextDeadline` has passed. Sending this event early is harmless.
        case tick
    }

    public enum Effect: Hashable, Sendable {
        /// Requests that the record be written and synced. The caller then sends `.persisted(ticket:)`.
        case persist(VoterRecord, ticket: UInt64)
        case send(ViewMessage, to: NodeName, address: Address)
        /// Requests that the message be applied to the record in the voter's data directory (`ExitedVoter.handle`). The
        /// caller passes the reply to `.received`, or drops the message if it cannot lock that directory.
        case deliverToExitedVoter(ExitedVoter, ViewMessage)
        /// The view is decided and stored on this node's disk. View numbers increase, but may skip values.
        case install(View)
        /// This process has confirmed that its view is current, so `isConfirmed` is now true.
        case confirmed
        /// The wait for all voters after a full cluster restart is over, so voters that are still missing may be
        /// removed.
        case coldStartEnded
        /// Requests that this view number be claimed in the registry to break a tie between two voters
        /// (`TieBreaker.Event.claim`). The effect repeats until the claim is granted or no longer needed.
        case claim(number: UInt64, marker: UInt64)
        /// A peer's message was invalid and was ignored. The caller should log the reason.
        case rejected(Rejection, from: NodeName)
    }

    /// The newest generation of a node, according to gossip.
    public struct Peer: Hashable, Sendable {
        public var id: NodeID
        public var disk: StoreID
        public var address: Address
        /// Whether gossip considers the node alive. Suspects count as alive.
        public var isAlive: Bool
        /// Whether this node's own machine confirmed the peer's exit, or the peer announced that it left. Evidence from
        /// another machine does not count, because a firewall can make a process there appear to have exited.
        public var hasLocalExitProof: Bool

        public init(id: NodeID, disk: StoreID, address: Address, isAlive: Bool, hasLocalExitProof: Bool = false) {
            self.id = id
            self.disk = disk
            self.address = address
            self.isAlive = isAlive
            self.hasLocalExitProof = hasLocalExitProof
        }

        var name: NodeName { id.name }
        var voter: StoreHolder { StoreHolder(name: id.name, store: disk) }
    }

    public enum Rejection: Hashable, Sendable {
        /// The sender belongs to another cluster.
        case foreignCluster(ClusterID)
        case invalidView(ViewError)
        /// A peer has a different view with the same number as this node's view. Either consensus failed, or one of the
        /// views was forced without a majority.
        case conflictingView(number: UInt64, digest: UInt64)
        /// Two different views were proposed in one ballot.
        case conflictingProposal(Ballot)
    }
}
