import ApusTaskLedger

/// The approximate size, in bytes, of all ledgers on a node: owned ledgers, replicas and incoming full copies.
struct StorageUsage: Sendable {
    private(set) var liveBytes = 0
    private(set) var diskPayloadBytes = 0
    /// The memory of tasks and keys, and of the entries that wait for a disk or a replica.
    private(set) var memoryBytes = 0

    init(on queue: isolated OwnedQueue) {
        for copy in queue.storedCopies {
            liveBytes += copy.state.liveCost
            diskPayloadBytes += copy.state.usage.diskPayloadBytes
            memoryBytes += copy.state.memoryCost + copy.backlogBytes
        }
    }
}

extension OwnedQueue {
    /// All ledger copies on this node, in no particular order. Keeping them would make their next change copy them.
    var storedCopies: [LedgerCopy] {
        let replicas = node.replicas.onLoop { $0.replicas.values }
        return owner.ownedLedgers.compactMap { owner.ledgerCopy(of: $0) } + replicas.map(\.copy)
            + replicas.compactMap(\.incoming)
    }
}
