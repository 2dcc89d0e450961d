public import ApusPrimitives

/// Read-only searches and statistics over all ledgers of an owner. Each search is an extension in the file that
/// declares its state type, such as `TaskSearch.swift`.
///
/// Get a new inspector from `TaskOwner.inspector` for each call, and never store one. An inspector shares the owner's
/// buffers, so the owner's next change would have to copy them.
public struct LedgerInspector {
    let ledgers: [OwnedLedger]
    let settings: TaskOwner.Settings
    let counters: TaskOwner.Counters
    let uncommittedOutcomes: Set<TaskID>

    func task(_ id: TaskID) -> TaskRecord? { ledgers.findTask(id) { $0 }?.value }

    /// Returns whether a finished task's outcome is committed, so that clients may see it (rule R5).
    func isOutcomeVisible(_ record: TaskRecord) -> Bool {
        !uncommittedOutcomes.contains(record.id) && !ledgers.awaitsRecoveryScan(record)
    }

    public var outcomeSummary: OutcomeSummary {
        OutcomeSummary(
            count: ledgers.reduce(0) { $0 + $1.primary.state.usage.outcomeCount },
            cost: ledgers.reduce(0) { $0 + $1.primary.state.usage.outcomeCost },
            evictedEarly: counters.outcomesEvictedEarly)
    }

    /// Returns the age up to which results are available, or nil if no result is missing before its `result_ttl`.
    public func achievedRetention(at time: Timestamp) -> Duration? {
        counters.newestEarlyEviction.flatMap { time < $0.expiresAt ? max(.zero, time - $0.finishedAt) : nil }
    }

    /// The approximate size and memory of the failed workflows that are kept for a retry, in bytes.
    public var failedWorkflowUsage: (cost: Int, memory: Int) {
        ledgers.reduce((0, 0)) { total, owned in
            let usage = owned.primary.state.usage
            let count = min(owned.retention.retryableTaskCount, usage.outcomeCount)
            return count == 0
                ? total
                : (
                    total.0 + usage.outcomeCost / usage.outcomeCount * count,
                    total.1 + usage.memory.outcomes / usage.outcomeCount * count
                )
        }
    }

    public var deadLetterSummary: DeadLetterSummary {
        let oldest = ledgers.compactMap(\.retention.deadLetters.first?.failedAt).min()
        return DeadLetterSummary(
            count: ledgers.reduce(0) { $0 + $1.primary.state.usage.deadLetterCount },
            cost: ledgers.reduce(0) { $0 + $1.primary.state.usage.deadLetterCost }, oldest: oldest,
            dropped: counters.deadLettersEvicted)
    }

    public var keySummary: KeySummary {
        KeySummary(
            count: ledgers.reduce(0) { $0 + $1.primary.state.keys.count },
            bytes: ledgers.map(\.primary.state.keys.cost).max() ?? 0, limit: settings.maxKeyBytes)
    }

    /// Returns each queue's task counts, sorted by queue name. The counts are indexed by the raw value of the task
    /// status.
    public func statusCountsByQueue() -> [(queue: String, counts: [Int])] {
        var total: [String: [Int]] = [:]
        for owned in ledgers {
            for (queue, counts) in owned.primary.state.queues.statusCounts {
                total[queue] = total[queue].map { zip($0, counts).map(+) } ?? counts
            }
        }
        return total.indexSorted { $0.key < $1.key }.map { ($0.key, $0.value) }
    }

    /// Returns the specs of the tasks that `holder` has started and not finished.
    public func startedTasks(by holder: NodeID) -> [TaskSpec] {
        ledgers.flatMap { $0.primary.state.startedTasks(by: holder) }
    }

    /// The results of this node's completed tasks that are stored as files, sorted by ledger and task ID. Used to check
    /// the nodes that store the files.
    public var detachedResults: [(id: ResultID, result: DetachedResult)] {
        ledgers.flatMap { owned in
            owned.primary.state.detached.indexSorted().compactMap { owned.primary.state[$0]?.detachedResult }
        }
    }

    /// Statistics about the finished tasks that this node keeps, excluding dead letters.
    public struct OutcomeSummary: Sendable, Hashable {
        public var count: Int
        public var cost: Int
        /// The number of outcomes that were evicted before their `result_ttl` expired and without being stored in the
        /// Redis registry, since the process started.
        public var evictedEarly: UInt64
    }

    /// Statistics about the dead letters that this node keeps or has had to evict.
    public struct DeadLetterSummary: Sendable, Hashable {
        public var count: Int
        public var cost: Int
        /// The time at which the oldest dead letter failed, or nil if there are no dead letters.
        public var oldest: Timestamp?
        /// The number of dead letters evicted because of the limits since the process started.
        public var dropped: UInt64
    }

    /// Statistics about the idempotency keys in this node's ledgers.
    public struct KeySummary: Sendable, Hashable {
        public var count: Int
        /// The approximate bytes of the keys in the fullest ledger. `limit` applies to each ledger.
        public var bytes: Int
        public var limit: Int
    }
}
