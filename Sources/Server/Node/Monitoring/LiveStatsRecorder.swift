import ApusEventLoop
import ApusPrimitives
import ApusTaskLedger
import ApusWire
import DequeModule

/// Provides this node's live statistics, and records a sample every second for the last ten minutes, even if no client
/// is watching.
actor LiveStatsRecorder: NodeActor {
    nonisolated let node: NodeContext

    private var samples: Deque<NodeStatsSample> = []
    private var previousCounters: TaskMeter.Totals?
    private var timer: (any ScheduledAction)?

    init(_ node: NodeContext) { self.node = node }

    func start() {
        previousCounters = node.meters.onLoop.tasks.totals
        scheduleNextSample()
    }

    func stop() { timer?.cancel() }

    private func scheduleNextSample() {
        // Sample at whole seconds of the wall clock, so that the samples of different nodes line up.
        let remainder = 1_000_000 - node.scheduler.microsecondsSince1970 % 1_000_000
        timer = node.scheduler.schedule(after: .microseconds(Int64(remainder))) { [self] in
            recordSample()
            scheduleNextSample()
        }
    }

    private func recordSample() {
        let (counters, load) = (node.meters.onLoop.tasks.totals, node.queue.onLoop { $0.loadDigestForMonitoring() })
        // Compute the Unix second that has just ended. Adding 100 ms allows for a timer that fires slightly early.
        let second = (node.timestamp.milliseconds + 100) / 1000 - 1
        defer { previousCounters = counters }
        // If the clock was set back, skip the seconds that already have a sample.
        guard let previousCounters, second > samples.last?.second ?? .min else { return }
        samples.append(
            NodeStatsSample(
                second: second, accepted: UInt32(clamping: counters.accepted &- previousCounters.accepted),
                completed: UInt32(clamping: counters.completed &- previousCounters.completed),
                failed: UInt32(clamping: counters.failed &- previousCounters.failed), ready: load.ready,
                running: UInt32(clamping: node.slots.onLoop { $0.running.count }), oldestAge: load.oldestAge)
        )
        if samples.count > Limits.statsSamples { samples.removeFirst() }
    }

    /// Returns the samples of the last `seconds`, oldest first.
    func recentSamples(seconds: Int) -> [NodeStatsSample] { Array(samples.suffix(seconds)) }

    func liveStats() -> NodeLiveStats {
        var stats = NodeLiveStats(node: node.identity, slots: UInt32(node.configuration.slots))
        node.queue.onLoop { queue in
            stats.load = queue.loadDigestForMonitoring()
            let counters = node.meters.onLoop.tasks.totals
            (stats.accepted, stats.completed, stats.failed) = (counters.accepted, counters.completed, counters.failed)
            stats.deadLetters = UInt64(queue.owner.inspector.deadLetterSummary.count)
            stats.queues = queue.owner.queuesWithLongestWaits(upTo: Limits.liveStatsQueues, at: node.now)
            stats.ledgers = queue.servedLedgers.map { NodeLiveStats.Ledger(id: $0.id, unfinished: $0.unfinished) }
            stats.failovers = queue.failoverReports.suffix(Limits.liveStatsFailovers)
        }
        node.slots.onLoop { slots in
            stats.running = totalsByOwner(slots.running.map { slots.owner(of: $0.assignment.ledger) }.map { ($0, 1) })
            stats.stolen = totalsByOwner(slots.tasksRunByOwner.map { ($0.key, $0.value) })
        }
        return stats
    }

    /// Sums the task counts for each owner node, and sorts the result by name. A nil owner means this node.
    private nonisolated func totalsByOwner(_ counts: [(NodeName?, UInt64)]) -> [NodeLiveStats.OwnerCount] {
        var sums: [NodeName: UInt64] = [:]
        for (owner, count) in counts { sums[owner ?? node.name, default: 0] += count }
        return sums.indexSorted { $0.key < $1.key }.prefix(Limits.members).map {
            NodeLiveStats.OwnerCount(owner: $0, count: $1)
        }
    }
}
