public import ApusPrimitives

/// A primary's request to list a learner. Void in any view but the one it names: the learner held everything committed
/// when it was asked for, and the primary waits for it only until it installs a later view (rule R2).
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

/// A primary's complaint about a listed backup: its link has been down for a second, it is full, or it lags too far.
public struct UnreachableBackup: Hashable, Sendable {
    public var ledger: LedgerID
    public var view: UInt64
    public var term: Term
    public var backup: StoreHolder

    public init(ledger: LedgerID, view: UInt64, term: Term, backup: StoreHolder) {
        self.ledger = ledger
        self.view = view
        self.term = term
        self.backup = backup
    }
}

/// A primary's word that a ledger holds nothing any more, and takes nothing in.
public struct DrainedLedger: Hashable, Sendable {
    public var ledger: LedgerID
    public var view: UInt64
    public var term: Term
    /// All tasks that it had.
    public var counts: TaskCounts

    public init(ledger: LedgerID, view: UInt64, term: Term, counts: TaskCounts = TaskCounts()) {
        self.counts = counts
        self.ledger = ledger
        self.view = view
        self.term = term
    }
}

/// A primary's word that everything it knows of some key shards' keys is bound in the ledgers that these shards are to belong
/// to, and that it accepts nothing more for them in this view.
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

/// How far a replica has come: the term of its last entry, and its length.
public struct ReplicaPosition: Hashable, Sendable {
    public var ledger: LedgerID
    public var replica: StoreHolder
    public var term: Term
    public var sequence: UInt64

    public init(ledger: LedgerID, replica: StoreHolder, term: Term, sequence: UInt64) {
        self.ledger = ledger
        self.replica = replica
        self.term = term
        self.sequence = sequence
    }
}

/// What gossip says about one node: suspicion, never truth.
public struct ObservedNode: Hashable, Sendable {
    public enum Condition: Hashable, Sendable {
        case alive
        /// It may be gone: nothing is changed on its account.
        case suspect
        /// Gone without a word.
        case gone
        /// Gone as announced.
        case left
    }

    /// The newest generation known.
    public var id: NodeID
    public var profile: MemberProfile
    public var condition: Condition
    public var isDraining: Bool
    /// This generation's process is gone for certain: two saw it, or one where there was no other; or it has said
    /// itself that it leaves.
    public var isExitProven: Bool
    /// The observer's own machine has told it that the process is gone; or that has said itself that it leaves. Only this lets a
    /// minority go on: another machine's refusal may be that of a firewall.
    public var hasLocalExitProof: Bool
    /// It answers the observer now. What gossip says of it may be old: an observer that was stopped finds it unread.
    public var isLinked: Bool

    public init(
        id: NodeID, profile: MemberProfile, condition: Condition, isDraining: Bool = false, isExitProven: Bool = false,
        hasLocalExitProof: Bool? = nil, isLinked: Bool = true
    ) {
        self.id = id
        self.profile = profile
        self.condition = condition
        self.isDraining = isDraining
        self.isExitProven = isExitProven
        self.hasLocalExitProof = hasLocalExitProof ?? isExitProven
        self.isLinked = isLinked
    }
}

/// Everything that may call for another view, as one node sees it.
///
/// `nodes` contains the observer itself, alive and as it is now.
/// A member of the view that `nodes` does not mention, or mentions with an older generation, counts as a suspect: it
/// stays. After a cold start it is for the observer to call a member `.gone` that never showed up.
public struct Observations: Hashable, Sendable {
    /// The planner sorts them: one of each name.
    public var nodes: [ObservedNode]
    public var promotions: [LearnerPromotion]
    /// Learners that were asked for and failed since, though they may seem alive. A view is made even if nothing else
    /// in it changes, or the primary would wait for them for ever.
    public var failedPromotions: [LearnerPromotion]
    public var unreachableBackups: [UnreachableBackup]
    public var drainedLedgers: [DrainedLedger]
    /// What is to be changed in the settings.
    public var changes: [SettingsChange]
    public var shippedShards: [ShippedShards]
    /// Answers to `ViewPlanner.positionsWanted`.
    public var positions: [ReplicaPosition]
    /// What `TieBreaker` says: a mark that a view with two voters may carry, and whether the one that it carries is of
    /// no use any more.
    public var tieMarker: UInt64?
    public var isTieMarkerLost: Bool
    public var successions = SuccessionSupport.unsupported
    public var spareLedgers = Limits.spareLedgers

    public init(
        nodes: [ObservedNode] = [], promotions: [LearnerPromotion] = [], failedPromotions: [LearnerPromotion] = [],
        unreachableBackups: [UnreachableBackup] = [], drainedLedgers: [DrainedLedger] = [],
        changes: [SettingsChange] = [], shippedShards: [ShippedShards] = [], positions: [ReplicaPosition] = [],
        tieMarker: UInt64? = nil, isTieMarkerLost: Bool = false
    ) {
        self.nodes = nodes
        self.promotions = promotions
        self.failedPromotions = failedPromotions
        self.unreachableBackups = unreachableBackups
        self.drainedLedgers = drainedLedgers
        self.changes = changes
        self.shippedShards = shippedShards
        self.positions = positions
        self.tieMarker = tieMarker
        self.isTieMarkerLost = isTieMarkerLost
    }
}
