public import ApusPrimitives

/// Adopts tasks and outcomes that exist only in a stale or orphaned replica.
///
/// A replica is *stale* if it belongs to a former primary or to a node that returns to the cluster. That node offers
/// the current primary the entries that it does not know to be committed. The primary adopts accepted tasks that it
/// never had, and outcomes of tasks that are still unfinished. The stale replica is then deleted, unless it can serve
/// as the next learner. `OrphanedCopy` describes *orphaned* replicas, whose ledger was lost or has a different history
/// by now.
///
/// A ledger does not adopt a task that is older than one it has purged, because it may have purged the offered task
/// too. `OwnedLedger+ForcedFailover.swift` describes the exception.
///
/// An idempotency key must identify one task. A task of a lost ledger may return after its key was bound to another
/// task, although both were confirmed to clients. If the returning task has finished, it is adopted with its outcome.
/// If it is unfinished, it does not run again: a task fails with an error that names the other task, and a workflow is
/// cancelled. A task that a schedule created is left out, because it was confirmed to no client.
extension TaskOwner {
    /// Adopts entries from a diverged replica: accepts unknown tasks, and applies outcomes of unfinished tasks. Leases
    /// and other events are ignored, because they were meaningful only to their own primary.
    ///
    /// A task that was evicted, or may have been, is not adopted. A task that no primary knows was never confirmed with
    /// a 202 response, so dropping it is safe, but running it twice is not. A task whose key may belong to another task
    /// by now is adopted only from a lost ledger. A ledger that the next view may delete adopts nothing, because the
    /// tasks would be deleted with it.
    ///
    /// - Parameters:
    ///   - origin: For an orphaned replica, the ledger in which the entries were committed, and the current wall clock
    ///     time. Outcomes from that ledger are final.
    ///   - request: The effect `accepted(request)` follows once the adopted entries are committed.
    ///     `unconfirmed(request)` follows if they cannot be committed or cannot be adopted now.
    public mutating func adoptDivergedEntries(
        _ tail: [LedgerEntry], into ledger: LedgerID, from origin: (ledger: LedgerID, timestamp: Timestamp)? = nil,
        request: UInt64? = nil, at now: Instant, effects: inout [OwnerEffect]
    ) {
        let isFromOrphan = origin != nil
        guard let index = ledgerIndex(of: ledger) else { return }
        guard !ledgers[index].mayBeDeleted else {
            if let request { effects.append(.unconfirmed(request: request)) }
            return
        }
        // The outcomes of a workflow's tasks can be ordered only after the recovery scan has found all of them.
        if ledgers[index].recovery.isScanning, tail.contains(where: { ledgers[index].isWorkflowEvent($0.event) }) {
            if let request {
                effects.append(.unconfirmed(request: request))
            } else {
                ledgers[index].recovery.postponeTailAdoption(tail)
            }
            return
        }
        if isFromOrphan, let request, !tail.allSatisfy({ ledgers[index].isResponsibleForAdopting($0.event) }) {
            // The sender retries, and the next view may name the responsible ledger.
            return effects.append(.unconfirmed(request: request))
        }
        defer { if let request { ledgers[index].primary.whenCommitted(.accepted(request: request)) } }
        var adopted: Set<TaskID> = []
        var replaced: [(id: TaskID, by: TaskID)] = []
        defer {
            // End replaced tasks last, because a later entry of the tail may contain their outcome.
            if let origin {
                for (id, other) in replaced {
                    endReplacedTask(id, replacedBy: other, in: index, timestamp: origin.timestamp, into: &effects)
                }
            }
        }
        for entry in tail {
            let known = entry.event.task.flatMap { ledgers[index].primary.state[$0] }
            if isFromOrphan, let id = known?.id, adopted.contains(id), entry.event.isUnsuccessfulOutcome {
                appendEvent(entry.event, in: index, then: .ended(id))
                continue
            }
            if isFromOrphan, let id = known?.id, adopted.contains(id), case .interrupted = entry.event {
                appendEvent(entry.event, in: index)
                continue
            }
            switch entry.event {
            case .accepted(let acceptance) where known == nil:
                let other = isFromOrphan ? conflictingBinding(of: acceptance, at: now) : nil
                guard ledgers[index].mayAdopt(acceptance, origin?.ledger, isReplaced: other != nil, at: now),
                    !acceptance.spec.isEnqueuedByWorkflow
                else { continue }
                if let part = acceptance.spec.workflow, !ledgers[index].isUnfinishedWorkflow(part.workflow) { continue }
                if let other {
                    ledgers[index].bindKeys([other])
                    replaced.append((acceptance.id, other.task))
                }
                appendEvent(entry.event, in: index)
                if isFromOrphan { ledgers[index].recordAdoptionMarker(acceptance, at: now) }
                adopted.insert(acceptance.id)
            // The client sends a restored task again, possibly to another ledger.
            case .restored: break
            // A key binding is valid regardless of which primary recorded it.
            case .keysBound: appendEvent(entry.event, in: index)
            case .acceptedTogether(let steps) where isFromOrphan && steps.first?.spec.group != nil:
                adopted.formUnion(adoptGroupSteps(steps, in: index))
            case .acceptedTogether(let acceptances) where known == nil:
                guard let first = acceptances.first, first.spec.isWorkflow else { continue }
                let other = isFromOrphan ? conflictingBinding(of: first, at: now) : nil
                guard ledgers[index].mayAdopt(first, origin?.ledger, isReplaced: other != nil, at: now) else {
                    continue
                }
                if let other {
                    ledgers[index].bindKeys([other])
                    replaced.append((first.id, other.task))
                }
                acceptAtomically(acceptances, in: index)
                if isFromOrphan { ledgers[index].recordAdoptionMarker(first, at: now) }
                adopted.formUnion(acceptances.map(\.id))
            case .completed(let id, let token, let result, let executor, let at)
            where known?.status.isFinal == false && known?.run == token.run:
                if let lease = known?.lease, lease.token != token {
                    effects.append(.stop(AttemptID(ledger: ledger, id: id, token: lease.token), at: lease.holder))
                }
                let end = known.map { ledgers[index].endTime(of: $0, at) } ?? at
                if let known { ledgers[index].bindSignalKey(known, at: now) }
                appendEvent(.completed(id, token, result: result, by: executor, at: end), in: index, then: .ended(id))
                adopted.insert(id)
            case .failed(let id, let token, _, _, _) where known?.lease?.token == token:
                appendEvent(entry.event, in: index, then: .ended(id))
            case .callbackCreated(let id, let delivery)
            where isFromOrphan && adopted.contains(id) && known?.hasPendingCallback == true:
                recordDelivery(delivery, of: id, in: index)
                adopted.insert(delivery.id)
            case .accepted, .leased, .started, .completed, .failed, .rescheduled, .interrupted, .cancelRequested,
                .cancelled, .expired, .duplicateDiscarded, .evicted, .changed, .retried, .dependencyEnded,
                .acceptedTogether, .workflowFailing, .workflowEnded, .resultMoved, .callbackCreated, .checkpointSaved,
                .amended,
                .suspended, .released:
                break
            }
        }
    }

