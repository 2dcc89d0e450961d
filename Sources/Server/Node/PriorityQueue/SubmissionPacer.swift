import ApusEventLoop
import ApusPrimitives
import DequeModule

/// Delays batches while they would starve the workers of a busy node.
///
/// A producer sends a thousand tasks in one request, and a worker needs several turns of the event loop for a few dozen.
/// Served in turn, producers would therefore get nearly all of the node's time. Instead, a batch waits until one of these
/// holds for the previous batch:
///
/// - Workers have leased as many tasks as it had, so that the backlog has not grown.
/// - It has had its time at `Limits.minimumSubmissionRate`.
/// - The node is not overloaded, or no worker is leasing tasks.
///
/// Later responses then slow the producers down, without an error that they would have to handle. No batch waits
/// longer than `Limits.maximumPacingDelay`, which is far below the clients' timeouts.
struct SubmissionPacer {
    private struct Batch {
        let count: Int
        let deadline: Instant
        let admit: @Sendable () -> Void
    }

    private var waiting: Deque<Batch> = []  // Bound: one entry per HTTP connection.
    /// The leases that the next batch waits for, and until when at most.
    private var awaitedLeases = 0
    private var nextBatchAt = Instant.zero
    private var lastLeaseAt: Instant?

    var hasWaitingBatches: Bool { !waiting.isEmpty }

    mutating func enqueueBatch(of count: Int, at now: Instant, admit: @escaping @Sendable () -> Void) {
        waiting.append(Batch(count: count, deadline: now + Limits.maximumPacingDelay, admit: admit))
    }

    mutating func recordLeases(_ count: Int, at now: Instant) {
        awaitedLeases = max(0, awaitedLeases - count)
        lastLeaseAt = now
    }

    mutating func admitDueBatches(isOverloaded: Bool, at now: Instant) {
        let isContended = isOverloaded && lastLeaseAt.map { now - $0 < Limits.workerActivityWindow } == true
        if !isContended { awaitedLeases = 0 }
        while let batch = waiting.first, awaitedLeases == 0 || min(nextBatchAt, batch.deadline) <= now {
            waiting.removeFirst()
            awaitedLeases = batch.count
            nextBatchAt = now + .seconds(1) * batch.count / Limits.minimumSubmissionRate
            batch.admit()
        }
    }

    mutating func admitAll() { while let batch = waiting.popFirst() { batch.admit() } }
}

extension OwnedQueue {
    /// Returns when a batch of `count` tasks may be submitted. See `SubmissionPacer`.
    func awaitAdmission(ofBatchOf count: Int) async {
        guard !isStopped else { return }
        await withCheckedContinuation { continuation in
            pacer.enqueueBatch(of: count, at: node.now) { continuation.resume() }
            admitDueBatches()
        }
    }

    func recordLeasesForPacing(_ count: Int) {
        pacer.recordLeases(count, at: node.now)
        if pacer.hasWaitingBatches { admitDueBatches() }
    }

    private func admitDueBatches() {
        pacer.admitDueBatches(isOverloaded: node.isBusy && owner.readyCount >= Limits.pacedBacklog, at: node.now)
        guard pacer.hasWaitingBatches else { return }
        pacingAlarm.set(for: node.now + Limits.pacingInterval, after: Limits.pacingInterval) { [self] in
            admitDueBatches()
        }
    }
}

extension NodeContext {
    /// Whether the event loop has so little spare time that throughput matters more than latency. Must be read on the loop.
    var isBusy: Bool { scheduler.load >= Limits.busyLoad }
}

extension Limits {
    /// The `Scheduler.load` from which a node counts as busy.
    static let busyLoad = 0.4
    /// Smaller submissions are never delayed, because each of their requests costs about as much as a worker's.
    static let pacedBatchTasks = 16
    /// With fewer ready tasks, batches are not delayed, because workers could run out of tasks before the next one commits.
    static let pacedBacklog = 1000
    /// The number of tasks per second that a node admits in batches, however slow its workers are.
    static let minimumSubmissionRate = 1000
    static let maximumPacingDelay = Duration.seconds(2)
    /// How long after a lease workers count as active. It must exceed the time between the leases of a starved worker.
    static let workerActivityWindow = Duration.seconds(1)
    /// How often waiting batches are checked, unless a lease admits them earlier.
    fileprivate static let pacingInterval = Duration.milliseconds(2)
}
