/// Divides a node's memory limit between the program, its buffers and its ledgers.
public struct MemoryBudget: Sendable {
    /// The memory of an idle node, including the pages of the executable and its libraries.
    public static let baseBytes = 56 << 20

    public let limit: Int
    /// The memory for requests, responses, journal writes, recent log entries and the allocator's free blocks.
    public let bufferBytes: Int
    /// The memory for all ledgers of which the node holds a replica.
    public let storageBytes: Int

    public init(limit: Int) {
        let usable = max(0, limit - Self.baseBytes)
        self.limit = limit
        bufferBytes = min(usable / 5 * 2, 1 << 30)
        storageBytes = usable - bufferBytes
    }

    /// The size of the ledgers up to which the node admits new tasks. The loss of one of three nodes or zones adds half
    /// as much again, and tasks grow when they run.
    public var admissionBytes: Int { storageBytes / 2 }
    /// The size of the ledgers up to which the node admits what accepted tasks need in order to finish. It is above the
    /// size after such a loss, and below `criticalBytes`.
    var continuationBytes: Int { storageBytes / 40 * 31 }
    /// The size of the ledgers above which accepted tasks must stop growing. See `StorageAllowance.isCritical`.
    var criticalBytes: Int { storageBytes / 5 * 4 }
    /// The most memory that results take. The policy `evict` allows dead letters as much again.
    public var finishedTaskBytes: Int { storageBytes / 8 }

    /// Returns the memory for results, given the size of everything else. Results make way before the node would warn or
    /// reject tasks, but keep a quarter of their memory, so that clients can still fetch the newest.
    func outcomeBytes(besideOtherBytes other: Int) -> Int {
        min(finishedTaskBytes, max(finishedTaskBytes / 4, admissionBytes / 8 * 7 - other))
    }
    /// The memory for the running jobs of built-in handlers. They borrow it from the buffers and the room for a failover.
    public var handlerBytes: Int { (bufferBytes + storageBytes) / 3 }

    public var payloadCacheBytes: Int { storageBytes / 16 }
    var recentEntryBytes: Int { max(bufferBytes / 8, 1 << 20) }
    var leaseResponseBytes: Int { max(bufferBytes / 128, 64 << 10) }
    /// The size of a journal segment. Recovery holds one whole segment in memory.
    var segmentBytes: Int { max(bufferBytes / 2, 16 << 20) }

    /// The resident memory above which the node admits no tasks, whatever the estimated size of its ledgers.
    var residentBytesForTasks: Int { limit - (bufferBytes + storageBytes) / 4 }
    /// The resident memory above which the node accepts no new replicas or continuations.
    var residentBytesForReplicas: Int { limit - (bufferBytes + storageBytes) / 8 }

    /// Returns the size to which each of `sizes` must be limited so that their sum fits `total`. Small ledgers leave
    /// what they do not use to the larger ones (max-min fairness).
    static func fairShare(of total: Int, among sizes: [Int]) -> Int {
        var (remaining, count) = (total, max(1, sizes.count))
        for size in sizes.indexSorted().dropLast() where size <= remaining / count {
            remaining -= size
            count -= 1
        }
        return remaining / count
    }
}

extension NodeConfiguration {
    /// The division of `maxMemoryBytes`, or nil if the node has no memory limit.
    public var memoryBudget: MemoryBudget? { maxMemoryBytes.map(MemoryBudget.init) }
}
