import ApusEventLoop
import ApusPrimitives
import ApusTaskLedger
import ApusWire
import DequeModule

/// What this node tells those who watch the cluster: its pulse, and its last ten minutes, whether anybody listened or not.
///
/// `@unchecked`: only touched on the loop.
final class ActivityLog: @unchecked Sendable {
    let node: NodeContext

    private var moments: Deque<NodeMoment> = []
    private var last: TaskOwner.Counters?
    private var timer: (any ScheduledAction)?

    init(_ node: NodeContext) { self.node = node }

    func start() {
        last = node.colleagues.queue.onLoop { $0.owner.counters }
        setTimer()
    }

    func stop() { timer?.cancel() }

    private func setTimer() {
        // At the end of a second of the wall clock: those of several nodes are put beside each other.
        let rest = 1_000_000 - node.scheduler.microsecondsSince1970 % 1_000_000
        timer = node.scheduler.schedule(after: .microseconds(Int64(rest))) { [self] in
            note()
            setTimer()
        }
    }

    private func note() {
        let (counters, load) = node.colleagues.queue.onLoop { ($0.owner.counters, $0.watchedLoad()) }
        // The second that has just ended, also if the timer came a little early.
        let second = (node.timestamp.milliseconds + 100) / 1000 - 1
        defer { last = counters }
        // A clock that was set back tells nothing twice.
        guard let last, second > moments.last?.second ?? .min else { return }
        moments.append(
            NodeMoment(
                second: second, accepted: UInt32(clamping: counters.accepted &- last.accepted),
                completed: UInt32(clamping: counters.completed &- last.completed),
                failed: UInt32(clamping: counters.failed &- last.failed), ready: load.ready,
                running: UInt32(clamping: node.colleagues.slots.onLoop { $0.running.count }), oldest: load.oldestAge))
        if moments.count > Limits.moments { moments.removeFirst() }
    }

    /// Ascending by time.
    func past(_ seconds: Int) -> [NodeMoment] { Array(moments.suffix(seconds)) }

    func pulse() -> NodePulse {
        let actors = node.colleagues
        var pulse = NodePulse(node: node.identity, slots: UInt32(node.configuration.slots))
        actors.queue.onLoop { queue in
            pulse.load = queue.watchedLoad()
            let counters = queue.owner.counters
            (pulse.accepted, pulse.completed, pulse.failed) = (counters.accepted, counters.completed, counters.failed)
            pulse.letters = UInt64(queue.owner.letters.count)
            pulse.queues = queue.owner.longestWaits(upTo: Limits.pulseQueues, at: node.now)
            pulse.ledgers = queue.served.map { NodePulse.Ledger(id: $0.id, open: $0.open) }
            pulse.takeovers = queue.toldTakeovers.suffix(Limits.pulseTakeovers)
        }
        actors.slots.onLoop { slots in
            pulse.running = shares(slots.running.map { slots.owner(of: $0.assignment.ledger) }.map { ($0, 1) })
            pulse.flows = shares(slots.ranFor.map { ($0.key, $0.value) })
        }
        return pulse
    }

    /// Ascending by owner.
    private func shares(_ counts: [(NodeName?, UInt64)]) -> [NodePulse.Share] {
        var sums: [NodeName: UInt64] = [:]
        for (owner, count) in counts { sums[owner ?? node.name, default: 0] += count }
        return sums.sorted { $0.key < $1.key }.prefix(Limits.members).map { NodePulse.Share(owner: $0, count: $1) }
    }
}

extension OwnedQueue {
    /// As it is for those who wait. What the others are told counts only what may start, since they look for work.
    fileprivate func watchedLoad() -> LoadDigest {
        var load = load()
        load.oldestAge = UInt32(clamping: owner.longestWait(at: node.now).milliseconds / 100)
        return load
    }
}
