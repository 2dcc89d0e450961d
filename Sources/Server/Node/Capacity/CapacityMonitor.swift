import ApusEventLoop
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews
import ApusWire
import Synchronization

/// Keeps a node within its `MemoryBudget` and its `SnapshotSpace`.
///
/// A secondary cannot reject entries without losing its replica. Each node therefore reports its `StorageAllowance` to
/// its peers, and a primary admits only what it and all its secondaries can store. A report is sent every second, and
/// whenever the free memory has changed noticeably. Leases and outcomes are never rejected.
///
/// Sizes are estimates, so the process's resident memory is a second limit.
final class CapacityMonitor {
    private let node: NodeContext
    private let budget: MemoryBudget?
    private var allowance = StorageAllowance()
    /// The allowance in the last report. Nil until the node first has a limit to report.
    private var reported: StorageAllowance?
    /// The latest report of each peer, with the size of this node's own ledgers when it arrived.
    private var peers: [NodeID: (allowance: StorageAllowance, ownedBytes: Int)] = [:]  // Bound: one entry per member.
    /// The ledgers whose full copies did not fit.
    private var refused: [LedgerID: Refusal] = [:]  // Bound: one entry per ledger.
    private(set) var hasFullSecondary = false
    private var usedBytes = 0
    private var residentBytes = 0
    /// The bytes written to the journal since the last measurement.
    private var unmeasuredBytes = 0

    private struct Refusal {
        var until: Instant
        /// The node's size below which another attempt is worthwhile.
        var retryBelowBytes: Int
        var isForDisk: Bool
    }

    init(_ node: NodeContext) {
        self.node = node
        budget = node.configuration.memoryBudget
    }

    /// Measures again after the ledgers have changed by about `bytes`, unless the changes are still too small to matter.
    func recordChange(bytes: Int, on queue: isolated OwnedQueue) {
        unmeasuredBytes += bytes
        if unmeasuredBytes > budget.map({ $0.admissionBytes / 1024 }) ?? Limits.unmeasuredJournalBytes {
            measure(on: queue)
        }
    }

    /// Divides the memory for finished tasks and recent entries among the ledgers. Must be called once per second.
    func runMaintenance(on queue: isolated OwnedQueue) {
        let sizes = queue.storedCopies.map { (memory: $0.state.usage.memory, recent: $0.recentCost) }
        let outcomes = sizes.map(\.memory.outcomes)
        let retention = node.configuration.retention
        let otherBytes = StorageUsage(on: queue).memoryBytes - outcomes.reduce(0, +)
        allowance.outcomeBytes = MemoryBudget.fairShare(
            of: budget?.outcomeBytes(besideOtherBytes: otherBytes) ?? retention.outcomeMemoryBytes, among: outcomes)
        if let budget, retention.deadLetterPolicy == .evict {
            allowance.deadLetterBytes = MemoryBudget.fairShare(
                of: budget.finishedTaskBytes, among: sizes.map(\.memory.deadLetters))
        }
        let recentBytes = min(
            Limits.recentBytes, MemoryBudget.fairShare(of: budget?.recentEntryBytes ?? .max, among: sizes.map(\.recent))
        )
        queue.owner.limitRecentEntries(toBytes: recentBytes)
        node.replicas.onLoop { $0.freeMemory(keepingRecentBytes: recentBytes) }
        peers = peers.filter { node.links.peers[$0.key.name] == $0.key }
        measure(on: queue)
        refused = refused.filter { node.now < $0.value.until && usedBytes >= $0.value.retryBelowBytes }
        if reported != nil { sendReports() }
    }

