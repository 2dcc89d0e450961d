public import ApusPrimitives

/// Tracks whether this node holds a permit to start tasks. A permit needs a recent grant from a majority of the voters
/// (rule R3), and a pause of the process revokes it (rule R4).
///
/// The node sends a newly numbered request to all voters of its view every `Limits.permitRenewalInterval`. A grant
/// counts from when its request was *sent*, because the voter may have granted it immediately and voted to replace this
/// node just afterwards.
///
/// | State | Ends when |
/// | --- | --- |
/// | not a member: no installed view lists this process | a view that lists this process is installed |
/// | waiting | a majority has granted requests that were sent within `Limits.permitLifetime` |
/// | valid until `expiresAt` | the permit expires, the process pauses, or a view changes the voters or removes this process |
///
/// - `install` keeps the grants of voters that remain voters with the same disk. `PermitPolicy` explains why this is
///   safe.
/// - `revokeAfterProcessPause` invalidates all earlier requests, including those whose responses are in flight, so a
///   majority must grant a later request.
/// - The node's own grant counts like any other. A sole voter needs no peer, and a two-voter cluster needs both voters.
///
/// Instants come from a clock that keeps running while the machine sleeps (CLOCK_BOOTTIME). If that clock stops anyway,
/// safety relies on `revokeAfterProcessPause`.
public struct StartPermit: Sendable {
    private struct Grant: Sendable {
        var voter: StoreHolder
        /// The send time of the newest request that the voter granted.
        var sentAt: Instant
    }

    private var isMember = false
    private var voters: [StoreHolder] = []
    private var grants: [Grant] = []
    /// The requests sent within the last `Limits.permitLifetime`, sorted by number.
    private var requests: [(number: UInt64, at: Instant)] = []
    private var lastNumber: UInt64 = 0

    public init() {}

    /// Updates the voters and this node's membership from a new view. The caller must already have given up the ledgers
    /// and leases that the view reassigns to other nodes.
    public mutating func install(_ view: View, as localNode: NodeID) {
        isMember = view.member(localNode) != nil
        voters = view.voters
        grants.removeAll { !view.voters.contains($0.voter) }
        if !isMember { revoke() }
    }

    /// Records that a permit request is sent now, and returns the request's number.
    public mutating func issueRequestNumber(at now: Instant) -> UInt64 {
        requests.removeAll { now - $0.at >= Limits.permitLifetime }
        if requests.count >= Limits.permitRequests { requests.removeFirst() }
        lastNumber += 1
        requests.append((lastNumber, now))
        return lastNumber
    }

    /// Records that a voter granted request `number`. Ignores the grant if the sender is not a voter, or the request
    /// has expired or was revoked.
    public mutating func recordGrant(forRequest number: UInt64, by voter: StoreHolder) {
        guard isMember, voters.contains(voter), let request = requests.first(where: { $0.number == number }) else {
            return
        }
        if let index = grants.firstIndex(where: { $0.voter == voter }) {
            grants[index].sentAt = max(grants[index].sentAt, request.at)
        } else {
            grants.append(Grant(voter: voter, sentAt: request.at))
        }
    }

    /// Revokes the permit after the event loop stalled for longer than `Limits.permitPauseThreshold`, because the
    /// cluster may have replaced this node in the meantime.
    public mutating func revokeAfterProcessPause() { revoke() }

    /// Revokes the permit by discarding all grants and pending requests. Called, for example, when the process
    /// continues under a new generation number.
    public mutating func revoke() {
        grants.removeAll()
        requests.removeAll()
    }

    /// The number of voters that form a majority.
    private var majority: Int { voters.count / 2 + 1 }

    /// When the permit expires, after which no task may start. Nil if this node is not a member, or no majority has
    /// granted a request.
    public var expiresAt: Instant? {
        guard isMember, grants.count >= majority else { return nil }
        // Take the newest grants that form a majority. The permit expires with the oldest of those grants.
        // There are few voters, and this runs in every turn, so it counts instead of sorting.
        let renewals = grants.lazy.map(\.sentAt)
        return renewals.filter { time in renewals.count { $0 >= time } >= majority }.max().map {
            $0 + Limits.permitLifetime
        }
    }

    public func isValid(at now: Instant) -> Bool { expiresAt.map { now < $0 } ?? false }

    /// Returns how many voters currently grant the permit, and how many are needed for a majority.
    public func quorumProgress(at now: Instant) -> (responded: Int, needed: Int) {
        (grants.count { now - $0.sentAt < Limits.permitLifetime }, majority)
    }
}
