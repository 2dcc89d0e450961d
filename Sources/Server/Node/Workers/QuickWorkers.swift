import ApusEventLoop
import ApusPrimitives
import ApusTaskLedger

/// Lets a steady stream of tasks accumulate for one prefetching worker, while the node is saturated. A node with
/// spare time delays no task.
///
/// For a task that takes microseconds, waking a worker and committing its lease cost more than running it. A worker
/// that prefetches returns within milliseconds and takes many tasks at once, so:
///
/// - After such a worker has leased all ready tasks of its kind, it is *expected*. Other workers of that kind are not
///   woken, unless more tasks are ready than it would take, or it is not back `Limits.quickWorkerReturn` after the
///   lease interval.
/// - While submissions are frequent, tasks *accumulate*: the expected worker is served once per lease interval,
///   and long polls of other workers do not see the tasks. A worker of this node is served together with a submission,
///   whose commit its leases share.
/// - The lease interval grows with the node's load, within `Limits.leaseIntervals`.
/// - Anything that depends on latency ends the accumulation (`recordUrgentWork`).
///
/// This only affects when workers request tasks. The tasks stay ready, and any lease request gets them.
final class QuickWorkers {
    /// A worker that has just leased tasks, and is expected to request more.
    struct Expected {
        let worker: NodeName
        /// The node that the worker polls.
        let node: NodeName
        /// The maximum number of tasks that the worker leases in one request.
        let capacity: Int
        let leasedAt: Instant
        let interval: Duration

        var nextLeaseAt: Instant { leasedAt + interval }
        var until: Instant { nextLeaseAt + Limits.quickWorkerReturn }
    }

    /// The request of an expected worker of this node, which waits while tasks accumulate.
    private struct Waiter {
        let expected: Expected
        let timer: any ScheduledAction
        let completion: @Sendable () -> Void
    }

    private let node: NodeContext
    private var expected = BoundedTable<OfferInterest, Expected>(
        "quick_workers", limit: Limits.offerBooks, age: Limits.leaseIntervals.upperBound + Limits.quickWorkerReturn,
        whenFull: .dropOldest)
    /// When the latest submissions were accepted, oldest first.
    private var submissions: [Instant] = []  // Bound: `Limits.frequentSubmissions.count` entries.
    private var waiters: [Waiter] = []  // Bound: at most `Limits.workers` entries.

    init(_ node: NodeContext) { self.node = node }

    var tableStats: TableStats { expected.stats(at: node.now) }

    private var leaseInterval: Duration {
        let (shortest, longest) = (Limits.leaseIntervals.lowerBound, Limits.leaseIntervals.upperBound)
        let loads = Limits.saturatedLoads
        let excess = (node.scheduler.load - loads.lowerBound) / (loads.upperBound - loads.lowerBound)
        return shortest + (longest - shortest) * min(1, max(0, excess))
    }

    /// Records that a worker was granted tasks through `workerNode`.
    func recordGrant(for request: WorkerLeaseRequest, via workerNode: NodeName, on queue: isolated OwnedQueue) {
        guard request.prefetch > 0, node.scheduler.load >= Limits.saturatedLoads.lowerBound else { return }
        let interest = request.interest
        // Tasks remain if there is a backlog, or if they must not be prefetched. Both need all available workers.
        guard !queue.hasReadyTask(for: interest) else { return _ = expected.remove(interest) }
        let entry = Expected(
            worker: request.worker, node: workerNode, capacity: Int(request.wanted) + Int(request.prefetch),
            leasedAt: node.now, interval: leaseInterval)
        expected.set(interest, to: entry, at: node.now)
    }

    /// Returns the worker for which the ready tasks of this kind are kept, if any.
    func expectedWorker(for interest: OfferInterest, readyCount: Int) -> Expected? {
        let now = node.now
        return expected.value(of: interest, at: now).flatMap { now < $0.until && readyCount <= $0.capacity ? $0 : nil }
    }

    /// Returns the expected worker, if tasks of this kind are accumulating for it.
    func accumulatingWorker(for interest: OfferInterest, readyCount: Int) -> Expected? {
        let (count, window) = Limits.frequentSubmissions
        guard submissions.count == count, let last = submissions.last, last - submissions[0] < window,
            node.now - last < leaseInterval
        else { return nil }
        return expectedWorker(for: interest, readyCount: readyCount + 1)
    }

    func recordSubmission(of specs: [TaskSpec], on queue: isolated OwnedQueue) {
        guard !specs.contains(where: { $0.priority > .normal }) else { return recordUrgentWork(on: queue) }
        let (now, readyCount) = (node.now, queue.owner.readyCount)
        if submissions.count == Limits.frequentSubmissions.count { submissions.removeFirst() }
        submissions.append(now)
        resumeWaiters { $0.nextLeaseAt <= now || $0.capacity <= readyCount }
    }

    /// Ends the accumulation, because a task has a raised priority, or a client or another task waits for a result.
    /// Delaying each task of a chain would limit the chain to one task per lease interval.
    func recordUrgentWork(on queue: isolated OwnedQueue) {
        // The turn sends the notifications that `WorkerNotifier` has held back.
        if submissions.count == Limits.frequentSubmissions.count { queue.scheduleTurn() }
        submissions.removeAll(keepingCapacity: true)
        resumeWaiters { _ in true }
    }

    /// Calls `completion` when the tasks that accumulate for a worker of this node are due, or immediately if none do.
    func awaitAccumulatedTasks(
        for entry: WaitingWorkers.Entry, readyCount: Int, _ completion: @escaping @Sendable () -> Void
    ) {
        guard let expected = accumulatingWorker(for: entry.interest, readyCount: readyCount),
            expected.worker == entry.worker
        else { return completion() }
        let timeout = expected.nextLeaseAt + Limits.leaseIntervalSlack - node.now
        guard timeout > .zero else { return completion() }
        let timer = node.scheduler.schedule(after: timeout) { [self] in resumeWaiters { $0.worker == expected.worker } }
        waiters.append(Waiter(expected: expected, timer: timer, completion: completion))
    }

    private func resumeWaiters(where isDue: (Expected) -> Bool) {
        while let index = waiters.firstIndex(where: { isDue($0.expected) }) {
            let waiter = waiters.remove(at: index)
            waiter.timer.cancel()
            waiter.completion()
        }
    }
}

extension Limits {
    /// How long ready tasks are kept for a prefetching worker after its lease interval.
    fileprivate static let quickWorkerReturn = Duration.milliseconds(20)
    /// The time between two leases of a worker for which tasks accumulate, at the two ends of `saturatedLoads`.
    fileprivate static let leaseIntervals = Duration.milliseconds(6)...Duration.milliseconds(40)
    /// The `Scheduler.load` at which a node is saturated. A client that waits for each response cannot cause much more than
    /// the lower bound, because the loop is idle while the replicas sync.
    fileprivate static let saturatedLoads = 0.5...0.9
    /// How long a lease that is due waits for a submission, with which it can share a commit.
    fileprivate static let leaseIntervalSlack = Duration.milliseconds(8)
    /// Submissions count as frequent above 50 per second. At lower rates, too few tasks would share a lease request.
    fileprivate static let frequentSubmissions = (count: 8, window: Duration.milliseconds(140))
}
