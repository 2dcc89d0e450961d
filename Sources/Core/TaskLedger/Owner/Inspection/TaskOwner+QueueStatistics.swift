public import ApusPrimitives

/// Statistics about the queues of this node's tasks.
extension TaskOwner {
    public var counters: Counters { meters.counters }

    /// The number of ready tasks, including those that a pause or a limit keeps from starting.
    public var waitingReadyCount: Int {
        ledgers.reduce(scheduler.ready.count) { $0 + $1.keyLimiter.heldCountByQueue.values.reduce(0, +) }
    }

    /// Returns how long the queue's oldest ready task has been waiting, or nil if the queue has no ready task.
    public func oldestReadyTaskAge(inQueue queue: String, at now: Instant) -> Duration? {
        let queued = scheduler.readyCountByQueue[queue] == nil ? nil : scheduler.ready.oldestEnqueueTime(inQueue: queue)
        let held = ledgers.map { $0.keyLimiter.oldestEnqueueTime(inQueue: queue) }
        return (held + [queued]).compactMap(\.self).min().map { max(.zero, now - $0) }
    }

    /// The number of ready tasks of up to `Limits.meteredQueues` queues, and of all queues whose keys are at a limit.
    private var readyCounts: [String: Int] {
        var counts = Dictionary(
            uniqueKeysWithValues: scheduler.readyCountByQueue.prefix(Limits.meteredQueues).map { ($0, $1) })
        for owned in ledgers { counts.merge(owned.keyLimiter.heldCountByQueue, uniquingKeysWith: +) }
        return counts
    }

    /// Returns how long the oldest ready task of any queue has been waiting, or zero if there is none. Includes queues
    /// that are throttled by a limit. Excludes paused queues, whose tasks wait on purpose.
    public func longestReadyTaskWait(at now: Instant) -> Duration {
        readyCounts.keys.filter { !scheduler.limits.isPaused(queue: $0) }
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
        let ready = readyCounts
        for queue in ready.keys where running[queue] == nil {
            running[queue] = 0
        }
        let queues = running.filter { $0.value > 0 || ready[$0.key] != nil }.map {
            name, running in
            NodeLiveStats.Queue(
                name: name, ready: UInt64(max(0, ready[name] ?? scheduler.readyCountByQueue[name] ?? 0)),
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
