public import ApusPrimitives

/// Uses the registry to break the tie when two voters lose contact. The voter that first claims the next view number
/// may decide that view alone (`ViewAgreement+WithoutMajority.swift`).
///
/// The registry is a cache, and may be flushed or lose data. The other voter could then claim the same number, and the
/// number would identify two different views. A claim is therefore valid only while a **marker** exists:
///
/// 1. Before proposing a view with two voters, the proposer writes its own marker, a random key, to the registry once.
///    A marker whose write failed is never used. The proposed view contains the marker.
/// 2. After claiming number n + 1, a voter checks that the marker of view n still exists. If so, the registry has lost
///    nothing since before view n was decided, including any claim of n + 1. If the marker is missing, the check writes
///    another value under its key, so that the marker cannot reappear.
/// 3. Claims expire later than markers (`Limits.claimTTL`).
///
/// One marker can serve any number of views. If the marker is missing or the registry is unreachable, this node
/// requests a view with a new marker or none, while both voters can still decide it. A reconnected registry is trusted
/// only after a cooldown, which grows with each disconnection. A registry that reports a restart counts as a different
/// registry (`connected(isFresh:)`), because it may have restored the marker but lost newer claims.
///
/// Three risks remain. The registry may restart with older data while *no* voter process that holds an earlier view is
/// connected. The registry may be replaced without a change of its run ID, as behind a proxy. Or the registry may evict
/// claims before the older markers, so Redis must be configured not to evict Apus's keys.
public struct TieBreaker: Sendable {
    public enum Event: Hashable, Sendable {
        /// The registry is reachable. `isFresh` is true if the registry was replaced or flushed.
        case connected(isFresh: Bool)
        case disconnected
        /// This node installed a view. `isVoter` is true if this node votes on the next view.
        case installed(View, isVoter: Bool)
        /// `ViewAgreement` requests that this node reserve view `number` in the registry, so that it can decide that
        /// view alone. The reservation is valid only if the key `marker` still exists, which proves that the registry
        /// has lost no data.
        case claim(number: UInt64, marker: UInt64)
        /// A registry query finished. The `NodeName` is the value now stored under the query's key, or nil if the query
        /// failed.
        case queryCompleted(Query, NodeName?)
        case tick
    }

    public enum Effect: Hashable, Sendable {
        /// Requests that `Query.name` be stored in the registry under `Query.key` with the query's TTL, unless the key
        /// exists. The caller reports the key's resulting value with `.queryCompleted`.
        case query(Query)
        /// This node has reserved view `number` in the registry, and may decide that view alone. The caller forwards
        /// this as `ViewAgreement.Event.claimGranted`.
        case granted(number: UInt64)
        /// The other voter reserved view `number` in the registry first, and may already have decided that view without
        /// this node.
        case taken(number: UInt64, by: NodeName)
        /// `availableMarker(at:)` or `isMarkerLost` may have changed, so the caller must run the planner again.
        case changed
    }

    public struct Query: Hashable, Sendable {
        let id: UInt64
        /// The registry key to write. The key is either a view number to reserve, or a random marker whose presence
        /// later proves that the registry has lost no data. Markers have the highest bit set.
        public let key: UInt64
        public let name: NodeName
        public let ttl: Duration
    }

    private enum Purpose: Hashable, Sendable {
        case write(marker: UInt64)
        case check(marker: UInt64)
        case claim(number: UInt64, marker: UInt64)
        case confirm(number: UInt64, marker: UInt64)
    }

    private static let written = makeSentinelNodeName("mark")
    private static let missing = makeSentinelNodeName("missing")

    private static func makeSentinelNodeName(_ text: String) -> NodeName {
        guard let name = NodeName(text) else { preconditionFailure("\(text) is not a valid node name") }
        return name
    }

    private let myself: NodeName
    private var random: SeededGenerator
    private var lastQuery: UInt64 = 0
    private var pendingQueries: [UInt64: Purpose] = [:]  // Bound: one entry per Redis query in flight.

