import ApusPrimitives

/// Checks the invariants of `TaskOwner` and its counters. This scans all tasks, so only tests and the simulator do it.
extension TaskOwner {
    /// Recomputes the derived state from the task records, and describes the first difference. Returns nil if there is
    /// none.
    package func firstInvariantViolation() -> String? {
        var unfenced: [String: Int] = [:]
        for owned in ledgers {
            let state = owned.primary.state
            var depth: [String: [Int]] = [:]
            var (open, cost) = (0, 0)
            var queued: [String: Int] = [:]
            var leased: [TaskID] = []
            for record in state.tasks {
                if record.spec.kind.isCounted {
                    depth[record.spec.queue, default: Array(repeating: 0, count: TaskStatus.allCases.count)][
                        Int(record.status.rawValue)] += 1
                }
                cost += record.cost
                if !record.status.isFinal { open += 1 }
                if owned.recovery.awaitsScan(record) {
                    if leases.revoked[record.id] != nil {
                        return "\(record.id) is fenced before the recovery scan reached it"
                    }
                } else if record.status == .pending {
                    if leases.revoked[record.id] == nil, !owned.keyLimiter.isHolding(record.id) {
                        queued[record.spec.queue, default: 0] += 1
                    }
                } else if leases.revoked[record.id] != nil, record.status == .processing {
                    return "\(record.id) is running while fenced"
                }
                if record.status == .processing { leased.append(record.id) }
                if !owned.recovery.awaitsScan(record), record.isClaimingKey != owned.claims.isOpen(record.id) {
                    return "the claim of \(record.id) is not tracked correctly"
                }
                if record.status != .blocked,
                    record.spec.kind == .reservation || record.lacksClaimedKey && !record.status.isFinal
                {
                    return "\(record.id) is \(record.status) without holding its key"
                }
                if (record.lease != nil) != (record.status == .processing) {
                    return "\(record.id) has a lease in state \(record.status)"
                }
                if record.status != .blocked, (record.due != nil) != (record.status == .scheduled) {
                    return "\(record.id) has a due time in state \(record.status)"
                }
            }
            if queued != owned.readyCountByQueue {
                return
                    "the ready queue records \(owned.readyCountByQueue) tasks of \(owned.primary.id), but a recount gives \(queued)"
            }
            if let violation = owned.retention.firstInvariantViolation(in: owned) ?? timerViolation(in: owned)
                ?? keyLimiterViolation(in: owned)
            {
                return violation
            }
            if owned.fencedUntil == nil { unfenced.merge(queued, uniquingKeysWith: +) }
            if depth != state.queues.statusCounts {
                return
                    "statusCountsByQueue of \(owned.primary.id) is \(state.queues.statusCounts), but a recount gives \(depth)"
            }
            if open != state.usage.unfinishedCount {
                return
                    "unfinishedCount of \(owned.primary.id) is \(state.usage.unfinishedCount), but a recount gives \(open)"
            }
            if cost != state.usage.cost {
                return "cost of \(owned.primary.id) is \(state.usage.cost), but a recount gives \(cost)"
            }
            if leased.indexSorted() != state.leased {
                return "the leased set of \(owned.primary.id) is wrong: \(state.leased)"
            }
        }
        if unfenced != scheduler.readyCountByQueue {
            return "readyCountByQueue is \(scheduler.readyCountByQueue), but a recount gives \(unfenced)"
        }
        let pending = unfenced.reduce(0) { $0 + (scheduler.ready.isBlocked(queue: $1.key) ? 0 : $1.value) }
        if pending != readyCount { return "readyCount is \(readyCount), but a recount gives \(pending)" }
        if let violation = readyQueueViolation() ?? typeGateViolation() { return violation }
        for attempt in leases.unverified.values where lease(of: attempt) == nil {
            return "the unverified attempt of \(attempt.id) has no lease"
        }
        return slots.reserved < 0 ? "\(slots.reserved) slots are reserved" : nil
    }

