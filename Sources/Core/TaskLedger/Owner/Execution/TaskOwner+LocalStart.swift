public import ApusPrimitives

/// Starts tasks in this node's own slots.
extension TaskOwner {
    /// The number of this node's slots that are neither running a task nor reserved.
    public var freeSlots: Int { slots.free }

    /// Updates the number of idle slots as reported by the pool, which also runs tasks of other owners.
    public mutating func setFreeSlots(_ count: Int) { slots.updateFreeCount(idleSlots: count) }

    /// Starts the highest-ranked ready tasks while slots are free.
    ///
    /// A task normally starts immediately. Some tasks start only after their lease is committed: for example, tasks
    /// that are at-most-once, have a key or dependencies, were interrupted before, or were taken over in a failover.
    ///
    /// A task that was interrupted twice starts only when nothing else runs on this node, and no other task starts
    /// while it runs.
    public mutating func startReadyTasks(at now: Instant, timestamp: Timestamp, into effects: inout [OwnerEffect]) {
        guard !isPaused, slots.isolatedTask == nil else { return }
        scheduler.expireCredits(at: now)
        var kept: [FilteredReadyQueue.Item] = []
        while slots.free > 0, let taken = scheduler.ready.popNextLocalTask() {
            guard let (index, record) = readyTask(for: taken) else { continue }
            if record.isExpiryDue(at: now) {
                // Popping the item charged its queue and fairness key for one task. Put the item back to undo that
                // charge, because the expired task will not run.
                scheduler.ready.putBack(CollectionOfOne(taken))
                cancelOrExpire(record, as: .expired, inLedgerAt: index, timestamp: timestamp)
                continue
            }
            let isIsolated = record.isSuspectedPoison
            if isIsolated, !slots.areAllFree {
                kept.append(taken)
                break
            }
            let assignment = ledgers[index].makeAssignment(forNextAttemptOf: record)
            let lease = Lease(token: assignment.token, holder: me, at: timestamp, isStarted: true)
            // These tasks start only after their lease is committed. All earlier ledger entries are then committed too,
            // such as the entry that binds the task's key, and the outcome of the previous task with the same ordering
            // key.
            let waitsForCommit =
                record.spec.delivery == .atMostOnce || record.interruptions > 0 || record.spec.homeShard != nil
                || !record.spec.dependencies.isEmpty || record.spec.isDelivery
                || ledgers[index].recovery.isInherited(record.id)
                || record.rareFields != nil || record.spec.hasExtendedFields
                || record.run > 1 && record.spec.workflow != nil
            self.appendEvent(
                .leased(record.id, lease), inLedgerAt: index, afterCommit: waitsForCommit ? .start(assignment) : nil)
            meters.recordAttemptStart(of: record, attemptNumber: record.attempts + 1, at: now)
            chargeLimits(forStartOf: record, inLedgerAt: index, at: now)
            if !waitsForCommit { effects.append(.start(assignment)) }
            slots.occupySlot(isReserved: waitsForCommit)
            if isIsolated {
                slots.isolatedTask = record.id
                break
            }
        }
        scheduler.ready.putBack(kept)
    }

    /// The priority of the task that would start next on this node, or nil if none is ready.
    public var headPriority: Priority? { scheduler.ready.head?.priority }

    /// The highest priority of the next ready task of any type, including types that only other nodes can run. Nil if
    /// no task is ready.
    public var bestPriority: Priority? { scheduler.ready.bestPriority }

    /// Returns the queues that have ready tasks of these types.
    public func queuesWithReadyTasks(ofTypes types: Set<String>) -> Set<String> {
        Set(types.flatMap(scheduler.ready.queues(containingType:)))
    }

    /// Returns how long the task that would start next has been waiting, or zero if no task is ready.
    public func nextReadyTaskWaitTime(at now: Instant) -> Duration {
        scheduler.ready.head.map { now - $0.enqueuedAt } ?? .zero
    }
}
