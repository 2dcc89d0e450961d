public import ApusPrimitives

/// Starting tasks in this node's own slots.
extension TaskOwner {
    /// Slots of this node that nothing runs in or waits for.
    public var freeSlots: Int { slots.free }

    /// Slots became free, or are taken by tasks of other owners: the pool says how many are free now.
    public mutating func setFreeSlots(_ count: Int) { slots.setIdleCount(count) }

    /// Starts the best ready tasks as long as slots are free.
    ///
    /// A lease to an own slot takes effect at once, except that of a task which must not start twice, which was released
    /// by others, which was interrupted before, or which was inherited: its start waits for the commit. A task that was
    /// interrupted twice starts only when nothing else runs here, and nothing else starts beside it.
    public mutating func startReadyTasks(at now: Instant, timestamp: Timestamp, into effects: inout [OwnerEffect]) {
        guard !isPaused, slots.isolatedTask == nil else { return }
        expireCredits(at: now)
        var kept: [FilteredReadyQueue.Item] = []
        while slots.free > 0, let taken = ready.popHead() {
            guard let (index, record) = readyTask(for: taken) else { continue }
            if let expires = record.expires, expires <= now {
                // It was nobody's turn.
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
            // With it everything before it is committed: what its key stands for, the end of the one before it in its order.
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

    /// A start that takes the process down at once may leave no trace, here or anywhere. A node that inherits the task cannot
    /// know; if its start left none either, the task would take one node after the other down, and never be blamed.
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

    /// Priority of what would start next here; nil if nothing is ready.
    public var headPriority: Priority? { ready.head?.priority }

    /// Of the best that is ready, no matter which node can run it.
    public var bestPriority: Priority? { ready.bestPriority }

    /// Queues in which tasks of these types are ready.
    public func queuesWithReadyTasks(of types: Set<String>) -> Set<String> { Set(types.flatMap(ready.queues(of:))) }

    /// How long the task that would start next has been waiting.
    public func headAge(at now: Instant) -> Duration { ready.head.map { now - $0.enqueuedAt } ?? .zero }
}
