public import ApusPrimitives

/// A member of a view: one generation of a node.
public struct Member: Hashable, Sendable {
    public var id: NodeID
    public var profile: MemberProfile
    /// Whether the member is handing over its work in order to leave. A process never stops draining, so the view
    /// records the flag. Nodes that plan later views then know it even if gossip has not reached them yet.
    public var isDraining: Bool
    /// Whether the member has given up its ledgers, replicas and vote until its disk or its links work again
    /// (`ImpairmentPolicy`). It keeps its leases. The flag is set only while all members run a release that knows it.
    public var isImpaired = false

    public init(id: NodeID, profile: MemberProfile, isDraining: Bool = false) {
        self.id = id
        self.profile = profile
        self.isDraining = isDraining
    }

    /// Whether the member may own ledgers, hold replicas and vote.
    public var isInService: Bool { !isDraining && !isImpaired }
    /// The member's identity as a ledger replica.
    public var replica: StoreHolder { StoreHolder(name: id.name, store: profile.store) }
    /// The member's identity as a voter.
    public var voter: StoreHolder { StoreHolder(name: id.name, store: profile.disk) }
}

/// The primary and the secondaries of one ledger.
public struct LedgerAssignment: Hashable, Sendable {
    public var id: LedgerID
    /// The ledger's term, which increases whenever the primary changes or restarts.
    public var term: Term
    public var primary: StoreHolder
    /// The replicas other than the primary, sorted by name.
    public var secondaries: [StoreHolder]
    /// The member that last had the ledger as its home. See `View+Succession.swift`.
    public var founder: StoreHolder

    public init(id: LedgerID, term: Term, primary: StoreHolder, secondaries: [StoreHolder], founder: StoreHolder) {
        self.id = id
        self.term = term
        self.primary = primary
        self.secondaries = secondaries
        self.founder = founder
    }

    /// The primary, followed by the secondaries.
    public var replicas: [StoreHolder] { [primary] + secondaries }
    public func hasReplica(on node: NodeName) -> Bool {
        primary.name == node || secondaries.contains { $0.name == node }
    }
}

/// A ledger that a view removed because all of its replicas are known to be lost.
public struct LedgerLoss: Hashable, Sendable {
    public var ledger: LedgerID
    /// The ledger's last primary.
    public var primary: NodeName
    /// The number of the view that removed the ledger.
    public var view: UInt64

    public init(ledger: LedgerID, primary: NodeName, view: UInt64) {
        self.ledger = ledger
        self.primary = primary
        self.view = view
    }
}

/// The numbered cluster configuration. Only a view defines the members, the voters, and each ledger's primary and
/// secondaries (rule R1).
///
/// The voters of view n choose view n + 1 by single-decree Paxos, so each number identifies exactly one view. Every
/// decision that must be unique derives from the view, while gossip only reports suspected failures. A forced view
/// (`ForcedViews.swift`) follows view n without a majority, and has a much higher number.
///
/// `validate` checks these invariants:
/// - Members, voters and secondaries are sorted by name, without duplicate names.
/// - There are 1 to `Limits.voters` voters, and each voter is a member with the same disk.
/// - A tiebreak marker is present only if there are two voters.
/// - Exits are sorted, and are not members.
/// - Ledger IDs are sorted, at least 1, and below `nextLedger`.
/// - There are `Limits.keyShards` shards. Each belongs to a listed ledger, or to ledger 0 if there are no ledgers.
/// - Moves are sorted by shard, and each targets a listed ledger other than the shard's current ledger.
///
/// Replicas need not be members. A ledger without a living, complete replica stays listed, but is unavailable.
public struct View: Hashable, Sendable {
    private struct Fields: Hashable, Sendable {
        var number: UInt64
        var cluster: ClusterID
        var members: [Member]
        var voters: [StoreHolder]
        var ledgers: [LedgerAssignment]
        var nextLedger: LedgerID
        var shards: [LedgerID]
        var moves: [ShardMove]
        var settings: ClusterSettings
        var losses: [LedgerLoss]
        var exits: [NodeID]
        var tieMarker: UInt64?
        var retired = Retired()
        var missing = MissingMembers()
    }

    /// Always one element. All copies of a view share it until one of them changes, so that a copy costs one retain. Every
    /// request reads the node's view several times.
    private var storage: [Fields]

