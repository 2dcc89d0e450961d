import ApusPrimitives
import ApusTaskLedger

/// The disk usage and the limit of the large results that a node stores as files.
///
/// Results may use half of the space that would be free without them. The journal needs the rest, because a node with a
/// full disk accepts no tasks. The limit does not cause lasting rejections: each owner evicts outcomes that are already
/// in the registry before its results exceed its share of the cluster's disks.
struct ResultCapacity: Sendable {
    var count = 0
    var bytes = 0
    /// The free disk space, or nil if the volume does not report it.
    private var freeBytes: Int?
    /// The highest limit so far. Nil if this process has only seen a nearly full disk, which does not reveal the normal
    /// capacity.
    private var highestLimit: Int?

    mutating func recordFreeBytes(_ freeBytes: Int?) {
        self.freeBytes = freeBytes
        if !isNearlyFull { highestLimit = max(highestLimit ?? 0, limit) }
    }

    var limit: Int { freeBytes.map { bytes / 2 + max(0, $0) / 2 } ?? Limits.storedResultBytes }

    func hasSpace(forBytes byteCount: Int) -> Bool { count < Limits.storedResults && bytes + byteCount <= limit }

    /// Whether the next result may not fit.
    var isNearlyFull: Bool { !hasSpace(forBytes: max(Limits.resultBytes, limit / 16)) }

    /// Returns the budget for the results of this node's tasks, given the number of replicas of each. Assumes that
    /// other nodes have the same capacity.
    ///
    /// - Parameter isArchived: Whether the registry also stores the results. If not, the budget does not shrink when
    ///   other data fills the disk, because eviction would lose results.
    func fileQuota(copies: Int, isArchived: Bool) -> TaskOwner.FileQuota {
        // Leave a quarter as headroom, because holders learn only after a delay that a result is no longer needed.
        TaskOwner.FileQuota(
            count: Limits.storedResults / 4 * 3 / copies,
            bytes: (isArchived ? limit : highestLimit ?? .max) / 4 * 3 / copies)
    }
}

extension Limits {
    /// The maximum number of result files on one node. Further results are stored on other nodes.
    static let storedResults = 100_000
    /// The size limit for result files if the volume does not report its free space.
    static let storedResultBytes = 8 << 30
}
