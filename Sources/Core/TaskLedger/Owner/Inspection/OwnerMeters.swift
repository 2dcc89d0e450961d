import ApusPrimitives

/// The counters and queue statistics that an owner collects about its tasks.
struct OwnerMeters: Sendable {
    var counters = TaskOwner.Counters()
    /// The mean run time of each task type, used to decide how many tasks to grant to a node that steals work.
    var durations = MeanDurations()
    private(set) var drain = DrainRate()
    private(set) var queues: [String: QueueMeter] = [:]  // Bound: at most `Limits.meteredQueues` entries.
    private var lastSweep = Instant.zero
    /// The time at which the first queue statistic was recorded, or nil if none has been.
    private var firstMeasurementAt: Instant?

    /// Applies `change` to a queue's statistics. If `Limits.meteredQueues` other queues are already measured, first
    /// removes the idle ones. If none can be removed, the change is discarded.
    private mutating func updateStatistics(
        ofQueue queue: String, at now: Instant, _ change: (inout QueueStatistics) -> Void
    ) {
        if queues.count >= Limits.meteredQueues, queues[queue] == nil {
            guard now - lastSweep > Limits.statsWindow else { return }
            lastSweep = now
            queues = queues.filter { !$0.value.isExpired(at: now) }
            guard queues.count < Limits.meteredQueues else { return }
        }
        queues[queue, default: QueueMeter(start: firstMeasurementAt ?? now, empty: QueueStatistics())]
            .updateCurrentBucket(
                at: now, change)
        if firstMeasurementAt == nil { firstMeasurementAt = now }
    }

    mutating func recordArrival(inQueue queue: String, at now: Instant) {
        counters.accepted &+= 1
        updateStatistics(ofQueue: queue, at: now) { $0.arrivals += 1 }
    }

    /// Records the arrival of each task. A workflow's own record does not count as a task.
    mutating func recordArrivals(_ specs: [TaskSpec], at now: Instant) {
        for spec in specs where !spec.isWorkflow { recordArrival(inQueue: spec.queue, at: now) }
    }

    /// Records how long a task waited in its queue, if this is the task's first start.
    ///
    /// - Parameter attemptNumber: The number of the attempt that is starting.
    mutating func recordAttemptStart(of record: TaskRecord, attemptNumber: UInt32, at now: Instant) {
        // Measure the queue wait only at a task's first start. Skip tasks with dependencies, because the time at which
        // they became ready is unknown.
        let isFirst =
            record.run == 1 && attemptNumber == record.unstartedLeases + 1 && record.changes == 0
            && record.spec.dependencies.parents.isEmpty
        updateStatistics(ofQueue: record.spec.queue, at: now) { statistics in
            guard isFirst else { return }
            statistics.waits.add(max(.zero, now - record.enqueuedAt - .milliseconds(Int64(record.spec.delay))))
        }
    }

    /// Records the run time of an attempt that completed, failed or suspended.
    mutating func recordRunTime(of record: TaskRecord, from start: Timestamp, at now: Instant, timestamp: Timestamp) {
        updateStatistics(ofQueue: record.spec.queue, at: now) { statistics in
            let runTime = Duration.milliseconds(max(0, timestamp.milliseconds - start.milliseconds))
            statistics.runs.add(runTime)
            if record.lease?.workerLeaseMilliseconds != nil { statistics.workers.runs.add(runTime) }
        }
    }

    /// Counts a task that reached a final status through the outcome of an attempt, in the statistics of its queue.
    mutating func recordCompletion(inQueue queue: String, at now: Instant) {
        updateStatistics(ofQueue: queue, at: now) { $0.completions += 1 }
    }

    /// Counts a task that has finished with any status.
    mutating func recordOutcome(of record: TaskRecord) {
        counters.ended += 1
        if record.status == .completed, !record.spec.isWorkflow { counters.completed += 1 }
        if record.isDeadLetter { counters.failed += 1 }
    }

    mutating func sampleDrainRate(at now: Instant) { drain.addSample(finishedCount: counters.ended, at: now) }
}

extension TaskOwner {
    public struct Counters: Sendable, Hashable {
        public var accepted: UInt64 = 0
        public var completed: UInt64 = 0
        public var failed: UInt64 = 0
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
