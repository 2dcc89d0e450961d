import ApusPrimitives
import ApusTaskLedger

/// Notifies nodes that this owner has ready tasks for their workers.
///
/// A worker that polls this node is cheapest: it needs no messages, and its lease can share a commit with the task's
/// acceptance. A task is therefore offered in this order:
///
/// 1. On a saturated node, a prefetching worker that is about to return may keep it (`QuickWorkers`).
/// 2. An idle worker of this node is woken before the new entries are written.
/// 3. The subscribed nodes (`WaitingWorkerNodes`) are notified, one per ready task. While tasks remain, each further
///    round notifies twice as many nodes, because a subscriber's workers may all be busy.
final class WorkerNotifier {
    private let node: NodeContext
    private var subscribers = WaitingWorkerNodes()
    private var watched = WatchedInterests()
    /// The interests of the workers that have recently asked for tasks. Recorded only while there are limits per key.
    private var recentInterests = BoundedTable<OfferInterest, Void>(
        "recent_interests", limit: Limits.watchedInterests, age: Limits.watchedInterestAge, whenFull: .dropOldest)
    private let alarm: Alarm<Instant>
    /// The next round of notifications. Nil while no subscriber has a ready task.
    private var nextRound: (at: Instant, nodesPerTask: Int)?
    let quickWorkers: QuickWorkers

    init(_ node: NodeContext) {
        self.node = node
        quickWorkers = QuickWorkers(node)
        alarm = Alarm(on: node.scheduler)
    }

    /// The total number of tasks that the waiting workers would take.
    var wanted: Int { subscribers.wanted }

    func stop() { alarm.cancel() }

    // MARK: Subscriptions

    /// Subscribes a node that has announced waiting workers.
    func subscribe(_ workerNode: NodeID, to demand: WorkerInterest, on queue: isolated OwnedQueue) {
        guard demand.wanted > 0 else { return subscribers.remove(workerNode) }
        for interest in demand.interests {
            subscribers.subscribe(workerNode, to: interest, at: node.now) { _ in Int(demand.wanted) }
            if queue.owner.usesKeyLimits { recentInterests.set(interest, to: (), at: node.now) }
            watch(interest)
        }
        if queue.owner.readyCount > 0 || queue.owner.mayRequestCredits { queue.scheduleTurn() }
    }

    /// Subscribes the node that sent `request`, unless it should lease a matching task now. Returns whether it did.
    func trySubscribe(_ workerNode: NodeID, after request: WorkerLeaseRequest, on queue: isolated OwnedQueue) -> Bool {
        let interest = request.interest
        if queue.owner.usesKeyLimits { recentInterests.set(interest, to: (), at: node.now) }
        if queue.hasReadyTask(for: interest) {
            // Offering the tasks that arrived during the commit of a grant would wake a second worker.
            guard request.prefetch > 0,
                let expected = quickWorkers.accumulatingWorker(for: interest, readyCount: queue.owner.readyCount),
                expected.worker == request.worker
            else { return false }
            scheduleTurn(at: expected.nextLeaseAt, on: queue)
        }
        subscribers.subscribe(workerNode, to: interest, at: node.now) { max($0, 1, Int(request.wanted)) }
        watch(interest)
        if queue.owner.mayRequestCredits { queue.scheduleTurn() }
        return true
    }

    /// Records that a worker has started to wait for such tasks.
    func watch(_ interest: OfferInterest) { watched.watch(interest, at: node.now) }

    /// Returns how soon a worker of any node would take a task of this kind.
    func availability(for kind: TaskKind) -> ExecutorAvailability {
        let serves = { (interest: OfferInterest) in
            interest.types.contains(kind.type) && (interest.queues.isEmpty || interest.queues.contains(kind.queue))
        }
        if node.workerRequests.onLoop({ $0.waiting.interests }).contains(where: serves) { return .idle }
        let interests = recentInterests.unexpiredKeys(at: node.now).filter(serves)
        if interests.contains(where: { subscribers.hasSubscriber(to: $0, at: node.now) }) { return .idle }
        return interests.isEmpty ? .absent : .busy
    }

    // MARK: Notifications

