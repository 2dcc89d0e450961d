import ApusPrimitives
import ApusTaskLedger

/// Tracks how much disk space this node's large result files use, and how much they may use.
///
/// Result files may use half of the space that would be free if no result files existed. The other half is left for the
/// journal, because a node with a full disk accepts no tasks.
///
/// The limit does not cause results to be rejected for long. Before a task owner's results exceed its share of the
/// cluster's disk space, the owner evicts outcomes that are already in the registry.
struct ResultCapacity: Sendable {
    var count = 0
    var bytes = 0
    /// The free disk space, or nil if the volume does not report it.
    private var freeBytes: Int?
    /// The highest value that `limit` has had while the disk was not nearly full. It approximates the disk's normal
    /// capacity for results. Nil if the disk has been nearly full ever since this process started.
    private var highestLimit: Int?

    mutating func recordFreeBytes(_ freeBytes: Int?) {
        self.freeBytes = freeBytes
        if !isNearlyFull { highestLimit = max(highestLimit ?? 0, limit) }
    }

    var limit: Int { freeBytes.map { bytes / 2 + max(0, $0) / 2 } ?? Limits.storedResultBytes }

    func hasSpace(forBytes byteCount: Int) -> Bool { count < Limits.storedResults && bytes + byteCount <= limit }

    /// Whether too little space remains to be sure that another result fits.
    var isNearlyFull: Bool { !hasSpace(forBytes: max(Limits.resultBytes, limit / 16)) }

    /// The disk space that must be freed for `isNearlyFull` to end, unless the number of results is the cause.
    var missingBytes: Int { 2 * max(0, bytes + max(Limits.resultBytes, bytes / 15) - limit) }

    /// Returns the maximum number and total size of the large results of this node's tasks, if each result has
    /// `replicaCount` replicas. Assumes that other nodes have the same capacity as this node.
    ///
    /// - Parameter isAlsoInRegistry: Whether the Redis registry also stores the results. If false, an evicted result is
    ///   lost, so the quota does not shrink when other data fills the disk.
    func fileQuota(replicaCount: Int, isAlsoInRegistry: Bool) -> TaskOwner.FileQuota {
        // Use only three quarters of the capacity. The rest is headroom for result files that are no longer needed,
        // because the nodes that store such files delete them only after a delay.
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
