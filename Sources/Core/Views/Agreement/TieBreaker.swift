public import ApusPrimitives

/// What the registry is good for when two voters have lost each other: the one that first claims the number of the next view
/// may decide it alone (`ViewAgreement+Alone`).
///
/// A registry is a cache. It may be emptied, or lose what it has: then the other one could claim the number again, and
/// the view would have two contents. So a claim counts only while a **mark** is there:
///
/// 1. Before a view with two voters is proposed, the proposer writes a mark of its own, a random key, into the
///    registry, once. A mark whose writing has failed is never used. The mark is a part of the proposed view.
/// 2. Who claims the number n + 1 looks afterwards whether the mark of view n is still there. If it is, nothing has
///    been lost since before view n was decided, the claims of n + 1 included. Looking writes another name where the
///    mark is missing, so that nothing makes it appear again.
/// 3. Claims outlive marks (`Limits.claimTTL`).
///
/// A mark serves any number of views. One that is missing, or a registry that cannot be reached, makes this node wish
/// for a view with another mark, or without one, while there are two to decide it; a registry that comes back is not
/// trusted before it has stayed for a while, longer each time that it did not. A registry that starts again and says so
/// is another one (`connected(isFresh:)`): it may have come back without the newest of what it held, but with the mark.
///
/// What remains: a store that restarts with older content while *no* process of a voter that holds a view of before is
/// connected, or that is replaced without its run id changing (a proxy), or that drops claims, which are younger,
/// before marks to make room. Redis must not evict keys of Apus.
public struct TieBreaker: Sendable {
    public enum Event: Hashable, Sendable {
        /// Calls have a chance. `isFresh`: the store is another one than before, or was emptied.
        case connected(isFresh: Bool)
        case disconnected
        /// - Parameter isVoter: whether this node votes about the next one.
        case installed(View, isVoter: Bool)
        /// What `ViewAgreement` asks for.
        case claim(number: UInt64, marker: UInt64)
        /// Whose name the key has, now that the question was put; nil: it could not be.
        case queryCompleted(Query, NodeName?)
        case tick
    }

    public enum Effect: Hashable, Sendable {
        /// Write the name under the key for so long, unless there is one, and say which is there: `.answered`.
        case query(Query)
        /// For `ViewAgreement.Event.claimGranted`.
        case granted(number: UInt64)
        /// The other one may go on without this node, or has.
        case taken(number: UInt64, by: NodeName)
        /// `mark` or `isLost` is another one: ask the planner.
        case changed
    }

    public struct Query: Hashable, Sendable {
        let id: UInt64
        /// A number of a view, or a mark: those have the highest bit.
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

    private static let written = sentinelName("mark")
    private static let missing = sentinelName("missing")

    private static func sentinelName(_ text: String) -> NodeName {
        guard let name = NodeName(text) else { preconditionFailure("\(text) is not a valid node name") }
        return name
    }

    private let myself: NodeName
    private var random: SeededGenerator
    private var lastQuery: UInt64 = 0
    private var pendingQueries: [UInt64: Purpose] = [:]  // Bound: questions that Redis has not answered.

    private var isConnected = false
    private var wasConnected = false
    private var view: View?
    private var isVoter = false
    /// Written, and in no view yet.
    private var spareMarker: UInt64?
    private var writeAt = Instant.zero
    private var checkAt = Instant.distantFuture
    /// The view's mark, if it was seen to be missing, or may have been.
    private var lostMarker: UInt64?
    /// Before that, no view is wished for that has a mark again.
    private var cooldownUntil = Instant.zero
    private var cooldown = Limits.tieCooldown
    private var isCoolingDown = false

    public init(_ myself: NodeName, seed: UInt64) {
        self.myself = myself
        random = SeededGenerator(seed: seed)
    }

    /// A mark for the next view.
    public func availableMarker(at now: Instant) -> UInt64? { isConnected && now >= cooldownUntil ? spareMarker : nil }

