import ApusEventLoop
import ApusPrimitives
import ApusTaskLedger
import ApusWire
import DequeModule

/// What this node tells those who watch the cluster: its pulse, and its last ten minutes, whether anybody listened or not.
///
/// `@unchecked`: only touched on the loop.
final class LiveStatsRecorder: @unchecked Sendable {
    let node: NodeContext

    private var samples: Deque<NodeStatsSample> = []
    private var previousCounters: TaskOwner.Counters?
    private var timer: (any ScheduledAction)?

    init(_ node: NodeContext) { self.node = node }

    func start() {
        previousCounters = node.components.queue.onLoop { $0.owner.counters }
        scheduleNextSample()
    }

    func stop() { timer?.cancel() }

    private func scheduleNextSample() {
        // At the end of a second of the wall clock: those of several nodes are put beside each other.
        let remainder = 1_000_000 - node.scheduler.microsecondsSince1970 % 1_000_000
        timer = node.scheduler.schedule(after: .microseconds(Int64(remainder))) { [self] in
            recordSample()
            scheduleNextSample()
        }
    }

    private func recordSample() {
        let (counters, load) = node.components.queue.onLoop { ($0.owner.counters, $0.loadForMonitoring()) }
        // The second that has just ended, also if the timer came a little early.
        let second = (node.timestamp.milliseconds + 100) / 1000 - 1
        defer { previousCounters = counters }
        // A clock that was set back tells nothing twice.
        guard let previousCounters, second > samples.last?.second ?? .min else { return }
        samples.append(
            NodeStatsSample(
                second: second, accepted: UInt32(clamping: counters.accepted &- previousCounters.accepted),
                completed: UInt32(clamping: counters.completed &- previousCounters.completed),
                failed: UInt32(clamping: counters.failed &- previousCounters.failed), ready: load.ready,
                running: UInt32(clamping: node.components.slots.onLoop { $0.running.count }), oldestAge: load.oldestAge)
        )
        if samples.count > Limits.statsSamples { samples.removeFirst() }
    }

    /// Ascending by time.
    func recentSamples(seconds: Int) -> [NodeStatsSample] { Array(samples.suffix(seconds)) }

    func liveStats() -> NodeLiveStats {
        let components = node.components
        var stats = NodeLiveStats(node: node.identity, slots: UInt32(node.configuration.slots))
        components.queue.onLoop { queue in
            stats.load = queue.loadForMonitoring()
            let counters = queue.owner.counters
            (stats.accepted, stats.completed, stats.failed) = (counters.accepted, counters.completed, counters.failed)
            stats.deadLetters = UInt64(queue.owner.deadLetterSummary.count)
            stats.queues = queue.owner.longestWaits(upTo: Limits.liveStatsQueues, at: node.now)
            stats.ledgers = queue.servedLedgers.map { NodeLiveStats.Ledger(id: $0.id, unfinished: $0.unfinished) }
            stats.failovers = queue.failoverReports.suffix(Limits.liveStatsFailovers)
        }
        components.slots.onLoop { slots in
            stats.running = totalsByOwner(slots.running.map { slots.owner(of: $0.assignment.ledger) }.map { ($0, 1) })
            stats.stolen = totalsByOwner(slots.tasksRunByOwner.map { ($0.key, $0.value) })
        }
        return stats
    }

    /// Ascending by owner.
    private func totalsByOwner(_ counts: [(NodeName?, UInt64)]) -> [NodeLiveStats.OwnerCount] {
        var sums: [NodeName: UInt64] = [:]
        for (owner, count) in counts { sums[owner ?? node.name, default: 0] += count }
        return sums.sorted { $0.key < $1.key }.prefix(Limits.members).map {
            NodeLiveStats.OwnerCount(owner: $0, count: $1)
        }
    }
}

extension OwnedQueue {
    /// As it is for those who wait. What the others are told counts only what may start, since they look for work.
    fileprivate func loadForMonitoring() -> LoadDigest {
        var load = load()
        load.oldestAge = UInt32(clamping: owner.longestWait(at: node.now).milliseconds / 100)
        return load
    }
}
