import ApusPrimitives

/// The counters and queue statistics that an owner collects about its tasks.
struct OwnerMeters: Sendable {
    var counters = TaskOwner.Counters()
    /// The mean run time of each task type, used to estimate the work in a grant.
    var durations = MeanDurations()
    private(set) var drain = DrainRate()
    private(set) var queues: [String: QueueMeter] = [:]  // Bound: `Limits.meteredQueues`.
    private var lastSweep = Instant.zero
    /// When the first queue was measured.
    private var firstMeasurementAt: Instant?

    /// Updates a queue's statistics. At the limit on measured queues, replaces idle queues, or drops the update if
    /// there are none.
    private mutating func updateStatistics(_ queue: String, at now: Instant, _ change: (inout QueueStatistics) -> Void)
    {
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

    mutating func recordArrival(in queue: String, at now: Instant) {
        counters.accepted &+= 1
        updateStatistics(queue, at: now) { $0.arrivals += 1 }
    }

    /// Records the arrival of each task. A workflow's own record does not count as a task.
    mutating func recordArrivals(_ specs: [TaskSpec], at now: Instant) {
        for spec in specs where !spec.isWorkflow { recordArrival(in: spec.queue, at: now) }
    }

    /// Records the queue wait time of a task's first attempt.
    ///
    /// - Parameter attempt: The number of the attempt that starts.
    mutating func recordStart(_ record: TaskRecord, attempt: UInt32, at now: Instant) {
        // Skip tasks with dependencies, because the time at which they became ready is unknown.
        let isFirst =
            record.run == 1 && attempt == record.unstartedLeases + 1 && record.changes == 0
            && record.spec.dependencies.parents.isEmpty
        updateStatistics(record.spec.queue, at: now) { statistics in
            guard isFirst else { return }
            statistics.waits.add(max(.zero, now - record.enqueuedAt - .milliseconds(Int64(record.spec.delay))))
        }
    }

    /// Records the run time of an attempt that completed, failed or suspended.
    mutating func recordRunTime(_ record: TaskRecord, from start: Timestamp, at now: Instant, _ timestamp: Timestamp) {
        updateStatistics(record.spec.queue, at: now) { statistics in
            statistics.runs.add(.milliseconds(max(0, timestamp.milliseconds - start.milliseconds)))
        }
    }

    /// Records that an attempt has finished a task.
    mutating func recordCompletion(in queue: String, at now: Instant) {
        updateStatistics(queue, at: now) { $0.completions += 1 }
    }

    /// Counts a task that has finished with any status.
    mutating func recordOutcome(of record: TaskRecord) {
        counters.ended += 1
        if record.status == .completed, !record.spec.isWorkflow { counters.completed += 1 }
        if record.isDeadLetter { counters.failed += 1 }
    }

    mutating func sampleDrainRate(at now: Instant) { drain.addSample(finishedCount: counters.ended, at: now) }
}