    private func measure(on queue: isolated OwnedQueue) {
        unmeasuredBytes = 0
        allowance.freeBytes = StorageAllowance.unlimitedBytes
        allowance.continuationBytes = StorageAllowance.unlimitedBytes
        if let budget {
            usedBytes = StorageUsage(on: queue).memoryBytes
            residentBytes =
                node.platform.memory?.measure(trimmingAbove: budget.residentBytesForTasks - budget.bufferBytes / 4) ?? 0
            // The primaries admit batches at the same time, so they must not all count on the same free memory.
            let primaries = Set((queue.view?.ledgers ?? []).filter { $0.hasReplica(on: node.name) }.map(\.primary.name))
            let committedBytes = usedBytes + queue.owner.reservedMemoryCost
            func share(ofStorage storage: Int, resident: Int) -> Int {
                max(0, min(storage - committedBytes, resident - residentBytes)) / max(1, primaries.count)
            }
            allowance.freeBytes = share(ofStorage: budget.admissionBytes, resident: budget.residentBytesForTasks)
            allowance.continuationBytes = share(
                ofStorage: budget.continuationBytes, resident: budget.residentBytesForReplicas)
            allowance.isCritical = usedBytes > budget.criticalBytes
        }
        applyAllowances(on: queue)
        // Only the peers need this, because this node rejects submissions with the more precise error for a full disk.
        if node.ledgerWriter.onLoop({ $0.isShortOfSpace }) {
            (allowance.freeBytes, allowance.continuationBytes) = (0, 0)
        }
        let last = reported ?? StorageAllowance()
        if abs(allowance.freeBytes - last.freeBytes) > max(last.freeBytes / 8, (budget?.admissionBytes ?? 0) / 128)
            || (allowance.freeBytes == 0) != (last.freeBytes == 0)
            || allowance.isCritical != last.isCritical
        {
            sendReports()
        }
    }

    // MARK: Secondaries

    private func sendReports() {
        reported = allowance
        guard node.view?.member(node.name) != nil else { return }
        for peer in node.links.peers.values.indexSorted() { node.rpc.notify(.storageAllowance, allowance, to: peer) }
    }

    fileprivate func handleReport(_ allowance: StorageAllowance, from peer: NodeID, on queue: isolated OwnedQueue) {
        peers[peer] = (allowance, queue.owner.memoryCost - queue.owner.unreplicatedMemoryCost)
        measure(on: queue)
    }

    private func applyAllowances(on queue: isolated OwnedQueue) {
        var lowest = allowance
        let ownedBytes = queue.owner.memoryCost
        let replicas = Set(queue.owner.ownedLedgers.flatMap { queue.owner.replicaNodes(of: $0) })
        hasFullSecondary = peers.contains { replicas.contains($0.key.name) && $0.value.allowance.freeBytes == 0 }
        for (peer, var report) in peers where replicas.contains(peer.name) {
            let growth = max(0, ownedBytes - report.ownedBytes)
            report.allowance.freeBytes -= growth
            report.allowance.continuationBytes -= growth
            lowest.lower(to: report.allowance)
        }
        queue.owner.setStorageAllowance(lowest)
        node.isMemoryCritical.store(
            allowance.isCritical || peers.values.contains(where: \.allowance.isCritical), ordering: .relaxed)
    }

    // MARK: New replicas

    /// Returns whether the node has room for more of a ledger that it is catching up with. If not, it refuses the
    /// ledger for a while, so that the primary chooses another node.
    func admitsPart(ofCopy ledger: LedgerID, on queue: isolated OwnedQueue) -> Bool {
        let isFull = budget.map { usedBytes > $0.storageBytes || residentBytes > $0.residentBytesForReplicas } ?? false
        guard isFull || node.ledgerWriter.onLoop({ $0.isShortOfSpace }) else { return true }
        let receivedBytes = node.replicas.onLoop { $0.replicas[ledger]?.incoming?.state.memoryCost } ?? 0
        refused[ledger] = Refusal(
            until: node.now + Limits.refusedCopyDelay, retryBelowBytes: (usedBytes - receivedBytes) / 4 * 3,
            isForDisk: !isFull)
        return false
    }

    func refusesLedger(_ ledger: LedgerID) -> Bool { !refused.isEmpty && refused[ledger] != nil }

