import ApusPrimitives
import ApusTaskLedger

/// Statistics of this node's tasks over the last minute, by task type.
struct TypeMeter: Sendable {
    /// Nil until the first measurement.
    private var recent: SlidingWindow<[String: TypeStats]>?  // Bound: `Limits.meteredTypes`.

    /// Sets the current time. Must be called before counting anything at that time.
    mutating func advance(to now: Instant) {
        if recent == nil { recent = SlidingWindow(start: now, empty: [:]) }
        recent?.advance(to: now)
    }

    /// Counts a task's first start.
    ///
    /// - Parameter wait: The time from when the task was due until it started.
    mutating func countStarted(_ type: String, after wait: Duration) { updateStats(type) { $0.waits.add(wait) } }

    mutating func countAttemptEnd(_ type: String, hasFailed: Bool, after run: Duration) {
        updateStats(type) { stats in
            if hasFailed { stats.failed += 1 } else { stats.completed += 1 }
            stats.runs.add(run)
        }
    }

    /// Updates a type's statistics in the current interval. Only the first `Limits.meteredTypes` types of each interval
    /// are measured.
    private mutating func updateStats(_ type: String, _ change: (inout TypeStats) -> Void) {
        recent?.updateNewestBucket { stats in
            guard stats.count < Limits.meteredTypes || stats[type] != nil else { return }
            change(&stats[type, default: TypeStats(name: type)])
        }
    }

    /// Returns the statistics of each type, ordered by the number of running attempts.
    ///
    /// - Parameter running: The number of currently running attempts, by type.
    func stats(running: [String: UInt64], at now: Instant) -> [TypeStats] {
        let (parts, span) = recent?.snapshot(at: now) ?? ([], .zero)
        var sums: [String: TypeStats] = [:]
        for (type, stats) in parts.joined() { sums[type, default: TypeStats(name: type)].add(stats) }
        for (type, count) in running { sums[type, default: TypeStats(name: type)].running = count }
        return sums.values.sorted { ($1.running, $0.name) < ($0.running, $1.name) }.prefix(Limits.meteredTypes).map {
            var stats = $0
            stats.span = span
            return stats
        }
    }
}
