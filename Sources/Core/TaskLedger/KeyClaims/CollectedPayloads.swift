public import ApusPrimitives

/// A reservation may hold the only copy of acknowledged requests that were merged into its task. They become a task of their
/// own if the task's workflow withdraws it, or if a forced recovery or a restore separates the reservation from the task.
extension TaskRecord {
    /// Returns that task for a separated reservation in `ledger`, or nil if it holds no payload but its task's.
    func taskOfCollectedPayloads(in ledger: LedgerID) -> Acceptance? {
        guard spec.reservation?.mayMerge == true, spec.reservedClaim.mergesPayloads, claimState != .granted,
            let unique = spec.unique, unique.count > 1
        else { return nil }
        var task = spec
        task.reservation = nil
        // The reservation's task may return, and must not replace these payloads with its older one.
        task.unique = Uniqueness(key: unique.key, onRepeat: .keep)
        // Replicas with the same payloads derive the same ID.
        let id = TaskID(after: id, run: unique.count, endedAt: visibleID.createdAt, in: ledger)
        return Acceptance(id: id, spec: task, enqueuedAt: enqueuedAt, due: due, expires: expires)
    }

    /// Returns the task that replaces a reservation's withdrawn task, or nil if no other request was merged into that.
    fileprivate var successor: Acceptance? {
        guard let reservation = spec.reservation, let unique = spec.unique, unique.count > 1,
            reservation.mayMerge || unique.onRepeat == .keep
        else { return nil }
        var task = spec
        task.reservation = nil
        task.unique?.count -= 1
        if unique.onRepeat == .append {
            // The first element is the withdrawn task's own.
            var parser = JSONPullParser(task.payload, in: 1..<task.payload.count)
            // Dropped: a syntax error, which cannot occur because each payload was validated when it was accepted.
            _ = try? parser.skipValue()
            parser.skipWhitespace()
            task.payload = [UInt8(ascii: "[")] + task.payload.dropFirst(parser.position + 1)
        }
        let id = TaskID(successorOf: reservation.task, run: reservation.run)
        return Acceptance(id: id, spec: task, enqueuedAt: enqueuedAt, due: due, expires: expires)
    }
}

extension TaskID {
    /// Derives the ID of the task that replaces a withdrawn one, so that the tasks that were merged into it can find it.
    public init(successorOf task: TaskID, run: UInt32) { self.init(after: task, run: ~run, endedAt: task.createdAt) }
}

extension TaskSpec {
    /// Gives a reservation the options with which `task` would run.
    mutating func copyOptions(of task: TaskSpec) {
        (priority, retry, timeout) = (task.priority, task.retry, task.timeout)
        (delivery, resultTTL, metadata, fairnessKey) = (task.delivery, task.resultTTL, task.metadata, task.fairnessKey)
    }
}

extension TaskOwner {
    /// Gives the place of a withdrawn task's reservation to a task with the other requests. The caller then removes it.
    mutating func handOverMergedRequests(of reservation: TaskRecord, inLedgerAt index: Int) {
        guard var task = reservation.successor, let key = task.spec.orderingKey, ledgers[index].isUnknownTask(task.id)
        else { return }
        // The successor inherits the deduplication period only if the withdrawn task, and not a later one, holds it.
        let held = ledgers[index].primary.state.keys[Uniqueness.uniqueKeyHolderBindingName(forOrderingKey: key)]
        if let held, held.task == reservation.visibleID {
            // The reservation of a retried step does not state the period, so use the time that remains of it.
            let rest = min(
                UInt64(clamping: (held.expiresAt - task.enqueuedAt).milliseconds), Limits.horizonMilliseconds)
            if task.periodBinding == nil, rest > 0 { task.spec.unique?.until = .period(rest) }
        } else if task.periodBinding != nil {
            task.spec.unique?.until = .end
        }
        let isLast = ledgers[index].primary.state.lastTask(withOrderingKey: key) == reservation.id
        acceptKeyedTask(task, inLedgerAt: index)
        guard !isLast else { return }
        // Behind later tasks of the key, it would overwrite their newer data.
        var change = Amendment()
        change.ordinal = reservation.ordinal + 1
        amendTask(task.id, change, inLedgerAt: index)
    }

    /// Keeps the payloads of a removed reservation if its task is missing, or was failed because it might have run.
    mutating func keepCollectedPayloads(
        of reservation: TaskRecord, after phase: ClaimantStatus.Phase, inLedgerAt index: Int, timestamp: Timestamp
    ) {
        guard phase == .missing || phase == .finished && reservation.spec.delivery == .atMostOnce,
            let task = reservation.taskOfCollectedPayloads(in: ledgers[index].primary.id),
            ledgers[index].isUnknownTask(task.id)
        else { return }
        acceptKeyedTask(task, inLedgerAt: index)
        if let failure = OrphanedCopy.finalEvent(of: TaskRecord(task), at: timestamp) {
            appendEvent(failure, inLedgerAt: index, afterCommit: .ended(task.id))
        }
    }
}
