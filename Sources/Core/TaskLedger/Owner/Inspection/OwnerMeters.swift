import ApusPrimitives

/// What an owner measures for its own decisions, and what no ledger entry shows. The node derives all counts of task events
/// from the entries (`TaskMeter`).
struct OwnerMeters: Sendable {
    var counters = TaskOwner.Counters()
    /// The mean run time of each task type, used to decide how many tasks to grant to a node that steals work.
    var durations = MeanDurations()
    private(set) var drain = DrainRate()

    mutating func sampleDrainRate(at now: Instant) { drain.addSample(finishedCount: counters.ended, at: now) }
}

extension TaskOwner {
    public struct Counters: Sendable, Hashable {
        public var duplicatesDiscarded: UInt64 = 0
        public var deadLettersEvicted: UInt64 = 0
        /// The number of tasks that have finished with any status.
        public var ended: UInt64 = 0
        /// The number of outcomes that were evicted before their `result_ttl` expired and without being stored in the
        /// Redis registry.
        public var outcomesEvictedEarly: UInt64 = 0
        /// The newest of those outcomes. All results that finished later are still available.
        var newestEarlyEviction: OwnerMeters.EarlyEviction?
    }
}

/// The recent rate at which tasks finish.
struct DrainRate: Sendable {
    /// Samples of the total number of finished tasks, oldest first.
    private var samples: [(at: Instant, ended: UInt64)] = []

    mutating func addSample(finishedCount ended: UInt64, at now: Instant) {
        if let last = samples.last, now - last.at < Limits.drainWindow / 10 { return }
        samples.append((now, ended))
        // Keep one sample that is older than the window, so that the samples span the whole window.
        while samples.count > 2, now - samples[1].at >= Limits.drainWindow { samples.removeFirst() }
    }

    /// Finished tasks per second, or nil if there are too few samples.
    var perSecond: Double? {
        guard let first = samples.first, let last = samples.last, last.at > first.at else { return nil }
        return Double(last.ended - first.ended) / (last.at - first.at).secondsValue
    }

    /// Returns the estimated seconds until `count` tasks have finished. The estimate is capped, because the rate may
    /// change at any time.
    func estimatedSecondsToFinish(taskCount count: Double) -> Int {
        guard let perSecond else { return 1 }
        guard perSecond > 0 else { return Limits.retryAfterSeconds }
        return Int(min(max((count / perSecond).rounded(.up), 1), Double(Limits.retryAfterSeconds)))
    }
}

extension OwnerMeters {
    struct EarlyEviction: Hashable, Sendable {
        var finishedAt: Timestamp
        /// When the result would have expired.
        var expiresAt: Timestamp
    }
}
