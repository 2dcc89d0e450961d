import ApusPrimitives

/// Statistics of this node's tasks over the last minute, by task type.
struct TypeMeter: Sendable {
    /// The statistics of the last minute, keyed by task type. Nil until the first call to `advance(to:)`.
    private var recent: SlidingWindow<[String: TypeStats]>?  // Bound: at most `Limits.meteredTypes` types per interval.

    /// Sets the current time. Must be called before counting anything at that time.
    mutating func advance(to now: Instant) {
        if recent == nil { recent = SlidingWindow(start: now, empty: [:]) }
        recent?.advance(to: now)
    }

    /// Counts a task's first start.
    ///
    /// - Parameter waitTime: The time from when the task was due until it started.
    mutating func countFirstStart(taskType type: String, waitTime: Duration) {
        updateStats(ofTaskType: type) { $0.waits.add(waitTime) }
    }

    mutating func countAttemptEnd(taskType type: String, hasFailed: Bool, runTime: Duration) {
        updateStats(ofTaskType: type) { stats in
            if hasFailed { stats.failed += 1 } else { stats.completed += 1 }
            stats.runs.add(runTime)
        }
    }

    /// Updates a type's statistics in the current interval. Only the first `Limits.meteredTypes` types of each interval
    /// are measured.
    private mutating func updateStats(ofTaskType type: String, _ mutate: (inout TypeStats) -> Void) {
        recent?.updateNewestBucket { stats in
            guard stats.count < Limits.meteredTypes || stats[type] != nil else { return }
            mutate(&stats[type, default: TypeStats(name: type)])
        }
    }

    /// Returns the statistics of each task type, starting with the type that has the most running attempts.
    func stats(runningCountsByType: [String: UInt64], at now: Instant) -> [TypeStats] {
        let (parts, span) = recent?.snapshot(at: now) ?? ([], .zero)
        var sums: [String: TypeStats] = [:]
        for (type, stats) in parts.joined() { sums[type, default: TypeStats(name: type)].add(stats) }
        for (type, count) in runningCountsByType { sums[type, default: TypeStats(name: type)].running = count }
        return sums.values.indexSorted { ($1.running, $0.name) < ($0.running, $1.name) }.prefix(Limits.meteredTypes).map
        {
            var stats = $0
            stats.span = span
            return stats
        }
    }
}
