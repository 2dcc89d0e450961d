import ApusPrimitives

/// What an owner counts and measures of its tasks.
struct Meters: Sendable {
    var counters = TaskOwner.Counters()
    /// By type: how much work a grant is.
    var durations = MeanDurations()
    private(set) var drain = DrainRate()
    private(set) var queues: [String: QueueMeter] = [:]  // Bound: `Limits.meteredQueues`.
    private var lastSweep = Instant.zero
    /// When the first queue was measured.
    private var began: Instant?

    /// Queues that were not used for a while make room for others; beyond the limit nothing is measured.
    private mutating func meter(_ queue: String, at now: Instant, _ change: (inout QueueStatistics) -> Void) {
        if queues.count >= Limits.meteredQueues, queues[queue] == nil {
            guard now - lastSweep > Limits.meterWindow else { return }
            lastSweep = now
            queues = queues.filter { !$0.value.isOver(at: now) }
            guard queues.count < Limits.meteredQueues else { return }
        }
        queues[queue, default: QueueMeter(begin: began ?? now, empty: QueueStatistics())].note(at: now, change)
        if began == nil { began = now }
    }

    mutating func noteArrival(in queue: String, at now: Instant) {
        counters.accepted &+= 1
        meter(queue, at: now) { $0.arrivals += 1 }
    }

    /// Of a workflow's tasks; it is none itself.
    mutating func noteArrivals(_ specs: [TaskSpec], at now: Instant) {
        for spec in specs where !spec.isWorkflow { noteArrival(in: spec.queue, at: now) }
    }

    /// - Parameter attempt: the number of the lease whose attempt begins.
    mutating func noteStart(_ record: TaskRecord, attempt: UInt32, at now: Instant) {
        // Of what waited for other tasks nobody knows how long it has been ready.
        let isFirst =
            record.run == 1 && attempt == record.idleLeases + 1 && record.changes == 0
            && record.spec.dependencies.parents.isEmpty
        meter(record.spec.queue, at: now) { statistics in
            guard isFirst else { return }
            statistics.waits.add(max(.zero, now - record.enqueuedAt - .milliseconds(Int64(record.spec.delay))))
        }
    }

    /// An attempt has completed or failed.
    mutating func noteRun(_ record: TaskRecord, from start: Timestamp, at now: Instant, _ timestamp: Timestamp) {
        meter(record.spec.queue, at: now) { statistics in
            statistics.runs.add(.milliseconds(max(0, timestamp.milliseconds - start.milliseconds)))
        }
    }

    /// A task has got its outcome by an attempt.
    mutating func noteCompletion(in queue: String, at now: Instant) { meter(queue, at: now) { $0.completions += 1 } }

    /// A task has ended, in whatever way.
    mutating func noteEnd(of record: TaskRecord) {
        counters.ended += 1
        if record.status == .completed, !record.spec.isWorkflow { counters.completed += 1 }
        if record.isLetter { counters.failed += 1 }
    }

    mutating func measureDrain(at now: Instant) { drain.measure(counters.ended, at: now) }
}
