public import ApusPrimitives

/// Starts tasks in this node's own slots.
extension TaskOwner {
    /// The number of this node's slots that are neither running a task nor reserved.
    public var freeSlots: Int { slots.free }

    /// Updates the number of idle slots as reported by the pool, which also runs tasks of other owners.
    public mutating func setFreeSlots(_ count: Int) { slots.setIdleCount(count) }

    /// Starts the highest-ranked ready tasks while slots are free.
    ///
    /// A local lease normally takes effect immediately. The start waits for the lease's commit if, for example, the
    /// task is at-most-once, has a key or dependencies, was interrupted before, or was inherited. A task that was
    /// interrupted twice starts only when nothing else runs on this node, and blocks other starts while it runs.
    public mutating func startReadyTasks(at now: Instant, timestamp: Timestamp, into effects: inout [OwnerEffect]) {
        guard !isPaused, slots.isolatedTask == nil else { return }
        expireCredits(at: now)
        var kept: [FilteredReadyQueue.Item] = []
        while slots.free > 0, let taken = ready.popHead() {
            guard let (index, record) = readyTask(for: taken) else { continue }
            if let expires = record.expires, expires <= now {
                // Put the item back first, so that an expired task does not use up the turn of its queue and fairness
                // key.
                ready.putBack(CollectionOfOne(taken))
                terminate(record, as: .expired, in: index, timestamp)
                continue
            }
            let isIsolated = record.isSuspectedPoison
            if isIsolated, !slots.areAllFree {
                kept.append(taken)
                break
            }
            let assignment = makeAssignment(record, in: index)
            let lease = Lease(token: assignment.token, holder: me, at: timestamp, isStarted: true)
            // Waiting for the lease also commits all earlier entries, such as the key's binding and the outcome of the
            // previous task in the lane.
            let waitsForCommit =
                record.spec.delivery == .atMostOnce || record.interruptions > 0 || record.spec.homeShard != nil
                || !record.spec.dependencies.isEmpty || record.spec.isDelivery || isInherited(record, in: index)
                || record.rareFields != nil || record.spec.hasExtendedFields
                || record.run > 1 && record.spec.workflow != nil
            self.record(.leased(record.id, lease), in: index, then: waitsForCommit ? .start(assignment) : nil)
            meters.recordStart(record, attempt: record.attempts + 1, at: now)
            useCredit(record.spec.queue)
            if !waitsForCommit { effects.append(.start(assignment)) }
            slots.occupy(isReserved: waitsForCommit)
            if isIsolated {
                slots.isolatedTask = record.id
                break
            }
        }
        ready.putBack(kept)
    }

    /// Returns whether the task was inherited in a failover, in which case its start must wait for the commit.
    ///
    /// A start that crashes the process immediately may leave no record. If the new owner's start left none either, the
    /// task could crash one node after another without ever being blamed.
    private func isInherited(_ record: TaskRecord, in index: Int) -> Bool {
        return ledgers[index].inheritedUpTo.map { record.id <= $0 } ?? false
    }

    func makeAssignment(_ record: TaskRecord, in index: Int) -> Assignment {
        var assignment = Assignment(
            ledger: ledgers[index].primary.id, id: record.id,
            token: FencingToken(run: record.run, term: ledgers[index].primary.term, attempt: record.attempts + 1),
            spec: record.spec, isIsolated: record.isSuspectedPoison, parents: record.parents,
            checkpoint: record.checkpoint,
            isSuspect: record.interruptions > 0 || record.failure?.type == TaskFailure.processEnded)
        assignment.awaited = record.awaited
        assignment.isLastAttempt = !record.hasRetriesLeft
        return assignment
    }

    /// The priority of the task that would start next on this node, or nil if none is ready.
    public var headPriority: Priority? { ready.head?.priority }

    /// The highest priority among the next ready tasks of all types, including types that only other nodes can run.
    public var bestPriority: Priority? { ready.bestPriority }

    /// Returns the queues that have ready tasks of these types.
    public func queuesWithReadyTasks(of types: Set<String>) -> Set<String> { Set(types.flatMap(ready.queues(of:))) }

    /// Returns how long the task that would start next has been waiting.
    public func headAge(at now: Instant) -> Duration { ready.head.map { now - $0.enqueuedAt } ?? .zero }
}
