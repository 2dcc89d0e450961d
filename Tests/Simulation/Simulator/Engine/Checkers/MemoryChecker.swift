import ApusNodeCore
import ApusPrimitives
import ApusTaskLedger

/// Checks what the ledgers of each node keep in memory. Adds up the records, instead of trusting the node's running totals.
final class MemoryChecker {
    private static let smallTaskBytes = 500

    private let world: World
    /// The number of times that a node's tasks and keys were found to take more than a quarter of its budget.
    private(set) var loadedCheckCount = 0
    /// The number of payloads that were only on disk at the last call of `checkPayloadsLeftMemory`.
    private(set) var diskPayloadCount = 0

    init(_ world: World) { self.world = world }

    /// Returns the bytes of the tasks and keys that a node has in memory, as an owner or as another replica.
    private static func storedBytes(on node: SimulatedNode) -> Int {
        var bytes = (node.inspect(\.allCopies) ?? []).reduce(0) { $0 + $1.state.keys.cost }
        for record in records(on: node) {
            bytes += record.cost - (record.spec.payloadReference == nil ? 0 : record.spec.payloadByteCount)
        }
        return bytes
    }

    private static func records(on node: SimulatedNode) -> [TaskRecord] {
        SliceMeter.withoutCounting { node.inspect { $0.allCopies.flatMap(\.state.tasks) } ?? [] }
    }

    /// Returns whether some node may be too full for a batch. A node charges a small task up to four times its size, and
    /// divides its free memory among its primaries.
    func mayLackRoom(forBatchOf taskCount: Int) -> Bool {
        guard let budget = world.settings.memoryBudget else { return false }
        let batchBytes = taskCount * Self.smallTaskBytes * world.nodes.count
        return world.nodes.contains { 4 * (Self.storedBytes(on: $0) + batchBytes) > budget.admissionBytes }
    }

    /// Whether a node may be above 80% of its budget. The margin is for incoming full copies, which are not inspected.
    var isAnyNodeCritical: Bool {
        guard let budget = world.settings.memoryBudget?.storageBytes else { return false }
        return world.nodes.contains { node in
            (node.inspect(\.allCopies) ?? []).reduce(0) { $0 + $1.state.memoryCost } > budget / 3 * 2
        }
    }

    func checkBudgets() -> Violation? {
        guard let budget = world.settings.memoryBudget?.storageBytes else { return nil }
        for node in world.nodes {
            let bytes = Self.storedBytes(on: node)
            if bytes > budget / 4 { loadedCheckCount += 1 }
            guard bytes > budget else { continue }
            return Violation(
                .overMemoryBudget, "node \(node.index) stores \(bytes) bytes, but has room for \(budget)", at: world.now
            )
        }
        return nil
    }

    /// Checks that the large payloads in a node's memory fit its cache. Holds once the node's journal has caught up.
    func checkPayloadsLeftMemory() -> Violation? {
        guard let (threshold, cacheBytes) = world.settings.diskPayloads else { return nil }
        diskPayloadCount = 0
        for node in world.nodes {
            let large = Self.records(on: node).filter { $0.spec.payloadByteCount >= threshold }
            diskPayloadCount += large.count { $0.spec.payloadReference != nil }
            // An owner reads the payload of a nested workflow, and changes that of a task that collects requests.
            let resident = large.filter {
                $0.spec.payloadReference == nil && $0.spec.type != TaskSpec.nestedType
                    && $0.spec.unique?.onRepeat != .append && $0.spec.keyClaim?.mergesPayloads != true
                    // The marker of a lost payload is large only by the simulator's low threshold.
                    && $0.spec.storedPayload != .inMemory(TaskPayload.lostMarker)
            }
            guard resident.reduce(0, { $0 + $1.spec.payloadByteCount }) > cacheBytes, let first = resident.first else {
                continue
            }
            return Violation(
                .payloadInMemory,
                "node \(node.index) has \(resident.count) large payloads in memory, such as that of \(first.id) (\(first.spec.type))",
                at: world.now)
        }
        return nil
    }
}

extension NodeCore {
    /// The ledgers that the node owns, followed by its other replicas.
    var allCopies: [LedgerCopy] { servedLedgers.map(\.copy) + copies }
}
