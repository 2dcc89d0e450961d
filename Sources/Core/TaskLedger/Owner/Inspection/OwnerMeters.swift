import ApusPrimitives

/// What an owner counts and measures of its tasks.
struct OwnerMeters: Sendable {
    var counters = TaskOwner.Counters()
    /// By type: how much work a grant is.
    var durations = MeanDurations()
    private(set) var drain = DrainRate()
    private(set) var queues: [String: QueueMeter] = [:]  // Bound: `Limits.meteredQueues`.
    private var lastSweep = Instant.zero
    /// When the first queue was measured.
    private var firstMeasurementAt: Instant?

    /// Queues that were not used for a while make room for others; beyond the limit nothing is measured.
    private mutating func updateStatistics(_ queue: String, at now: Instant, _ change: (inout QueueStatistics) -> Void)
    {
        if queues.count >= Limits.meteredQueues, queues[queue] == nil {
            guard now - lastSweep > Limits.statsWindow else { return }
            lastSweep = now
            queues = queues.filter { !$0.value.isExpired(at: now) }
            guard queues.count < Limits.meteredQueues else { return }
        }
        queues[queue, default: QueueMeter(start: firstMeasurementAt ?? now, empty: QueueStatistics())].record(
            at: now, change)
        if firstMeasurementAt == nil { firstMeasurementAt = now }
    }

    mutating func recordArrival(in queue: String, at now: Instant) {
        counters.accepted &+= 1
        updateStatistics(queue, at: now) { $0.arrivals += 1 }
    }

    /// Of a workflow's tasks; it is none itself.
    mutating func recordArrivals(_ specs: [TaskSpec], at now: Instant) {
        for spec in specs where !spec.isWorkflow { recordArrival(in: spec.queue, at: now) }
    }

    /// - Parameter attempt: the number of the lease whose attempt begins.
    mutating func recordStart(_ record: TaskRecord, attempt: UInt32, at now: Instant) {
        // Of what waited for other tasks nobody knows how long it has been ready.
        let isFirst =
            record.run == 1 && attempt == record.unstartedLeases + 1 && record.changes == 0
            && record.spec.dependencies.parents.isEmpty
        updateStatistics(record.spec.queue, at: now) { statistics in
            guard isFirst else { return }
            statistics.waits.add(max(.zero, now - record.enqueuedAt - .milliseconds(Int64(record.spec.delay))))
        }
    }

    /// An attempt has completed or failed.
    mutating func recordRunTime(_ record: TaskRecord, from start: Timestamp, at now: Instant, _ timestamp: Timestamp) {
        updateStatistics(record.spec.queue, at: now) { statistics in
            statistics.runs.add(.milliseconds(max(0, timestamp.milliseconds - start.milliseconds)))
        }
    }

    /// A task has got its outcome by an attempt.
    mutating func recordCompletion(in queue: String, at now: Instant) {
        updateStatistics(queue, at: now) { $0.completions += 1 }
    }

    /// A task has ended, in whatever way.
    mutating func recordOutcome(of record: TaskRecord) {
        counters.ended += 1
        if record.status == .completed, !record.spec.isWorkflow { counters.completed += 1 }
        if record.isDeadLetter { counters.failed += 1 }
    }

    mutating func sampleDrainRate(at now: Instant) { drain.addSample(counters.ended, at: now) }
}