    private var isConnected = false
    private var wasConnected = false
    private var view: View?
    private var isVoter = false
    /// A marker (a random registry key that detects data loss) that is already written to the registry, and is ready
    /// for use in a future view. Nil if there is none.
    private var spareMarker: UInt64?
    private var writeAt = Instant.zero
    private var checkAt = Instant.distantFuture
    /// The installed view's marker (a random registry key that detects data loss), if the registry has lost it or may
    /// have lost it. Otherwise nil.
    private var lostMarker: UInt64?
    /// The end of the cooldown after the registry has reconnected. Until then, this node does not propose views that
    /// rely on the registry to break ties.
    private var cooldownUntil = Instant.zero
    private var cooldown = Limits.tieCooldown
    private var isCoolingDown = false

    public init(_ myself: NodeName, seed: UInt64) {
        self.myself = myself
        random = SeededGenerator(seed: seed)
    }

    /// Returns the marker (a random registry key that detects data loss) for the next two-voter view, or nil if no
    /// marker is usable now.
    public func availableMarker(at now: Instant) -> UInt64? { isConnected && now >= cooldownUntil ? spareMarker : nil }

    /// Whether the registry cannot be trusted to break a tie in the installed view. True if the registry is
    /// unreachable, or has lost the marker key that the view uses to detect data loss.
    public var isMarkerLost: Bool { view?.tieMarker.map { !isConnected || lostMarker == $0 } ?? false }

    /// The time at which the next `.tick` is due. Nil if nothing is scheduled.
    public var nextDeadline: Instant? {
        guard isConnected, isVoter, mayNeedMarker else { return nil }
        var due = checkAt
        if spareMarker == nil, !isWriting { due = min(due, writeAt) }
        if isCoolingDown { due = min(due, cooldownUntil) }
        return due == .distantFuture ? nil : due
    }

    public mutating func handle(_ event: Event, at now: Instant, into effects: inout [Effect]) {
        switch event {
        case .connected(let isFresh):
            if !isConnected, wasConnected { beginCooldown(at: now) }
            if isFresh {
                pendingQueries.removeAll()
                spareMarker = nil
                lostMarker = view?.tieMarker
            }
            (isConnected, wasConnected) = (true, true)
            effects.append(.changed)
        case .disconnected:
            guard isConnected else { return }
            isConnected = false
            pendingQueries.removeAll()
            effects.append(.changed)
        case .installed(let view, let isVoter): install(view, isVoter: isVoter, at: now)
        case .claim(let number, let marker): claimViewNumber(number, marker: marker, into: &effects)
        case .queryCompleted(let query, let name): handleQueryResult(query, storedValue: name, at: now, into: &effects)
        case .tick: break
        }
        performDueActions(at: now, into: &effects)
    }

    /// Whether the next view may have exactly two voters, and so need a registry key (marker) for breaking ties. True
    /// if the installed view has at most three voters.
    private var mayNeedMarker: Bool { view.map { $0.voters.count <= 3 } ?? false }
    private var isWriting: Bool { pendingQueries.values.contains { if case .write = $0 { true } else { false } } }

    private mutating func install(_ view: View, isVoter: Bool, at now: Instant) {
        let before = self.view
        self.view = view
        self.isVoter = isVoter
        // The new view no longer uses the registry to break ties, although this node is connected. The other node must
        // have lost its registry connection, so wait before proposing to use the registry again.
        if before?.tieMarker != nil, view.tieMarker == nil, view.voters.count == 2, isConnected {
            beginCooldown(at: now)
        }
        guard view.tieMarker != before?.tieMarker else { return }
        lostMarker = nil
        if view.tieMarker == spareMarker { spareMarker = nil }
        checkAt = view.tieMarker == nil ? .distantFuture : now
    }

    private mutating func beginCooldown(at now: Instant) {
        cooldownUntil = now + cooldown
        cooldown = min(cooldown * 2, Limits.maximumTieCooldown)
        isCoolingDown = true
    }

