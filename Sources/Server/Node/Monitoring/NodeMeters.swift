import ApusEventLoop
import ApusPrimitives
import ApusService
import ApusTaskLedger

/// The counters behind a node's metrics, accumulated since the process started.
final class NodeMeters: Sendable {
    /// The counters that are updated on the event loop.
    struct LoopMeters: Sendable {
        var tasks: TaskMeter
        var errors = ErrorMeter()
        var retries = RetryTracker()
        /// The number of scheduling passes that the task queue has run. See `OwnedQueue+Turns`.
        var turns: UInt64 = 0
        /// The messages that this node has received from peers, plus one response for each request among them.
        var peerMessages: UInt64 = 0
        var failovers: UInt64 = 0
        var moves: UInt64 = 0
        var recovered: UInt64 = 0
        var lostLedgers: UInt64 = 0
        var dataRepairs: UInt64 = 0
        var suspicions: UInt64 = 0
        /// The time from sending entries to a secondary until they are durable there.
        var replication = Histogram(bounds: Limits.diskLatencyBuckets)
        /// The event loop lag, measured by how late a timer fires.
        var delays = Histogram(bounds: [0.001, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1])
    }

    /// The reasons for rejecting submissions, as reported to clients.
    enum RejectionReason: String, CaseIterable {
        case full
        case keysFull = "keys_full"
        case queueFull = "queue_full"
        case diskFull = "disk_full"
        case unavailable
        case invalid
    }

    /// The counters that are accessed only on the event loop, and therefore need no lock.
    var onLoop: LoopMeters {
        // With `_read`, a debug build reads `onLoop.tasks.totals` from freed memory, because of a compiler bug.
        get { loopMeters.value }
        _modify { yield &loopMeters.value }
    }
    private let loopMeters: LoopBound<LoopMeters>
    let forwarded = Counter()
    private let rejectionCounters = RejectionReason.allCases.map { _ in Counter() }

    init(maxMeteredQueues: Int, dataRepairs: Int, on scheduler: any Scheduler) {
        let tasks = TaskMeter(maxMeteredQueues: maxMeteredQueues, at: scheduler.now)
        loopMeters = LoopBound(sending: LoopMeters(tasks: tasks, dataRepairs: UInt64(dataRepairs)), to: scheduler)
    }

    var rejections: [(RejectionReason, UInt64)] {
        zip(RejectionReason.allCases, rejectionCounters).map { ($0, $1.total) }
    }

    func countRejection(_ rejection: SubmissionRejection, count: Int = 1) {
        let reason: RejectionReason
        switch rejection {
        case .full: reason = .full
        case .keysFull: reason = .keysFull
        case .queueFull: reason = .queueFull
        case .diskFull: reason = .diskFull
        case .unavailable, .keyPending: reason = .unavailable
        case .unknownTaskType, .unknownNestedType, .unknownParents, .keyConflict, .late, .keyDeadlock,
            .callbackUnsigned:
            reason = .invalid
        // A submission whose commit is unconfirmed may still have been accepted, so it does not count as rejected.
        case .unconfirmed: return
        }
        countRejection(reason, count: count)
    }

    func countRejection(_ reason: RejectionReason, count: Int) {
        for (other, counter) in zip(RejectionReason.allCases, rejectionCounters) where other == reason {
            counter.add(count)
        }
    }
}

// MARK: - Counting

extension Limits {
    /// Histogram bucket bounds for disk latencies, in seconds.
    static let diskLatencyBuckets = [0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5]
}
