public import ApusPrimitives

/// A member's request to a voter for the permit that a node needs to start tasks (rule R3).
public struct PermitRequest: Hashable, Sendable {
    public var requester: NodeID
    /// The number of the view that the requester has installed. The requester no longer starts tasks that this view or
    /// an earlier view took from it.
    public var view: UInt64
    /// The request's sequence number, by which the requester looks up the send time.
    public var number: UInt64

    public init(requester: NodeID, view: UInt64, number: UInt64) {
        self.requester = requester
        self.view = view
        self.number = number
    }
}

/// A voter's decision on a permit request.
public enum PermitVerdict: Hashable, Sendable {
    /// The voter has accepted no view that deposes the requester.
    case granted
    /// The voter may have voted to depose the requester, or does not know the requester.
    case withheld
    /// The requester's view is outdated. The requester must fetch view `newest` and try again.
    case outdated(newest: UInt64)
}

/// A voter's response to the permit request with the same `number`.
public struct PermitReply: Hashable, Sendable {
    public var number: UInt64
    /// The voter's disk ID. A voter whose disk was wiped does not count.
    public var disk: StoreID
    public var verdict: PermitVerdict
    /// Whether the voter allows a new member to take over an existing ledger as its founder (`View.successions`).
    /// Voters that run Apus 1.1 do not.
    public var supportsSuccession: Bool
    /// The voter's wall-clock time. Nil if the voter does not report it.
    public var time: Timestamp?

    public init(number: UInt64, disk: StoreID, verdict: PermitVerdict, supportsSuccession: Bool = false) {
        self.number = number
        self.disk = disk
        self.verdict = verdict
        self.supportsSuccession = supportsSuccession
    }
}

extension Limits {
    /// How long a permit stays valid after its request was sent (rule R3). Comments call this duration F.
    public static let permitLifetime = Duration.seconds(2)
    /// The interval at which a member requests a new permit.
    public static let permitRenewalInterval = permitLifetime / 4
    /// The longest gap between two event loop turns. A longer gap is a pause, which revokes the permit (rule R4).
    public static let permitPauseThreshold = permitLifetime / 2
    /// The wait until another node's permit has certainly expired: the permit lifetime plus 2% for clock drift.
    public static let fencingDelay = permitLifetime * 102 / 100
    /// The number of permit requests whose send times a member remembers. Responses to older requests are ignored.
    public static let permitRequests = 64
}