    private mutating func performDueActions(at now: Instant, into effects: inout [Effect]) {
        if isCoolingDown, now >= cooldownUntil {
            isCoolingDown = false
            effects.append(.changed)
        }
        guard isConnected, isVoter, mayNeedMarker else { return }
        if spareMarker == nil, !isWriting, now >= writeAt {
            let marker = random.next() | 1 << 63
            sendRegistryQuery(
                for: .write(marker: marker), key: marker, valueIfAbsent: Self.written, ttl: Limits.tieMarkerTTL,
                into: &effects)
        }
        if now >= checkAt, let marker = view?.tieMarker {
            checkAt = now + Limits.tieMarkerCheckInterval
            sendRegistryQuery(
                for: .check(marker: marker), key: marker, valueIfAbsent: Self.missing, ttl: Limits.tieMarkerTTL,
                into: &effects)
        }
    }

    private mutating func sendRegistryQuery(
        for purpose: Purpose, key: UInt64, valueIfAbsent: NodeName, ttl: Duration, into effects: inout [Effect]
    ) {
        lastQuery += 1
        pendingQueries[lastQuery] = purpose
        effects.append(.query(Query(id: lastQuery, key: key, name: valueIfAbsent, ttl: ttl)))
    }

    private mutating func claimViewNumber(_ number: UInt64, marker: UInt64, into effects: inout [Effect]) {
        guard isConnected, !isMarkerLost, view?.tieMarker == marker, view?.number == number &- 1 else { return }
        let isPending = pendingQueries.values.contains {
            switch $0 {
            case .claim(number, _), .confirm(number, _): true
            case .claim, .confirm, .write, .check: false
            }
        }
        if !isPending {
            sendRegistryQuery(
                for: .claim(number: number, marker: marker), key: number, valueIfAbsent: myself, ttl: Limits.claimTTL,
                into: &effects)
        }
    }

    private mutating func handleQueryResult(
        _ query: Query, storedValue name: NodeName?, at now: Instant, into effects: inout [Effect]
    ) {
        // Ignores the result of a query that was sent to a replaced registry or over a closed connection.
        guard let purpose = pendingQueries.removeValue(forKey: query.id) else { return }
        switch purpose {
        case .write(let marker):
            if name == Self.written {
                spareMarker = marker
                effects.append(.changed)
            } else {
                writeAt = now + Limits.tieMarkerRetryDelay
            }
        case .check(let marker):
            detectLostMarker(marker, storedValue: name, into: &effects)
            if name == Self.written, now - cooldownUntil > Limits.maximumTieCooldown { cooldown = Limits.tieCooldown }
        case .claim(let number, let marker):
            guard let name else { return }
            guard name == myself else { return effects.append(.taken(number: number, by: name)) }
            sendRegistryQuery(
                for: .confirm(number: number, marker: marker), key: marker, valueIfAbsent: Self.missing,
                ttl: Limits.tieMarkerTTL, into: &effects)
        case .confirm(let number, let marker):
            detectLostMarker(marker, storedValue: name, into: &effects)
            if name == Self.written { effects.append(.granted(number: number)) }
        }
    }

    private mutating func detectLostMarker(_ marker: UInt64, storedValue name: NodeName?, into effects: inout [Effect])
    {
        guard let name, name != Self.written, view?.tieMarker == marker, lostMarker != marker else { return }
        lostMarker = marker
        effects.append(.changed)
    }
}

extension Limits {
    /// The TTL of a tiebreak marker, the registry key that proves that the registry has lost no data. An expired marker
    /// counts as lost, and is replaced.
    public static let tieMarkerTTL = Duration.seconds(30 * 86_400)
    /// The TTL of the registry key with which a voter reserves a view number to break a tie. The key must outlive every
    /// marker key (`tieMarkerTTL`) that existed when it was written, because a surviving marker is taken as proof that
    /// no reservation was lost.
    public static let claimTTL = tieMarkerTTL * 2
    /// The interval between checks that the registry still has the view's marker key, whose absence indicates data
    /// loss.
    public static let tieMarkerCheckInterval = Duration.seconds(10)
    /// The delay before retrying a failed write of a marker key, the registry key that detects data loss.
    public static let tieMarkerRetryDelay = Duration.seconds(1)
    /// How long a reconnected registry must stay connected before it is trusted to break ties again. The wait doubles
    /// with each reconnection.
    public static let tieCooldown = Duration.seconds(5)
    public static let maximumTieCooldown = Duration.seconds(600)
}
