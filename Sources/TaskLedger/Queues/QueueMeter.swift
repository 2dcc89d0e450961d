public import ApusPrimitives

typealias QueueMeter = LastMinute<QueueStatistics>

/// Measuring queues.
extension TaskOwner {
    /// Queues that were not used for a while make room for others; beyond the limit nothing is measured.
    mutating func meter(_ queue: String, at now: Instant, _ change: (inout QueueStatistics) -> Void) {
        if meters[queue] == nil, meters.count >= Limits.meteredQueues {
            guard now - lastMeterSweep > Limits.meterWindow else { return }
            lastMeterSweep = now
            meters = meters.filter { !$0.value.isOver(at: now) }
            guard meters.count < Limits.meteredQueues else { return }
        }
        meters[queue, default: QueueMeter(begin: began ?? now, empty: QueueStatistics())].note(at: now, change)
        if began == nil { began = now }
    }

    mutating func meterArrival(in queue: String, at now: Instant) {
        counters.accepted &+= 1
        meter(queue, at: now) { $0.arrivals += 1 }
    }

    /// Of a workflow's tasks; it is none itself.
    mutating func meterArrivals(_ specs: [TaskSpec], at now: Instant) {
        for spec in specs where !spec.isWorkflow { meterArrival(in: spec.queue, at: now) }
    }

    /// - Parameter attempt: the number of the lease whose attempt begins.
    mutating func meterStart(_ record: TaskRecord, attempt: UInt32, at now: Instant) {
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
    mutating func meterRun(_ record: TaskRecord, from start: Timestamp, at now: Instant, _ timestamp: Timestamp) {
        meter(record.spec.queue, at: now) { statistics in
            statistics.runs.add(.milliseconds(max(0, timestamp.milliseconds - start.milliseconds)))
        }
    }

    /// Nil: nothing was measured.
    public func statistics(of queue: String, at now: Instant) -> QueueStatistics? {
        meters[queue].map { QueueStatistics($0.told(at: now)) }
    }

    /// How long the oldest ready task of a queue has been waiting.
    public func oldestAge(of queue: String, at now: Instant) -> Duration? {
        readyOf[queue] == nil ? nil : ready.oldest(of: queue).map { max(.zero, now - $0) }
    }
}

extension TaskOwner {
    /// How long the oldest ready task of all queues has been waiting, also if its queue holds it back. What is paused waits on
    /// purpose.
    public func longestWait(at now: Instant) -> Duration {
        readyOf.keys.prefix(Limits.meteredQueues).lazy.filter { rules[$0]?.isPaused != true }
            .compactMap { oldestAge(of: $0, at: now) }.max() ?? .zero
    }

    /// Queues whose oldest ready task has waited the longest, and then those in which the most runs.
    public func longestWaits(upTo count: Int, at now: Instant) -> [NodePulse.Queue] {
        var running: [String: Int] = [:]
        var looked = Limits.meteredQueues
        for owned in ledgers {
            for (queue, counts) in owned.primary.state.depth.prefix(looked) {
                looked -= 1
                running[queue, default: 0] += counts[Int(TaskStatus.processing.rawValue)]
            }
        }
        for queue in readyOf.keys.prefix(Limits.meteredQueues) where running[queue] == nil { running[queue] = 0 }
        let queues = running.lazy.filter { $0.value > 0 || readyOf[$0.key] != nil }.map { name, running in
            NodePulse.Queue(
                name: name, ready: UInt64(max(0, readyOf[name] ?? 0)), running: UInt64(max(0, running)),
                oldest: oldestAge(of: name, at: now))
        }
        return Array(
            queues.sorted {
                ($1.oldest ?? .zero, $1.running, $0.name) < ($0.oldest ?? .zero, $0.running, $1.name)
            }.prefix(count))
    }
}

extension Limits {
    /// Queues that are measured, at most 5 KiB each.
    public static let meteredQueues = 1000
}
