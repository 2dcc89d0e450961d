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
    /// The highest value of `limit` observed while there was space for more results. Nil if the disk has been nearly
    /// full since this process started, so that its normal capacity is unknown.
    private var highestLimit: Int?

    mutating func recordFreeBytes(_ freeBytes: Int?) {
        self.freeBytes = freeBytes
        if !isNearlyFull { highestLimit = max(highestLimit ?? 0, limit) }
    }

    var limit: Int { freeBytes.map { bytes / 2 + max(0, $0) / 2 } ?? Limits.storedResultBytes }

    func hasSpace(forBytes byteCount: Int) -> Bool { count < Limits.storedResults && bytes + byteCount <= limit }

    /// Whether too little space remains to be sure that another result fits.
    var isNearlyFull: Bool { !hasSpace(forBytes: max(Limits.resultBytes, limit / 16)) }

    /// Returns how many result files and bytes this node's tasks may use, if each result has `replicaCount` replicas.
    /// Assumes that other nodes have the same capacity as this one.
    ///
    /// - Parameter isAlsoInRegistry: Whether the registry also stores the results. If not, the quota does not shrink
    ///   when other data fills the disk, because evicting results would lose them.
    func fileQuota(replicaCount: Int, isAlsoInRegistry: Bool) -> TaskOwner.FileQuota {
        // Leave a quarter as headroom, because the nodes that store a result learn only after a delay that it is no
        // longer needed.
        TaskOwner.FileQuota(
            count: Limits.storedResults / 4 * 3 / replicaCount,
            bytes: (isAlsoInRegistry ? limit : highestLimit ?? .max) / 4 * 3 / replicaCount)
    }
}

extension Limits {
    /// The maximum number of result files on one node. Further results are stored on other nodes.
    static let storedResults = 100_000
    /// The size limit for result files if the volume does not report its free space.
    static let storedResultBytes = 8 << 30
}
