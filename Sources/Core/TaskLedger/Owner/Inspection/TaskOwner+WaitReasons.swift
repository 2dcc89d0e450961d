public import ApusPrimitives

/// Explains why tasks are waiting: for one task in detail, and for all tasks as counts by reason.
extension TaskOwner {
    /// Returns why a task is waiting, or nil if it is running or has finished.
    public func waitReason(of record: TaskRecord) -> WaitReason? {
        switch record.status {
        case .processing, .completed, .failed, .cancelled, .expired: return nil
        case .scheduled: return record.isRetrying ? .retrying : .delayed
        case .blocked: return .others
        case .pending: break
        }
        if scheduler.limits.isPaused(queue: record.spec.queue) { return .paused }
        guard !isPaused, let index = ledgerIndex(of: record.id), ledgers[index].fencedUntil == nil,
            leases.revoked[record.id] == nil, !ledgers[index].recovery.awaitsScan(record)
        else { return .moving }
        if ledgers[index].keyLimiter.isHolding(record.id) { return .limit }
        return scheduler.waitReasonForReadyTasks(queue: record.spec.queue, type: record.spec.type)
    }

    /// Returns the number of waiting tasks by queue, type and reason, sorted by queue. The ledgers and the ready queue
    /// maintain counters, so no task is scanned.
    public func waitingTaskCounts() -> [WaitingTasks] {
        var rows: [WaitingTasks] = []
        for (queue, counts) in inspector.statusCountsByQueue() where rows.count < Limits.waitingRows {
            func addWaitingCount(reason: WaitReason, count: Int, taskType type: String? = nil) {
                if count > 0 {
                    rows.append(WaitingTasks(queue: queue, type: type, reason: reason, count: UInt64(count)))
                }
            }
            let retrying = ledgers.reduce(0) { $0 + ($1.primary.state.queues.retryingCounts[queue] ?? 0) }
            addWaitingCount(reason: .delayed, count: counts[Int(TaskStatus.scheduled.rawValue)] - retrying)
            addWaitingCount(reason: .retrying, count: retrying)
            addWaitingCount(reason: .others, count: counts[Int(TaskStatus.blocked.rawValue)])
            var pending = counts[Int(TaskStatus.pending.rawValue)]
            guard !scheduler.limits.isPaused(queue: queue) else {
                addWaitingCount(reason: .paused, count: pending)
                continue
            }
            let held = ledgers.reduce(0) { $0 + ($1.keyLimiter.heldCountByQueue[queue] ?? 0) }
            addWaitingCount(reason: .limit, count: held)
            pending -= held
            // Limit the per-type counts below to the number of tasks that can start now. The ready queue also holds
            // tasks that must wait after a failover, and `readyCountByQueue` excludes those tasks.
            var remaining = isPaused ? 0 : min(pending, scheduler.readyCountByQueue[queue] ?? 0)
            for (type, count) in remaining > 0 ? scheduler.ready.taskCountsByType(inQueue: queue) : [] {
                let part = min(count, remaining)
                addWaitingCount(
                    reason: scheduler.waitReasonForReadyTasks(queue: queue, type: type), count: part, taskType: type)
                remaining -= part
                pending -= part
            }
            addWaitingCount(reason: .moving, count: pending)
        }
        return Array(rows.prefix(Limits.waitingRows))
    }

    /// Returns the first unfinished task with the same ordering key, which `record` is waiting for. Returns nil if
    /// `record` is not blocked by its ordering key.
    public func orderingKeyBlocker(of record: TaskRecord) -> TaskID? {
        guard record.isBlockedByOrderingKey, let key = record.spec.orderingKey, let index = ledgerIndex(of: record.id)
        else {
            return nil
        }
        return ledgers[index].primary.state.firstTask(withOrderingKey: key) { _ in true }?.visibleID
    }

    /// Returns whether a pending task waits for a credit of its fairness key.
    public func awaitsKeyCredit(_ record: TaskRecord) -> Bool {
        ledgerIndex(of: record.id).flatMap { keyLimitCause(of: record, inLedgerAt: $0) } != nil
    }

    /// - Parameter ignoringKeyLimits: Whether the home of the task's fairness key has reported that no limit is reached.
    public func waitCause(of record: TaskRecord, ignoringKeyLimits: Bool = false) -> WaitCause {
        switch record.status {
        case .completed, .failed, .cancelled, .expired: return .ended
        case .processing: return record.lease?.isStarted == true ? .running : .granted
        case .scheduled: return record.isRetrying ? .retryBackoff : .notDue
        case .blocked:
            guard record.isBlockedByOrderingKey, let index = ledgerIndex(of: record.id) else { return .dependencies }
            return .order(behind: ledgers[index].primary.state.countOfSameKeyTasks(aheadOf: record))
        case .pending: break
        }
        // Report a pause first, because it outlasts the other causes and only an operator can end it.
        if scheduler.limits.isPaused(queue: record.spec.queue) { return .queuePaused }
        if let until = leases.revoked[record.id] { return .fence(until: until) }
        if let index = ledgerIndex(of: record.id), let until = ledgers[index].fencedUntil {
            return .fence(until: until)
        }
        if isPaused { return .ownerPaused }
        if let cause = scheduler.gates.waitCause(ofType: record.spec.type) { return cause }
        guard let index = ledgerIndex(of: record.id) else { return .next }
        if !ignoringKeyLimits, let cause = keyLimitCause(of: record, inLedgerAt: index) { return cause }
        if let shortage = scheduler.limits.creditShortage(ofQueue: record.spec.queue) { return .queueLimited(shortage) }
        let (items, isMore) = scheduler.ready.itemsAhead(
            of: readyQueueItem(for: record, in: ledgers[index].primary.id), limit: Limits.countedAhead + 1)
        let alive = items.count { $0.id != record.id && readyTask(for: $0) != nil }
        if alive > 0 { return .behind(min(alive, Limits.countedAhead), isMore: isMore) }
        return record.isSuspectedPoison ? .awaitingIsolation : .next
    }
}

extension Limits {
    /// The maximum number of tasks that `waitCause` counts as being ahead of a task in the ready queue.
    public static let countedAhead = 10_000
}
