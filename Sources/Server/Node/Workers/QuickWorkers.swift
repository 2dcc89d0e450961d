import ApusEventLoop
import ApusPrimitives
import ApusTaskLedger

/// Lets a steady stream of tasks accumulate for one prefetching worker.
///
/// For a task that takes microseconds, waking a worker and committing its lease cost more than running it. A worker
/// that prefetches returns within milliseconds and takes many tasks at once, so:
///
/// - While such a worker is running its tasks, other workers of the same kind are not woken, unless more tasks are
///   ready than it would take, or it is not back within `Limits.quickWorkerReturn`.
/// - If it returns to the owner's node while submissions are frequent, it waits for `Limits.submissionWait` and is then
///   served with the next submission, whose commit its leases share. It does not wait while clients wait for results.
///
/// `@unchecked`: accessed only on the event loop.
final class QuickWorkers: @unchecked Sendable {
    /// A worker that has just leased tasks, and is expected to request more.
    struct Expected {
        let worker: NodeName
        /// The node that the worker polls.
        let node: NodeName
        /// The maximum number of tasks that the worker leases in one request.
        let capacity: Int
        let until: Instant
    }

    private let node: NodeContext
    private var expected = Table<OfferInterest, Expected>(
        "quick_workers", limit: Limits.offerBooks, age: Limits.quickWorkerReturn, whenFull: .dropOldest)
    /// When the last two submissions were accepted.
    private var submissions: (previous: Instant?, last: Instant?)
    private var submissionWaiters: [@Sendable () -> Void] = []  // Bound: at most `Limits.workers` entries.
    private var submissionTimer: (any ScheduledAction)?
    private var waitingSince = Instant.distantFuture

    init(_ node: NodeContext) { self.node = node }

    /// Records that a worker was granted tasks through `workerNode`.
    func recordGrant(for request: WorkerLeaseRequest, via workerNode: NodeName) {
        guard request.prefetch > 0 else { return }
        let entry = Expected(
            worker: request.worker, node: workerNode, capacity: Int(request.wanted) + Int(request.prefetch),
            until: node.now + Limits.quickWorkerReturn)
        expected.set(OfferInterest(types: request.taskTypes, queues: request.queues), to: entry, at: node.now)
    }

    /// Returns the worker for which the ready tasks of this kind are kept, if any.
    func expectedWorker(for interest: OfferInterest, readyCount: Int) -> Expected? {
        let now = node.now
        return expected.value(of: interest, at: now).flatMap { now < $0.until && readyCount <= $0.capacity ? $0 : nil }
    }

    func recordSubmission() {
        submissions = (submissions.last, node.now)
        if !submissionWaiters.isEmpty, node.now - waitingSince >= Limits.submissionWait.lowerBound {
            resumeSubmissionWaiters()
        }
    }

    /// Records that a client waits for a result. Its next submission depends on that, so nothing may be delayed.
    func recordWaitingClient() {
        submissions = (nil, nil)
        resumeSubmissionWaiters()
    }

    /// Calls `completion` when a later submission is accepted, or immediately if none is expected soon.
    func awaitExpectedSubmission(_ completion: @escaping @Sendable () -> Void) {
        guard let previous = submissions.previous, node.now - previous < Limits.submissionWindow else {
            return completion()
        }
        submissionWaiters.append(completion)
        guard submissionTimer == nil else { return }
        waitingSince = node.now
        submissionTimer = node.scheduler.schedule(after: Limits.submissionWait.upperBound) { [self] in
            resumeSubmissionWaiters()
        }
    }

    private func resumeSubmissionWaiters() {
        submissionTimer.take()?.cancel()
        for completion in exchange(&submissionWaiters, with: []) { completion() }
    }
}

extension Limits {
    /// How long ready tasks are kept for a prefetching worker after its last lease.
    static let quickWorkerReturn = Duration.milliseconds(20)
    /// The minimum and maximum time that a prefetching worker waits for more submissions. The maximum is less than
    /// `outcomeCommitDelay`, so that the worker's outcomes share the same commit.
    fileprivate static let submissionWait = Duration.milliseconds(3)...Duration.milliseconds(6)
    /// Submissions count as frequent if two were accepted within this time.
    fileprivate static let submissionWindow = Duration.milliseconds(8)
}
