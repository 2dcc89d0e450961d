public import ApusPrimitives

typealias QueueMeter = SlidingWindow<QueueStatistics>

/// Statistics about the queues of this node's tasks.
extension TaskOwner {
    public var counters: Counters { meters.counters }

    /// Returns the queue's recent statistics, or nil if none were recorded.
    public func statistics(ofQueue queue: String, at now: Instant) -> QueueStatistics? {
        meters.queues[queue].map { QueueStatistics($0.snapshot(at: now)) }
    }

    /// Returns how long the queue's oldest ready task has been waiting, or nil if the queue has no ready task.
    public func oldestReadyTaskAge(inQueue queue: String, at now: Instant) -> Duration? {
        scheduler.readyCountByQueue[queue] == nil
            ? nil : scheduler.ready.oldestEnqueueTime(inQueue: queue).map { max(.zero, now - $0) }
    }

    /// Returns how long the oldest ready task of any queue has been waiting, or zero if there is none. Includes queues
    /// that are throttled by a limit. Excludes paused queues, whose tasks wait on purpose.
    public func longestReadyTaskWait(at now: Instant) -> Duration {
        scheduler.readyCountByQueue.keys.prefix(Limits.meteredQueues).filter { !scheduler.limits.isPaused(queue: $0) }
            .compactMap { oldestReadyTaskAge(inQueue: $0, at: now) }.max() ?? .zero
    }

    /// Returns up to `count` queues, starting with the queue whose oldest ready task has waited longest. Among queues
    /// with equal waits, those with more running tasks come first.
    public func queuesWithLongestWaits(upTo count: Int, at now: Instant) -> [NodeLiveStats.Queue] {
        var running: [String: Int] = [:]
        var remaining = Limits.meteredQueues
        for owned in ledgers {
            for (queue, counts) in owned.primary.state.queues.statusCounts.prefix(remaining) {
                remaining -= 1
                running[queue, default: 0] += counts[Int(TaskStatus.processing.rawValue)]
            }
        }
        for queue in scheduler.readyCountByQueue.keys.prefix(Limits.meteredQueues) where running[queue] == nil {
            running[queue] = 0
        }
        let queues = running.filter { $0.value > 0 || scheduler.readyCountByQueue[$0.key] != nil }.map {
            name, running in
            NodeLiveStats.Queue(
                name: name, ready: UInt64(max(0, scheduler.readyCountByQueue[name] ?? 0)),
                running: UInt64(max(0, running)),
                oldestAge: oldestReadyTaskAge(inQueue: name, at: now))
        }
        return Array(
            queues.indexSorted {
                ($1.oldestAge ?? .zero, $1.running, $0.name) < ($0.oldestAge ?? .zero, $0.running, $1.name)
            }.prefix(count))
    }
}

extension Limits {
    /// The maximum number of queues with statistics, each of which uses at most 5 KiB.
    public static let meteredQueues = 1000
}
