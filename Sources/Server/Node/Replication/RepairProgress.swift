import ApusPrimitives
import ApusTaskLedger
import ApusWire

/// What a node reports about re-replication to a peer that is starting or stopping.
struct RepairStatus: Hashable, Sendable {
    /// The number of the node's large results that have some, but too few, replicas.
    var underReplicatedResults: UInt64
    /// Whether the node reports ready to probes.
    var isReady: Bool
    /// The bytes that new replicas have received from this process.
    var copiedBytes: UInt64 = 0
    /// The approximate bytes that they have yet to receive.
    var remainingBytes: UInt64 = 0
    /// The number of its large results that the asking node stores, and no node in service does.
    var resultsOnlyOnCaller: UInt64 = 0
}

/// Follows successive `RepairStatus` reports, to tell slow re-replication from re-replication that has stopped.
struct RepairProgress: Sendable {
    private var latest: [NodeName: RepairStatus] = [:]  // Bound: at most `Limits.members` entries.
    private let startedAt: Instant
    private(set) var lastProgressAt: Instant
    private var copiedBytes = 0.0
    private var remainingBytes = 0.0
    private var mostRemainingBytes = 0.0

    init(startedAt: Instant) { (self.startedAt, lastProgressAt) = (startedAt, startedAt) }

    /// The estimated time until the copies in progress finish. Nil if none is known to advance.
    var timeLeft: Duration? {
        guard copiedBytes > 0, remainingBytes > 0 else { return nil }
        return .seconds(
            min((lastProgressAt - startedAt).secondsValue * remainingBytes / copiedBytes, Double(Limits.horizonSeconds))
                .rounded(.up))
    }

    mutating func record(_ statuses: [NodeName: RepairStatus], at now: Instant) {
        remainingBytes = statuses.values.reduce(0) { $0 + Double($1.remainingBytes) }
        mostRemainingBytes = max(mostRemainingBytes, remainingBytes)
        for (name, status) in statuses {
            let before = latest[name] ?? status
            let copied = Double(status.copiedBytes) - Double(before.copiedBytes)
            copiedBytes += max(0, copied)
            // A copy that keeps failing and starting again is no progress.
            let isCopying = copied > 0 && copiedBytes <= Limits.repeatedCopies * max(mostRemainingBytes, copied)
            if isCopying || status.underReplicatedResults < before.underReplicatedResults
                || status.resultsOnlyOnCaller < before.resultsOnlyOnCaller
            {
                lastProgressAt = now
            }
        }
        latest = latest.count < Limits.members ? latest.merging(statuses) { $1 } : statuses
    }
}

extension NodeContext {
    /// Returns the `RepairStatus` of this node and of each connected peer that responds.
    func surveyRepairs() async -> [NodeName: RepairStatus] {
        let names = links.peers.keys.filter { links.isLinked($0) }.indexSorted() + [name]
        let responses = await concurrentMap(names) { [self] name -> (NodeName, RepairStatus)? in
            // Dropped: the RPC error. An unresponsive node makes no progress.
            guard case .success(let status) = await rpc.call(.repairStatus, (), at: name, within: Limits.statusTimeout)
            else { return nil }
            return (name, status)
        }
        return Dictionary(responses.compactMap(\.self)) { $1 }
    }
}

extension OwnedQueue {
    fileprivate func repairStatus(for caller: NodeName) -> RepairStatus {
        let results = node.resultRepairer.onLoop { $0.countResultsToRepair(storedOnlyOn: caller) }
        return RepairStatus(
            underReplicatedResults: UInt64(results.underReplicated),
            isReady: notReadyReason == nil && !node.startupReadiness.isWaiting(at: node.now),
            copiedBytes: UInt64(replication.copiedBytes), remainingBytes: UInt64(owner.bytesLeftToCopy),
            resultsOnlyOnCaller: UInt64(results.onlyOnNode))
    }
}

extension Call {
    static var repairStatus: Call<Void, RepairStatus> {
        let counters = Codec<[UInt64]>.record { coder in
            try (0..<3).map { index in try coder.next({ $0[index] }, .varint) }
        }
        let codec = Codec<RepairStatus>.record {
            var status = try RepairStatus(
                underReplicatedResults: $0.next(\.underReplicatedResults, .varint), isReady: $0.next(\.isReady, .bool))
            let added = try $0.field(
                1, { [$0.copiedBytes, $0.remainingBytes, $0.resultsOnlyOnCaller] }, counters, default: [0, 0, 0])
            (status.copiedBytes, status.remainingBytes, status.resultsOnlyOnCaller) = (added[0], added[1], added[2])
            return status
        }
        return .init(.repairStatus, from: .members, .none, codec, by: \.queue) { queue, _, caller in
            queue.repairStatus(for: caller.name)
        }
    }
}

extension Limits {
    /// How many times the outstanding data may be copied before further copying no longer counts as progress.
    static let repeatedCopies = 8.0
}