    /// Returns the interests for which workers may be waiting although a task is ready.
    private func candidates(on queue: isolated OwnedQueue) -> [OfferInterest] {
        // A pause hides all ready tasks, and its end is not an arrival.
        guard !queue.owner.isPaused else { return [] }
        let arrivals = queue.owner.takeReadyArrivals()
        if queue.owner.readyCount > 0 { watched.record(arrivals) } else { watched.dismissAll() }
        return watched.candidates.filter { interest in
            let isAwaited =
                subscribers.hasSubscriber(to: interest, at: node.now)
                || node.workerRequests.onLoop { $0.waiting.hasIdleWorker(for: interest) }
            if isAwaited, queue.hasReadyTask(for: interest) { return true }
            watched.dismiss(interest)
            return false
        }
    }

    /// Returns whether a worker of this node should request one of this owner's tasks now.
    func hasTask(for worker: NodeName, with interest: OfferInterest, on queue: isolated OwnedQueue) -> Bool {
        guard queue.hasReadyTask(for: interest) else { return false }
        guard let expected = quickWorkers.accumulatingWorker(for: interest, readyCount: queue.owner.readyCount),
            expected.node == node.name, expected.worker != worker
        else { return true }
        scheduleTurn(at: expected.until, on: queue)
        return false
    }

    /// Called in the decide phase.
    func wakeIdleLocalWorkers(on queue: isolated OwnedQueue) {
        let requests = node.workerRequests
        let idle = candidates(on: queue).filter { interest in
            requests.onLoop { $0.waiting.hasIdleWorker(for: interest) }
        }
        for interest in idle.prefix(queue.owner.readyCount) {
            guard let expected = quickWorkers.expectedWorker(for: interest, readyCount: queue.owner.readyCount),
                expected.node == node.name
            else {
                requests.onLoop { $0.wakeNextWorker(for: interest) }
                continue
            }
            requests.onLoop { $0.wakeIfWaitingForTasks(expected.worker) }
            scheduleTurn(at: expected.until, on: queue)
        }
    }

    /// Called in the dispatch phase.
    func notifySubscribers(on queue: isolated OwnedQueue) {
        let (now, readyCount) = (node.now, queue.owner.readyCount)
        subscribers.removeExpired(at: now)
        let interests = candidates(on: queue)
        guard readyCount > 0 else {
            nextRound = nil
            return alarm.cancel()
        }
        let round = nextRound ?? (now, 1)
        let limit = round.at <= now ? readyCount * round.nodesPerTask : 1
        let nodes = subscribers.subscriptions(to: interests, upTo: limit, at: now) {
            !postponeNotification(to: $0, of: $1, on: queue)
        }
        guard !nodes.isEmpty else { return nextRound = nil }
        if round.at <= now {
            for (workerNode, interests) in nodes { notify(workerNode, of: interests) }
            nextRound = (now + Limits.notificationInterval, min(2 * round.nodesPerTask, Limits.members))
        }
        if let nextRound { scheduleTurn(at: nextRound.at, on: queue) }
    }

    /// Returns whether a notification must wait because of an expected worker. If so, schedules a turn to send it.
    private func postponeNotification(
        to workerNode: NodeName, of interest: OfferInterest, on queue: isolated OwnedQueue
    )
        -> Bool
    {
        let readyCount = queue.owner.readyCount
        guard let expected = quickWorkers.expectedWorker(for: interest, readyCount: readyCount) else { return false }
        var due = expected.until
        if expected.node == node.name {
            // A notification to this node could wake any of its workers, so wake the expected one directly.
            if workerNode == node.name {
                node.workerRequests.onLoop { $0.wakeIfWaitingForTasks(expected.worker) }
            }
        } else if workerNode == node.name {
            return false
        } else if workerNode == expected.node {
            due = expected.nextLeaseAt
            guard node.now < due, quickWorkers.accumulatingWorker(for: interest, readyCount: readyCount) != nil else {
                return false
            }
        }
        scheduleTurn(at: due, on: queue)
        return true
    }

    private func scheduleTurn(at time: Instant, on queue: isolated OwnedQueue) {
        alarm.set(for: time, after: time - node.now) { queue.scheduleTurn() }
    }

    private func notify(_ workerNode: NodeID, of interests: [OfferInterest]) {
        subscribers.endSubscriptions(of: workerNode, to: interests)
        for part in interests.splitIntoMessages() {
            node.rpc.notify(.wakeWorkers, WorkerWakeup(interests: part), to: workerNode)
        }
    }
}

extension Limits {
    /// How long an owner waits for a notified node to lease its tasks, before it notifies more nodes.
    static let notificationInterval = Duration.milliseconds(2)
}