    /// Checks that no timer is set twice, and that each timer corresponds to a deadline of its task. Returns a
    /// description of the first violation, or nil.
    private func timerViolation(in owned: OwnedLedger) -> String? {
        let timers = Set(owned.timers.map { "\($0.id) \($0.at)" })
        if timers.count != owned.timers.count { return "a timer is set twice" }
        // Collect the deadlines that justify a timer, starting with those of revoked leases. The timer of a revoked
        // lease remains even after its task has been evicted.
        var reasons = Set(leases.revoked.map { "\($0.key) \($0.value)" })
        for record in owned.primary.state.tasks where !owned.recovery.awaitsScan(record) {
            var times = [leases.workers[record.id]?.timer]
            if !record.status.isFinal { times += [record.expires, record.status == .scheduled ? record.due : nil] }
            times += [record.waitDeadline, record.needsExpiryTime ? record.enqueuedAt : nil]
            for time in times.compactMap(\.self) { reasons.insert("\(record.id) \(time)") }
        }
        return timers.subtracting(reasons).min().map { "the timer \($0) has no deadline" }
    }

    /// Checks that the running and held tasks of each limited key match the ledger, and that a key with a credit
    /// has a task in the ready queue. Returns a description of the first violation, or nil.
    private func keyLimiterViolation(in owned: OwnedLedger) -> String? {
        guard !scheduler.isChangingKeyLimits else { return nil }
        var counts: [LimitedKey: (running: Int, admitted: Int, held: Int)] = [:]
        var held: [String: Int] = [:]
        for record in owned.primary.state.tasks {
            guard let key = limitedKey(of: record.spec) else { continue }
            if record.status == .processing { counts[key, default: (0, 0, 0)].running += 1 }
            guard record.status == .pending else { continue }
            if owned.keyLimiter.isHolding(record.id) {
                counts[key, default: (0, 0, 0)].held += 1
                held[key.queue, default: 0] += 1
            } else {
                counts[key, default: (0, 0, 0)].admitted += 1
            }
        }
        for (key, count) in counts {
            if count.running != owned.keyLimiter.runningCount(of: key) { return "the running count of \(key) is wrong" }
            if count.admitted == 0, owned.keyLimiter.credits(of: key) > 0 {
                return "\(key) has a credit, but all its tasks are held"
            }
        }
        return held == owned.keyLimiter.heldCountByQueue ? nil : "the held counts of \(owned.primary.id) are wrong"
    }

    /// Checks that the ready queue holds exactly the ready tasks. Returns a description of the first violation, or nil.
    private func readyQueueViolation() -> String? {
        let queued = ledgers.reduce(0) { $0 + $1.readyCountByQueue.values.reduce(0, +) }
        if queued != scheduler.ready.count {
            return "the ready queue records \(scheduler.ready.count) tasks, but a recount gives \(queued)"
        }
        var remaining = scheduler.ready
        for type in scheduler.gates.byType.keys { remaining.setBlocked(false, taskType: type) }
        var count = 0
        while let item = remaining.popTaskOfLocalType(inQueues: []) {
            guard readyTask(for: item) != nil else { return "\(item.id) is queued, but is not ready" }
            count += 1
        }
        while let item = remaining.popTaskOfNonLocalType(among: nil, inQueues: []) {
            guard readyTask(for: item) != nil else { return "\(item.id) is queued for other nodes, but is not ready" }
            count += 1
        }
        return count == readyCount ? nil : "the ready queue records \(count) tasks, but a recount gives \(readyCount)"
    }

    /// Checks that the running tasks recorded for each limited task type match the ledgers. Returns a description of
    /// the first violation, or nil.
    private func typeGateViolation() -> String? {
        for (type, gate) in scheduler.gates.byType {
            var running: [TaskID: LedgerID] = [:]
            for owned in ledgers {
                for record in owned.primary.state.tasks where record.status == .processing && record.spec.type == type {
                    running[record.id] = owned.primary.id
                }
            }
            if running != gate.running {
                return
                    "\(gate.running.count) tasks of \(type) are recorded as running, but a recount gives \(running.count)"
            }
        }
        return nil
    }
}
