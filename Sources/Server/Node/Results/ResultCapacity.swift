import ApusPrimitives
import ApusTaskLedger

/// What the results that a node keeps as files take on its disk, and what they may.
///
/// They may take half of the room that there would be without them: the journal needs the rest, and a full disk takes no tasks.
/// Nobody refuses results in the long run for that: each owner lets go of outcomes that the registry has before those of its
/// tasks take more than its share of the cluster's disks.
struct ResultCapacity: Sendable {
    var count = 0
    var bytes = 0
    /// Bytes that the disk has left; nil: it does not say.
    private var freeBytes: Int?
    /// The greatest limit so far; nil: this process has only seen a disk without room, which says nothing of what there was.
    private var highestLimit: Int?

    mutating func recordFreeBytes(_ freeBytes: Int?) {
        self.freeBytes = freeBytes
        if !isNearlyFull { highestLimit = max(highestLimit ?? 0, limit) }
    }

    var limit: Int { freeBytes.map { bytes / 2 + max(0, $0) / 2 } ?? Limits.storedResultBytes }

    func fits(_ byteCount: Int) -> Bool { count < Limits.storedResults && bytes + byteCount <= limit }

    /// There may be none for the next result.
    var isNearlyFull: Bool { !fits(max(Limits.resultBytes, limit / 16)) }

    /// What the results of this node's tasks may take, each of which has so many copies. Other nodes are taken to have as much room.
    ///
    /// - Parameter isArchived: the registry has them, too. If not, what others take from the disk costs no results.
    func share(copies: Int, isArchived: Bool) -> TaskOwner.FileQuota {
        // Holders hear only after a while that one is not needed any more.
        TaskOwner.FileQuota(
            count: Limits.storedResults / 4 * 3 / copies,
            bytes: (isArchived ? limit : highestLimit ?? .max) / 4 * 3 / copies)
    }
}

extension Limits {
    /// Results that a node keeps as files; beyond, others are asked to keep more.
    static let storedResults = 100_000
    /// Their bytes, where the disk does not say how much room it has.
    static let storedResultBytes = 8 << 30
}
