public import ApusPrimitives

/// A member's request to a voter for the permit that a node needs to start tasks (rule R3).
public struct PermitRequest: Hashable, Sendable {
    public var requester: NodeID
    /// The number of the view that the requester has installed. The requester thereby confirms that it no longer starts
    /// any task that views up to this number have reassigned to other nodes.
    public var view: UInt64
    /// The request's sequence number. The reply repeats the number, so that the requester can look up when it sent the
    /// request.
    public var number: UInt64

    public init(requester: NodeID, view: UInt64, number: UInt64) {
        self.requester = requester
        self.view = view
        self.number = number
    }
}

/// A voter's decision on a permit request.
public enum PermitVerdict: Hashable, Sendable {
    /// The permit is granted, because the voter has accepted no view that removes the requester or reassigns its
    /// ledgers.
    case granted
    /// The permit is denied, because the voter does not know the requester, or may have voted to remove it or reassign
    /// its ledgers.
    case withheld
    /// The requester's view is outdated. The requester must fetch view `newest` and try again.
    case outdated(newest: UInt64)
}

/// A voter's response to the permit request with the same `number`.
public struct PermitReply: Hashable, Sendable {
    public var number: UInt64
    /// The ID of the voter's disk. The reply is ignored if the view lists another disk for that voter, such as after
    /// the disk was wiped.
    public var disk: StoreID
    public var verdict: PermitVerdict
    /// Whether the voter accepts views in which a member takes over an existing ledger. Only Apus 1.4 reads this.
    public var supportsSuccession: Bool
    /// The voter's wall-clock time. Nil if the voter does not report it.
    public var time: Timestamp?
    /// The absolute path of the voter's data directory (see `ExitedVoter`). Nil if the voter does not report it.
    public var directory: String?

    public init(number: UInt64, disk: StoreID, verdict: PermitVerdict, supportsSuccession: Bool = false) {
        self.number = number
        self.disk = disk
        self.verdict = verdict
        self.supportsSuccession = supportsSuccession
    }
}

extension Limits {
    /// How long a permit to start tasks stays valid after its request was sent (rule R3). Other comments call this
    /// duration F.
    public static let permitLifetime = Duration.seconds(2)
    /// The interval at which a member requests a new permit.
    public static let permitRenewalInterval = permitLifetime / 4
    /// The longest allowed gap between two event loop turns. A longer gap means that the process was paused, which
    /// revokes its permit to start tasks (rule R4).
    public static let permitPauseThreshold = permitLifetime / 2
    /// The wait until another node's permit has certainly expired: the permit lifetime plus 2% for clock drift.
    public static let fencingDelay = permitLifetime * 102 / 100
    /// The number of permit requests whose send times a member remembers. Responses to older requests are ignored.
    public static let permitRequests = 64
}
