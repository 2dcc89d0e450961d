public import ApusPrimitives

/// A primary's request to promote a learner (a replica that was catching up) to a secondary. The learner held all
/// committed entries when the request was made.
///
/// The request is valid only in the view that it names, because commits wait for the learner only until the primary
/// installs a later view (rule R2).
public struct LearnerPromotion: Hashable, Sendable {
    public var ledger: LedgerID
    public var view: UInt64
    public var term: Term
    public var learner: StoreHolder

    public init(ledger: LedgerID, view: UInt64, term: Term, learner: StoreHolder) {
        self.ledger = ledger
        self.view = view
        self.term = term
        self.learner = learner
    }
}

/// A primary's report that a secondary is unusable: its link has been down for a second, it is full, or it lags
/// too far behind.
public struct UnreachableSecondary: Hashable, Sendable {
    public var ledger: LedgerID
    public var view: UInt64
    public var term: Term
    public var secondary: StoreHolder

    public init(ledger: LedgerID, view: UInt64, term: Term, secondary: StoreHolder) {
        self.ledger = ledger
        self.view = view
        self.term = term
        self.secondary = secondary
    }
}

/// A primary's report that it has stepped down, so that the ledger needs a new term under the owner that `move` names.
public struct LedgerHandover: Hashable, Sendable {
    public var move: LedgerMove
    /// The term that has ended.
    public var term: Term

    public init(move: LedgerMove, term: Term) {
        self.move = move
        self.term = term
    }
}

/// A primary's report that a ledger is empty and accepts no more tasks.
public struct DrainedLedger: Hashable, Sendable {
    public var ledger: LedgerID
    public var view: UInt64
    public var term: Term
    /// The counts of all tasks that the ledger ever held.
    public var counts: TaskCounts

    public init(ledger: LedgerID, view: UInt64, term: Term, counts: TaskCounts = TaskCounts()) {
        self.counts = counts
        self.ledger = ledger
        self.view = view
        self.term = term
    }
}

/// A primary's report that it has sent all idempotency keys of some shards to the ledgers that take over those shards.
/// The primary accepts no new keys for those shards during the view that the report names.
public struct ShippedShards: Hashable, Sendable {
    public var ledger: LedgerID
    public var view: UInt64
    public var term: Term
    public var moves: [ShardMove]

    public init(ledger: LedgerID, view: UInt64, term: Term, moves: [ShardMove]) {
        self.ledger = ledger
        self.view = view
        self.term = term
        self.moves = moves
    }
}

/// A replica's log position: the term of its last entry, and its length.
public struct ReplicaPosition: Hashable, Sendable {
    public var ledger: LedgerID
    public var replica: StoreHolder
    public var term: Term
    public var sequence: UInt64
    /// False if the replica was read from disk at startup and has not caught up with a primary since. See
    /// `ReplicaComparison`.
    public var isVerified: Bool

    public init(ledger: LedgerID, replica: StoreHolder, term: Term, sequence: UInt64, isVerified: Bool = true) {
        self.isVerified = isVerified
        self.ledger = ledger
        self.replica = replica
        self.term = term
        self.sequence = sequence
    }
}

/// The state of one node according to gossip, which may be wrong.
public struct ObservedNode: Hashable, Sendable {
    public enum Condition: Hashable, Sendable {
        case alive
        /// The node may have failed. The planner makes no change because of a suspicion.
        case suspect
        /// The node disappeared without notice.
        case gone
        /// The node announced that it left.
        case left
    }

    /// The node's newest known generation.
    public var id: NodeID
    public var profile: MemberProfile
    public var condition: Condition
    public var isDraining: Bool
    /// Whether this process of the node has certainly stopped. True if the node announced that it left, or if two
    /// members observed its exit. One observer is enough if no other member remained.
    public var isExitProven: Bool
    /// Whether the node currently responds to direct messages from the observing node. Gossip alone may be stale,
    /// because a process that was paused reads old datagrams when it resumes.
    public var isLinked: Bool
    public var zone: ZoneAnnouncement

    public init(
        id: NodeID, profile: MemberProfile, condition: Condition, isDraining: Bool = false, isExitProven: Bool = false,
        isLinked: Bool = true, zone: ZoneAnnouncement = .announced(nil)
    ) {
        self.id = id
        self.profile = profile
        self.condition = condition
        self.isDraining = isDraining
        self.isExitProven = isExitProven
        self.isLinked = isLinked
        self.zone = zone
    }
}

/// One node's observations of everything that may require a new view.
///
/// `nodes` includes the observer itself, as alive and with its current profile. A member that is missing from `nodes`,
/// or appears with an older generation, counts as a suspect and stays in the view. After a cold start, the observer
/// must mark members that never appeared as `.gone`.
public struct Observations: Hashable, Sendable {
    /// The known nodes in any order. The planner uses the newest generation of each name.
    public var nodes: [ObservedNode]
    public var promotions: [LearnerPromotion] = []
    /// The promotion requests whose new replicas (learners) have since failed, even if gossip reports their nodes as
    /// alive. Each one requires a new view even without other changes, because the primary's commits would otherwise
    /// wait for the learner forever.
    public var failedPromotions: [LearnerPromotion] = []
    public var unreachableSecondaries: [UnreachableSecondary] = []
    public var drainedLedgers: [DrainedLedger] = []
    /// The requested settings changes.
    public var changes: [SettingsChange] = []
    public var shippedShards: [ShippedShards] = []
    /// The log positions of the replicas that `ViewPlanner.replicasToQuery` returned, as reported by the processes in
    /// `nodes`.
    public var positions: [ReplicaPosition] = []
    /// The random registry key that a new two-voter view can use to detect data loss in the registry when it breaks
    /// ties (see `TieBreaker`). Nil if no such key is available.
    public var tieMarker: UInt64?
    public var isTieMarkerLost = false
    public var handovers: [LedgerHandover] = []
    /// The members that have asked to be marked as impaired, and those that have asked to return to service.
    public var impaired: [NodeID] = []
    public var recovered: [NodeID] = []
    /// The processes that have long failed to report their log positions.
    public var silent: [NodeID] = []
    /// The entries of `View.missing` that an operator has dismissed.
    public var dismissed: [NodeID] = []
    /// The wall-clock time, which dates the new entries of `View.missing` and never causes a view.
    public var time = Timestamp(milliseconds: 0)

    public init(nodes: [ObservedNode] = []) {
        self.nodes = nodes
    }
}