    // MARK: Monitoring

    var diskWarning: String? {
        guard refused.values.contains(where: \.isForDisk) else { return nil }
        return
            "the disk of \(node.name) has no room for another replica; enlarge it, or free space in \(node.configuration.dataDirectory), "
            + "where a repair leaves the damaged journal in a directory named damaged-TIME"
    }

    func warning(on queue: isolated OwnedQueue) -> String? {
        guard let budget else { return nil }
        let limit = "\(node.name) is near its memory limit (--max-memory \(ByteSize.format(budget.limit)))"
        let states = queue.storedCopies.map { (keys: $0.state.keys.cost, tasks: $0.state.usage.memory) }
        let deadLetters = states.reduce(0) { $0 + $1.tasks.deadLetters }
        // A failed workflow keeps the outcomes of all its steps, beyond the memory for finished tasks.
        let keptOutcomes = max(0, states.reduce(0) { $0 + $1.tasks.outcomes } - budget.finishedTaskBytes)
        let remedies = [
            (states.reduce(0) { $0 + $1.keys }, "shorten the idempotency_window of tasks"),
            (deadLetters > 0 ? deadLetters + keptOutcomes : 0, "retry or purge dead letters (`apus dlq purge`)"),
        ]
        let advice = (remedies.first { $0.0 > usedBytes / 3 }?.1 ?? "add workers") + ", add nodes or raise the limit"
        if refused.values.contains(where: { !$0.isForDisk }) {
            return "\(limit) and has no room for another replica; \(advice)"
        }
        guard
            usedBytes >= budget.admissionBytes / 10 * 9
                || residentBytes >= budget.residentBytesForTasks - budget.admissionBytes / 10
        else { return nil }
        return "\(limit), so submissions may be rejected; \(advice)"
    }

    func metrics(on queue: isolated OwnedQueue) -> [Metric] {
        let usage = StorageUsage(on: queue)
        return [
            .gauge("apus_memory_limit_bytes", "The value of --max-memory.", budget.map { Double($0.limit) }),
            .gauge(
                "apus_memory_stored_bytes", "Estimated memory of the tasks and keys that this node stores.",
                usage.memoryBytes),
            .gauge(
                "apus_memory_capacity_bytes", "The stored bytes at which this node rejects submissions.",
                budget.map { Double($0.admissionBytes) }),
            .gauge(
                "apus_payload_disk_bytes", "Size of the payloads that this node keeps only on disk.",
                usage.diskPayloadBytes),
        ]
    }
}

extension NodeContext {
    /// The size above which the result of an attempt is now stored as a file. Results cannot be rejected, and an
    /// unfinished workflow keeps those of all its steps.
    var inlineResultBytes: Int {
        min(
            configuration.inlineResultBytes,
            isMemoryCritical.load(ordering: .relaxed) ? Limits.valueBytesWhenCritical : .max)
    }
}

extension Call {
    static var storageAllowance: Call<StorageAllowance, Void> {
        let codec = Codec<StorageAllowance>.record {
            var allowance = StorageAllowance()
            for path in [\StorageAllowance.freeBytes, \.continuationBytes, \.outcomeBytes, \.deadLetterBytes] {
                allowance[keyPath: path] = try $0.next(
                    { $0[keyPath: path] }, .count(upTo: StorageAllowance.unlimitedBytes, "bytes"))
            }
            allowance.isCritical = try $0.next(\.isCritical, .bool)
            return allowance
        }
        return .init(.storageAllowance, from: .members, codec, .none, by: \.queue) { queue, allowance, peer in
            queue.capacity.handleReport(allowance, from: peer, on: queue)
        }
    }
}

extension Limits {
    /// How long a node refuses a ledger that did not fit, unless the node has shrunk by a quarter.
    static let refusedCopyDelay = Duration.seconds(60)
    /// The bytes that a node without a memory limit writes between two checks of its disk space.
    static let unmeasuredJournalBytes = 1 << 20
}
