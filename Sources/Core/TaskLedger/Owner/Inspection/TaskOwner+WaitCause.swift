public import ApusPrimitives

/// The reason why a task is not running, as far as its owner knows.
public enum WaitCause: Hashable, Sendable {
    /// The task has finished.
    case ended
    /// An executor is running the task.
    case running
    /// The task is leased to an executor that has not started it yet.
    case granted
    /// The task's start time has not been reached.
    case notDue
    /// The task is in backoff before its next attempt.
    case retryBackoff
    /// The task waits for other tasks.
    case dependencies
    /// The task is behind this many tasks with the same ordering key.
    case order(behind: Int)
    /// The task is in a fencing delay, because a former owner or executor may still start it until this time.
    case fence(until: Instant?)
    /// The task's queue is paused.
    case queuePaused
    /// The task's queue has a rate or concurrency limit, and the owner has no credit.
    case queueLimited(CreditShortage)
    /// The circuit breaker of the task's type is open or half-open.
    case breakerOpen(BreakerState)
    /// The task's type has reached its concurrency limit on this owner.
    case typeLimited
    /// The owner is draining, or has no permit to start tasks.
    case ownerPaused
    /// The task is suspected of crashing nodes, and waits for a node on which nothing else runs.
    case awaitingIsolation
    /// This many ready tasks of the same owner come first. If `isMore` is true, the count is a lower bound.
    case behind(Int, isMore: Bool)
    /// The task starts as soon as a slot is free.
    case next
}

extension TaskOwner {
    /// Returns the first task of the ordering key if `record` is waiting behind it.
    public func blockingLaneHead(of record: TaskRecord) -> TaskID? {
        guard record.isBlockedByOrderingKey, let key = record.spec.orderingKey, let index = index(of: record.id) else {
            return nil
        }
        return ledgers[index].primary.state.firstTask(of: key)
    }

    public func waitCause(of record: TaskRecord, at now: Instant) -> WaitCause {
        switch record.status {
        case .completed, .failed, .cancelled, .expired: return .ended
        case .processing: return record.lease?.isStarted == true ? .running : .granted
        case .scheduled: return record.isRetrying ? .retryBackoff : .notDue
        case .blocked:
            guard record.isBlockedByOrderingKey, let index = index(of: record.id) else { return .dependencies }
            return .order(behind: ledgers[index].primary.state.countBefore(record))
        case .pending: break
        }
        // Report a pause first, because it outlasts the other causes and only an operator can end it.
        if limits.isPaused(record.spec.queue) { return .queuePaused }
        if let until = leases.revoked[record.id] { return .fence(until: until) }
        if let index = index(of: record.id), let until = ledgers[index].fencedUntil { return .fence(until: until) }
        if isPaused { return .ownerPaused }
        if let cause = gates.waitCause(of: record.spec.type) { return cause }
        guard let index = index(of: record.id) else { return .next }
        if let shortage = limits.shortage(of: record.spec.queue) { return .queueLimited(shortage) }
        let items = ready.itemsAhead(
            of: readyItem(for: record, in: ledgers[index].primary.id), limit: Limits.countedAhead + 1)
        let alive = items.count { $0.id != record.id && readyTask(for: $0) != nil }
        let (ahead, isMore) = (min(alive, Limits.countedAhead), alive > Limits.countedAhead)
        if ahead > 0 { return .behind(ahead, isMore: isMore) }
        return record.isSuspectedPoison ? .awaitingIsolation : .next
    }
}

extension Limits {
    /// The maximum number of tasks ahead that `waitCause` counts.
    public static let countedAhead = 10_000
}
