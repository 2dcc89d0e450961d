public import ApusPrimitives

/// Counts waiting tasks by reason. The ledgers and the ready queue maintain counters, so no task is scanned.
extension TaskOwner {
    /// Returns why a task is waiting, or nil if it is running or has finished.
    public func waitReason(of record: TaskRecord) -> WaitReason? {
        switch record.status {
        case .processing, .completed, .failed, .cancelled, .expired: return nil
        case .scheduled: return record.isRetrying ? .retrying : .delayed
        case .blocked: return .others
        case .pending: break
        }
        if limits.isPaused(record.spec.queue) { return .paused }
        guard !isPaused, let index = index(of: record.id), ledgers[index].fencedUntil == nil,
            leases.revoked[record.id] == nil, !awaitsRecoveryScan(record, in: index)
        else { return .moving }
        return readyWaitReason(queue: record.spec.queue, type: record.spec.type)
    }

    /// Returns the wait reason of ready tasks. A limited queue always counts as being at its limit, because it holds
    /// credits only briefly and the counts would otherwise flicker.
    private func readyWaitReason(queue: String, type: String) -> WaitReason {
        if let gate = gates.byType[type], gate.isBlocked { return gate.breakerState == nil ? .limit : .breaker }
        return limits.rules[queue]?.isLimited == true ? .limit : .free
    }

    /// Returns the number of waiting tasks by queue, type and reason, sorted by queue.
    public func waitingTaskCounts() -> [WaitingTasks] {
        var rows: [WaitingTasks] = []
        for (queue, counts) in statusCountsByQueue() where rows.count < Limits.waitingRows {
            func addRow(_ reason: WaitReason, _ count: Int, of type: String? = nil) {
                if count > 0 {
                    rows.append(WaitingTasks(queue: queue, type: type, reason: reason, count: UInt64(count)))
                }
            }
            let retrying = ledgers.reduce(0) { $0 + ($1.primary.state.retryingCountByQueue[queue] ?? 0) }
            addRow(.delayed, counts[Int(TaskStatus.scheduled.rawValue)] - retrying)
            addRow(.retrying, retrying)
            addRow(.others, counts[Int(TaskStatus.blocked.rawValue)])
            var pending = counts[Int(TaskStatus.pending.rawValue)]
            guard !limits.isPaused(queue) else {
                addRow(.paused, pending)
                continue
            }
            // The ready queue also holds tasks of fenced ledgers, which `readyCountByQueue` excludes.
            var remaining = isPaused ? 0 : min(pending, readyCountByQueue[queue] ?? 0)
            for (type, count) in remaining > 0 ? ready.counts(in: queue) : [] {
                let part = min(count, remaining)
                addRow(readyWaitReason(queue: queue, type: type), part, of: type)
                remaining -= part
                pending -= part
            }
            addRow(.moving, pending)
        }
        return Array(rows.prefix(Limits.waitingRows))
    }

    /// Returns any step of a workflow, or nil if none remains.
    public func anyStep(of workflow: TaskID) -> TaskRecord? {
        guard let index = index(of: workflow),
            let member = ledgers[index].workflows[workflow]?.members.first(where: { $0 != workflow })
                ?? ledgers[index].workflows[workflow]?.groups.first?.members.first
        else { return nil }
        return task(member)
    }
}
