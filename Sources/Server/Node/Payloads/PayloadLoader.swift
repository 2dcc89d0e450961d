import ApusEventLoop
import ApusPrimitives
import ApusService
import ApusTaskLedger

/// Loads the payloads that `PayloadCache` has left on disk: from the journal (`PayloadReader`) or, if that copy is
/// damaged, from another node (`PayloadFetch`).
final class PayloadLoader {
    /// The payloads that could be loaded. A lost payload is present as `TaskPayload.lostMarker`.
    typealias Loaded = [PayloadReference: [UInt8]]

    enum Reason: String, CaseIterable {
        /// A lease, a client's request, a backup or a write to Redis.
        case task
        case snapshot
        case replication
    }

    private struct Load {
        var remaining: Int
        var loaded = Loaded()
        let timer: any ScheduledAction
        let completion: (Loaded) -> Void
    }

    let reader = PayloadReader()
    /// Since when each ledger has had a damaged payload that no member can supply.
    var unavailableSince = BoundedTable<LedgerID, Instant>(
        "unavailable_payloads", limit: Limits.ledgers, age: .seconds(60), whenFull: .dropOldest)
    /// The last task whose damaged payload no member could supply.
    var lastUnavailable: (task: TaskID, at: Instant)?
    private var loads: [UInt64: Load] = [:]  // Bound: one entry per request in progress.
    /// For each ledger, the number of leased tasks that wait for their payloads.
    var pendingDeliveries: [LedgerID: Int] = [:]  // Bound: one entry per ledger with such tasks.
    private var lastNumber: UInt64 = 0
    private(set) var readCounts: [Reason: UInt64] = [:]  // Bound: one entry per reason.

    /// Loads payloads, and calls `completion` once, at the latest after `Limits.payloadLoadTimeout`.
    func load(
        _ references: [PayloadReference], for reason: Reason, on queue: isolated OwnedQueue,
        _ completion: @escaping (Loaded) -> Void
    ) {
        guard !references.isEmpty else { return completion([:]) }
        lastNumber += 1
        let number = lastNumber
        let timer = queue.node.scheduler.schedule(after: Limits.payloadLoadTimeout) {
            queue.payloads.finishLoad(number)
        }
        loads[number] = Load(remaining: references.count, timer: timer, completion: completion)
        readCounts[reason, default: 0] += UInt64(references.count)
        reader.read(references, on: queue) { [self] reference, outcome in
            switch outcome {
            case .read(let bytes): add(bytes, for: reference, toLoad: number)
            case .unavailable: add(nil, for: reference, toLoad: number)
            case .damaged:
                PayloadFetch.start(for: reference, on: queue) { $0.payloads.add($1, for: reference, toLoad: number) }
            }
        }
    }

    /// Ends the loads in progress, when the node stops or its disk stalls.
    func endPendingLoads() { for number in loads.keys.indexSorted() { finishLoad(number) } }

    private func add(_ bytes: [UInt8]?, for reference: PayloadReference, toLoad number: UInt64) {
        loads[number]?.loaded[reference] = bytes
        loads[number]?.remaining -= 1
        if loads[number]?.remaining == 0 { finishLoad(number) }
    }

    private func finishLoad(_ number: UInt64) {
        guard let load = loads.removeValue(forKey: number) else { return }
        load.timer.cancel()
        load.completion(load.loaded)
    }

    /// The snapshot that repairs the journal tries the payload again and again, which keeps this warning current.
    func warning(for node: NodeContext) -> String? {
        guard let (task, at) = lastUnavailable, node.now - at < Limits.payloadLoadTimeout else { return nil }
        return
            "the payload of task \(task) is damaged on \(node.name), and no reachable node has another copy, so the task "
            + "and new replicas of its ledger wait; restart the nodes that are down"
    }

    var metric: Metric {
        .labeledMetric(
            "apus_payload_reads_total", .counter, "Payloads that were read from disk.", labelName: "reason",
            valuesByLabel: Reason.allCases.map { ($0.rawValue, Double(readCounts[$0] ?? 0)) })
    }
}

extension Limits {
    /// How long a request waits for its payloads.
    static let payloadLoadTimeout = Duration.seconds(10)
}
