import ApusEventLoop
import ApusPrimitives
import DequeModule

/// Delays batches while they would starve the workers of a busy node.
///
/// A producer sends a thousand tasks in one request, and a worker needs several turns of the event loop for a few dozen.
/// Served in turn, producers would therefore get nearly all of the node's time. Instead, each admitted task adds to a
/// *debt*, and the next batch waits until that is paid:
///
/// - A leased task pays for `Limits.submissionsPerLease` submitted ones, which cost the node about half as much.
/// - Time pays at `Limits.minimumSubmissionRate`.
/// - The debt is cancelled as soon as the node is not busy, or no worker is leasing tasks.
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
    private var debt = 0.0
    private var paidAt = Instant.zero
    private var lastLeaseAt: Instant?

    var hasWaitingBatches: Bool { !waiting.isEmpty }

    mutating func enqueueBatch(of count: Int, at now: Instant, admit: @escaping @Sendable () -> Void) {
        waiting.append(Batch(count: count, deadline: now + Limits.maximumPacingDelay, admit: admit))
    }

    mutating func recordLeases(_ count: Int, at now: Instant) {
        debt = max(0, debt - Double(count * Limits.submissionsPerLease))
        lastLeaseAt = now
    }

    mutating func admitDueBatches(isBusy: Bool, at now: Instant) {
        debt = max(0, debt - (now - paidAt) / .seconds(1) * Limits.minimumSubmissionRate)
        paidAt = now
        let isContended = isBusy && lastLeaseAt.map { now - $0 < Limits.workerActivityWindow } == true
        if !isContended { debt = 0 }
        while let batch = waiting.first, debt == 0 || batch.deadline <= now {
            waiting.removeFirst()
            debt = Double(batch.count)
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
        pacer.admitDueBatches(isBusy: node.isBusy, at: node.now)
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
    static let submissionsPerLease = 2
    /// The number of tasks per second that a node admits in batches, however slow its workers are.
    static let minimumSubmissionRate = 1000.0
    static let maximumPacingDelay = Duration.seconds(2)
    /// How long after a lease workers count as active. It must exceed the time between the leases of a starved worker.
    static let workerActivityWindow = Duration.seconds(1)
    /// How often waiting batches are checked, unless a lease admits them earlier.
    fileprivate static let pacingInterval = Duration.milliseconds(2)
}