    /// Whether claims by the mark of the installed view do not count any more.
    public var isMarkerLost: Bool { view?.tieMarker.map { !isConnected || lostMarker == $0 } ?? false }

    /// When to send `.tick`; nil: nothing is due.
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
        case .claim(let number, let marker): claimViewNumber(number, marker, into: &effects)
        case .queryCompleted(let query, let name): handleQueryResult(query, name, at: now, into: &effects)
        case .tick: break
        }
        performDueActions(at: now, into: &effects)
    }

    /// There may be two voters soon.
    private var mayNeedMarker: Bool { view.map { $0.voters.count <= 3 } ?? false }
    private var isWriting: Bool { pendingQueries.values.contains { if case .write = $0 { true } else { false } } }

    private mutating func install(_ view: View, isVoter: Bool, at now: Instant) {
        let before = self.view
        self.view = view
        self.isVoter = isVoter
        // Somebody else had a reason.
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
            sendQuery(.write(marker: marker), marker, Self.written, Limits.tieMarkerTTL, into: &effects)
        }
        if now >= checkAt, let marker = view?.tieMarker {
            checkAt = now + Limits.tieMarkerCheckInterval
            sendQuery(.check(marker: marker), marker, Self.missing, Limits.tieMarkerTTL, into: &effects)
        }
    }

    private mutating func sendQuery(
        _ purpose: Purpose, _ key: UInt64, _ name: NodeName, _ ttl: Duration, into effects: inout [Effect]
    ) {
        lastQuery += 1
        pendingQueries[lastQuery] = purpose
        effects.append(.query(Query(id: lastQuery, key: key, name: name, ttl: ttl)))
    }

    private mutating func claimViewNumber(_ number: UInt64, _ marker: UInt64, into effects: inout [Effect]) {
        guard isConnected, !isMarkerLost, view?.tieMarker == marker, view?.number == number &- 1 else { return }
        let isPending = pendingQueries.values.contains {
            switch $0 {
            case .claim(number, _), .confirm(number, _): true
            case .claim, .confirm, .write, .check: false
            }
        }
        if !isPending {
            sendQuery(.claim(number: number, marker: marker), number, myself, Limits.claimTTL, into: &effects)
        }
    }

    private mutating func handleQueryResult(
        _ query: Query, _ name: NodeName?, at now: Instant, into effects: inout [Effect]
    ) {
        // Nil: it was put to a store that is not the one of now, or to a connection that is gone.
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
            handleMarkerCheck(marker, name, into: &effects)
            if name == Self.written, now - cooldownUntil > Limits.maximumTieCooldown { cooldown = Limits.tieCooldown }
        case .claim(let number, let marker):
            guard let name else { return }
            guard name == myself else { return effects.append(.taken(number: number, by: name)) }
            sendQuery(
                .confirm(number: number, marker: marker), marker, Self.missing, Limits.tieMarkerTTL, into: &effects)
        case .confirm(let number, let marker):
            handleMarkerCheck(marker, name, into: &effects)
            if name == Self.written { effects.append(.granted(number: number)) }
        }
    }

    private mutating func handleMarkerCheck(_ marker: UInt64, _ name: NodeName?, into effects: inout [Effect]) {
        guard let name, name != Self.written, view?.tieMarker == marker, lostMarker != marker else { return }
        lostMarker = marker
        effects.append(.changed)
    }
}

extension Limits {
    /// How long a mark is remembered by the registry. Afterwards it is lost, and another one takes its place.
    public static let tieMarkerTTL = Duration.seconds(30 * 86_400)
    /// How long a claim is: longer than any mark that was there when it was made.
    public static let claimTTL = tieMarkerTTL * 2
    /// How often it is looked whether the mark is still there.
    public static let tieMarkerCheckInterval = Duration.seconds(10)
    /// After a mark could not be written.
    public static let tieMarkerRetryDelay = Duration.seconds(1)
    /// How long a registry that was away has to stay before it counts again; doubles with every time.
    public static let tieCooldown = Duration.seconds(5)
    public static let maximumTieCooldown = Duration.seconds(600)
}