    /// Adopts steps of groups, which arrive in parts after their workflow (see `OrphanedCopy`). Returns the IDs of the
    /// new steps.
    private mutating func adoptGroupSteps(_ steps: [Acceptance], in index: Int) -> [TaskID] {
        guard let root = steps.first?.spec.workflow?.workflow, ledgers[index].isUnfinishedWorkflow(root),
            let known = groupStepIDs(forRefs: steps.map { $0.spec.workflow?.ref ?? "" }, inWorkflow: root)
        else { return [] }
        let new = zip(steps, known).filter { $0.1 == nil && !ledgers[index].primary.state.contains($0.0.id) }.map(\.0)
        if !new.isEmpty { acceptAtomically(new, in: index) }
        return new.map(\.id)
    }

    /// Returns the binding of the task's key to another task, extended to outlast the task's own binding. Returns nil
    /// if this node knows no conflict. An expired earlier use of the key is not a conflict.
    private func conflictingBinding(of acceptance: Acceptance, at now: Instant) -> KeyBinding? {
        guard let ownBinding = acceptance.binding, let shard = acceptance.spec.homeShard else { return nil }
        var other: KeyBinding?
        for owned in ledgers.indices {
            guard let bound = ledgers[owned].primary.state.keys[ownBinding.name] else { continue }
            if bound.task == acceptance.id, ledgers[owned].shards.contains(shard) { return nil }
            if bound.task != acceptance.id, bound.expiresAt > now || bound.expiresAt >= ownBinding.expiresAt {
                other = bound
            }
        }
        if let until = other?.expiresAt { other?.expiresAt = max(until, ownBinding.expiresAt + .milliseconds(1)) }
        return other
    }

    /// Fails an adopted task, or cancels an adopted workflow, whose idempotency key belongs to another task by now.
    ///
    /// - Parameter other: The task that was accepted under the key instead.
    private mutating func endReplacedTask(
        _ id: TaskID, replacedBy other: TaskID, in index: Int, timestamp: Timestamp, into effects: inout [OwnerEffect]
    ) {
        guard let record = ledgers[index].primary.state[id], !record.status.isFinal else { return }
        guard !record.spec.isWorkflow else {
            _ = cancelOrStop(record, in: index, timestamp: timestamp, into: &effects)
            return
        }
        let failure = TaskFailure(
            type: "replaced",
            message:
                "task \(other) was accepted with the same idempotency key while this task's replicas were unavailable",
            isRetryable: false)
        self.appendEvent(.failed(id, .inLostLedger, failure, by: nil, at: timestamp), in: index, then: .ended(id))
    }

    /// Adopts the tails that had to wait for the recovery scan to complete.
    mutating func adoptPostponedTails(in index: Int, at now: Instant, into effects: inout [OwnerEffect]) {
        for tail in ledgers[index].recovery.takePostponedTails() {
            adoptDivergedEntries(tail, into: ledgers[index].primary.id, at: now, effects: &effects)
        }
    }
}
