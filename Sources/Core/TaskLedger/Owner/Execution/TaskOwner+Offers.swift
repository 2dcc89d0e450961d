public import ApusPrimitives

/// Describes this node's ready tasks to the nodes that serve workers. See `OfferBook`.
extension TaskOwner {
    /// Returns up to `limit` tasks that this node would lease to the worker next, in order, without leasing them.
    public mutating func nextReadyTaskOffers(for leaseRequest: WorkerLeaseRequest, limit: Int, at now: Instant)
        -> Offers
    {
        guard !isPaused, limit > 0 else { return Offers() }
        let items = scheduler.ready.peekItems(
            limit: limit,
            matching: FilteredReadyQueue.WorkerFilter(
                types: leaseRequest.taskTypes, queues: leaseRequest.queues))
        let tasks = items.compactMap { item -> Offer? in
            guard let (_, record) = readyTask(for: item), !record.isExpiryDue(at: now) else { return nil }
            var offer = Offer(
                id: item.id, type: item.type, queue: item.queue, fairnessKey: item.fairnessKey, priority: item.priority,
                enqueuedAt: item.enqueuedAt)
            offer.isPrefetchable = mayPrefetch(record, at: now)
            return offer
        }
        return Offers(tasks: tasks, isTruncated: items.count == limit)
    }

    /// Returns whether the worker's node needs a new list of offers, because it did not get the tasks that it selected.
    ///
    /// That node has removed the selected tasks from its list. If one of them is still ready, for example because an
    /// older task was leased in its place, the node would lease newer tasks of other owners first.
    public func needsNewOffers(afterLeasing leased: [Assignment], for leaseRequest: WorkerLeaseRequest) -> Bool {
        leased.count < leaseRequest.preferredTasks.count
            || zip(leaseRequest.preferredTasks, leased).contains { $0 != $1.id && task($0)?.status == .pending }
    }

    /// Returns whether a worker that serves these types may find a ready task. For occasional questions.
    public func mayHaveReadyTasks(ofTypes types: NameSet) -> Bool {
        !isPaused && scheduler.ready.hasStartableTask(matching: .init(types: types))
    }

    /// Returns whether a worker would get a task now. No queues means all queues.
    public mutating func hasReadyTask(among types: NameSet, inQueues queues: NameSet) -> Bool {
        !isPaused && scheduler.ready.hasNextItem(matching: .init(types: types, queues: queues))
    }

    /// Returns where tasks may have become startable since the last call.
    public mutating func takeReadyArrivals() -> ReadyArrivals { scheduler.ready.takeArrivals() }
}