    public var number: UInt64 {
        get { storage[0].number }
        _modify { yield &storage[0].number }
    }
    public var cluster: ClusterID {
        get { storage[0].cluster }
        _modify { yield &storage[0].cluster }
    }
    public var members: [Member] {
        get { storage[0].members }
        _modify { yield &storage[0].members }
    }
    public var voters: [StoreHolder] {
        get { storage[0].voters }
        _modify { yield &storage[0].voters }
    }
    public var ledgers: [LedgerAssignment] {
        get { storage[0].ledgers }
        _modify { yield &storage[0].ledgers }
    }
    public var nextLedger: LedgerID {
        get { storage[0].nextLedger }
        _modify { yield &storage[0].nextLedger }
    }
    /// The ledger of each key shard, indexed by shard.
    public var shards: [LedgerID] {
        get { storage[0].shards }
        _modify { yield &storage[0].shards }
    }
    /// The planned shard moves. A shard moves only if it is listed here, and only after its ledger's primary reports
    /// that the handover is complete (`ShardPlan`).
    public var moves: [ShardMove] {
        get { storage[0].moves }
        _modify { yield &storage[0].moves }
    }
    public var settings: ClusterSettings {
        get { storage[0].settings }
        _modify { yield &storage[0].settings }
    }
    /// The most recently lost ledgers, oldest first. At most `Limits.lostLedgers`.
    public var losses: [LedgerLoss] {
        get { storage[0].losses }
        _modify { yield &storage[0].losses }
    }
    /// The members that this view removed and whose processes have provably exited, sorted by ID. Their tasks can
    /// restart without the usual wait for their permits to expire (rule R3). A change of this list alone never causes a
    /// new view.
    public var exits: [NodeID] {
        get { storage[0].exits }
        _modify { yield &storage[0].exits }
    }
    /// A random registry key that a two-voter cluster uses to detect data loss in the registry. While the key exists,
    /// the registry can be trusted to break a tie between the voters (`TieBreaker`). If nil, a voter can continue alone
    /// only if the other voter has provably exited.
    public var tieMarker: UInt64? {
        get { storage[0].tieMarker }
        _modify { yield &storage[0].tieMarker }
    }
    /// The task counts of deleted ledgers, kept so that the cluster's totals never decrease.
    public var retired: Retired {
        get { storage[0].retired }
        _modify { yield &storage[0].retired }
    }
    public var missing: MissingMembers {
        get { storage[0].missing }
        _modify { yield &storage[0].missing }
    }

    /// The task counts of deleted ledgers, on which nodes need not agree. Any two values compare as equal, because
    /// earlier releases omit the counts, and their copy of a view must still equal this release's copy.
    public struct Retired: Hashable, Sendable {
        public var counts = TaskCounts()

        public static func == (a: Retired, b: Retired) -> Bool { true }
        public func hash(into hasher: inout Hasher) {}
    }

    public init(
        number: UInt64, cluster: ClusterID, members: [Member], voters: [StoreHolder], ledgers: [LedgerAssignment],
        nextLedger: LedgerID, shards: [LedgerID], moves: [ShardMove] = [], settings: ClusterSettings,
        losses: [LedgerLoss] = [],
        exits: [NodeID] = [], tieMarker: UInt64? = nil
    ) {
        storage = [
            Fields(
                number: number, cluster: cluster, members: members, voters: voters, ledgers: ledgers,
                nextLedger: nextLedger, shards: shards, moves: moves, settings: settings, losses: losses, exits: exits,
                tieMarker: tieMarker)
        ]
    }

    public func member(_ name: NodeName) -> Member? { members.first { $0.id.name == name } }
    public func member(_ id: NodeID) -> Member? { members.first { $0.id == id } }
    /// Returns the ledger that holds the shard's keys, or nil if the view has no ledgers.
    public func homeLedger(of shard: KeyShard) -> LedgerAssignment? { ledger(shards[shard.rawValue]) }
    /// The ledger in which each node accepts new tasks: the newest one of which it is both founder and primary.
    public var homeLedgers: [StoreHolder: LedgerID] {
        Dictionary(ledgers.lazy.filter { $0.founder == $0.primary }.map { ($0.primary, $0.id) }, uniquingKeysWith: max)
    }
    public func shards(of ledger: LedgerID) -> Set<KeyShard> {
        Set(shards.indices.lazy.filter { shards[$0] == ledger }.map { KeyShard(rawValue: $0) })
    }
    public func shardMoves(from ledger: LedgerID) -> [ShardMove] {
        moves.filter { shards[$0.shard.rawValue] == ledger }
    }
    public func shards(movingTo ledger: LedgerID) -> Set<KeyShard> {
        Set(moves.filter { $0.to == ledger }.map(\.shard))
    }
    public func ledger(_ id: LedgerID) -> LedgerAssignment? { ledgers.first { $0.id == id } }

    /// Returns whether the ledger's primary is a member, and still has the data store that holds the ledger. If not,
    /// requests for the ledger's tasks get a 503 response.
    public func isAvailable(_ ledger: LedgerAssignment) -> Bool {
        member(ledger.primary.name)?.replica == ledger.primary
    }

    /// The number of voters that form a majority.
    public var majority: Int { voters.count / 2 + 1 }
}
