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
    /// Adopts entries that only a diverged replica has: accepts unknown tasks, and applies the outcomes of unfinished
    /// tasks. Leases and other events are ignored, because they were meaningful only to the primary that wrote them.
    ///
    /// A task that was evicted, or may have been, is not adopted. Dropping a task that no primary knows is safe,
    /// because no client got a 202 response for it, whereas running a task twice is not safe. A task whose key may now
    /// belong to another task is adopted only from a lost ledger. A ledger that the next view may delete adopts
    /// nothing, because the tasks would be deleted with it.
    ///
    /// - Parameters:
    ///   - origin: If the entries come from a replica of a lost ledger (an orphan), that ledger and the current
    ///     wall-clock time. Outcomes from that ledger are final. Nil otherwise.
    ///   - requestID: Identifies the `accepted` effect that is emitted once the adopted entries are committed, or the
    ///     `unconfirmed` effect if they cannot be adopted or committed now. Nil emits neither effect.
    public mutating func adoptDivergedEntries(
        _ divergedEntries: [LedgerEntry], into ledger: LedgerID,
        orphanOrigin origin: (ledger: LedgerID, timestamp: Timestamp)? = nil,
        requestID: UInt64? = nil, at now: Instant, effects: inout [OwnerEffect]
    ) {
        let isFromOrphan = origin != nil
        guard let index = ledgerIndex(of: ledger) else { return }
        guard !ledgers[index].mayBeDeleted else {
            if let requestID { effects.append(.unconfirmed(request: requestID)) }
            return
        }
        // The outcomes of a workflow's tasks can be ordered only after the recovery scan has found all of them.
        if ledgers[index].recovery.isScanning,
            divergedEntries.contains(where: { ledgers[index].isWorkflowEvent($0.event) })
        {
            if let requestID {
                effects.append(.unconfirmed(request: requestID))
            } else {
                ledgers[index].recovery.postponeAdoption(ofDivergedEntries: divergedEntries)
            }
            return
        }
        if isFromOrphan, let requestID,
            !divergedEntries.allSatisfy({ ledgers[index].isResponsibleForAdopting($0.event) })
        {
            // Another ledger must adopt some of these tasks. The sender retries, and a later view may direct it to that
            // ledger.
            return effects.append(.unconfirmed(request: requestID))
        }
        defer { if let requestID { ledgers[index].primary.whenCommitted(.accepted(request: requestID)) } }
        var adopted: Set<TaskID> = []
        var replaced: [(id: TaskID, by: TaskID)] = []
        defer {
            // Fail the replaced tasks only at the end, because a later entry in this batch may contain their real
            // outcome.
            if let origin {
                for (id, other) in replaced {
                    failOrCancelReplacedTask(
                        id, replacedBy: other, inLedgerAt: index, timestamp: origin.timestamp, into: &effects)
                }
            }
        }
        for entry in divergedEntries {
            let known = entry.event.task.flatMap { ledgers[index].primary.state[$0] }
            if isFromOrphan, let id = known?.id, adopted.contains(id), entry.event.isUnsuccessfulOutcome {
                appendEvent(entry.event, inLedgerAt: index, afterCommit: .ended(id))
                continue
            }
            if isFromOrphan, let id = known?.id, adopted.contains(id), case .interrupted = entry.event {
                appendEvent(entry.event, inLedgerAt: index)
                continue
            }
            switch entry.event {
            case .accepted(let acceptance) where known == nil:
                let other = isFromOrphan ? conflictingKeyBinding(of: acceptance, at: now) : nil
                guard
                    ledgers[index].mayAdopt(
                        acceptance, orphanedFrom: origin?.ledger, isKeyTakenByOtherTask: other != nil, at: now),
                    !acceptance.spec.isEnqueuedByWorkflow
                else { continue }
                if let part = acceptance.spec.workflow, !ledgers[index].isUnfinishedWorkflow(part.workflow) { continue }
                if let other {
                    ledgers[index].bindKeys([other])
                    replaced.append((acceptance.id, other.task))
                }
                appendEvent(entry.event, inLedgerAt: index)
                if isFromOrphan { ledgers[index].recordAdoptionMarker(for: acceptance, at: now) }
                adopted.insert(acceptance.id)
            // Restored tasks are not adopted, because the restoring client got no response and sends them again,
            // possibly to another ledger.
            case .restored: break
            // A key binding is valid regardless of which primary recorded it.
            case .keysBound: appendEvent(entry.event, inLedgerAt: index)
            case .acceptedTogether(let steps) where isFromOrphan && steps.first?.spec.group != nil:
                adopted.formUnion(adoptGroupSteps(steps, inLedgerAt: index))
            case .acceptedTogether(let acceptances) where known == nil:
                guard let first = acceptances.first, first.spec.isWorkflow else { continue }
                let other = isFromOrphan ? conflictingKeyBinding(of: first, at: now) : nil
                guard
                    ledgers[index].mayAdopt(
                        first, orphanedFrom: origin?.ledger, isKeyTakenByOtherTask: other != nil, at: now)
                else {
                    continue
                }
                if let other {
                    ledgers[index].bindKeys([other])
                    replaced.append((first.id, other.task))
                }
                acceptAtomically(acceptances, inLedgerAt: index)
                if isFromOrphan { ledgers[index].recordAdoptionMarker(for: first, at: now) }
                adopted.formUnion(acceptances.map(\.id))
            case .completed(let id, let token, let result, let executor, let at)
            where known?.status.isFinal == false && known?.run == token.run:
                if let lease = known?.lease, lease.token != token {
                    effects.append(.stop(AttemptID(ledger: ledger, id: id, token: lease.token), at: lease.holder))
                }
                let end = known.map { ledgers[index].orderedEndTime(of: $0, timestamp: at) } ?? at
                if let known { ledgers[index].bindSignalKey(of: known, at: now) }
                appendEvent(
                    .completed(id, token, result: result, by: executor, at: end), inLedgerAt: index,
                    afterCommit: .ended(id))
                adopted.insert(id)
            case .failed(let id, let token, _, _, _) where known?.lease?.token == token:
                appendEvent(entry.event, inLedgerAt: index, afterCommit: .ended(id))
            case .callbackCreated(let id, let delivery)
            where isFromOrphan && adopted.contains(id) && known?.hasPendingCallback == true:
                recordWebhookTask(delivery, forFinishedTask: id, inLedgerAt: index)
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

    /// Adopts a batch of a workflow's grouped steps, which a replica of a lost ledger sends after the workflow itself
    /// (see `OrphanedCopy`). Returns the IDs of the steps that were new.
    private mutating func adoptGroupSteps(_ steps: [Acceptance], inLedgerAt index: Int) -> [TaskID] {
        guard let root = steps.first?.spec.workflow?.workflow, ledgers[index].isUnfinishedWorkflow(root),
            let known = idsOfGroupedSteps(withRefs: steps.map { $0.spec.workflow?.ref ?? "" }, inWorkflow: root)
        else { return [] }
        let new = zip(steps, known).filter { $0.1 == nil && !ledgers[index].primary.state.contains($0.0.id) }.map(\.0)
        if !new.isEmpty { acceptAtomically(new, inLedgerAt: index) }
        return new.map(\.id)
    }

    /// Returns the binding that assigns the task's idempotency key to a different task, or nil if this node knows of no
    /// such conflict. An expired earlier use of the key is not a conflict. The returned binding expires after the
    /// task's own binding, so that it takes precedence.
    private func conflictingKeyBinding(of acceptance: Acceptance, at now: Instant) -> KeyBinding? {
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
    private mutating func failOrCancelReplacedTask(
        _ id: TaskID, replacedBy other: TaskID, inLedgerAt index: Int, timestamp: Timestamp,
        into effects: inout [OwnerEffect]
    ) {
        guard let record = ledgers[index].primary.state[id], !record.status.isFinal else { return }
        guard !record.spec.isWorkflow else {
            _ = cancelOrRequestStop(record, inLedgerAt: index, timestamp: timestamp, into: &effects)
            return
        }
        let failure = TaskFailure(
            type: "replaced",
            message:
                "task \(other) was accepted with the same idempotency key while this task's replicas were unavailable",
            isRetryable: false)
        self.appendEvent(
            .failed(id, .inLostLedger, failure, by: nil, at: timestamp), inLedgerAt: index, afterCommit: .ended(id))
    }

    /// Adopts the entries from other replicas that had to wait for the recovery scan to complete.
    mutating func adoptPostponedDivergedEntries(
        inLedgerAt index: Int, at now: Instant, into effects: inout [OwnerEffect]
    ) {
        for divergedEntries in ledgers[index].recovery.takePostponedDivergedEntries() {
            adoptDivergedEntries(divergedEntries, into: ledgers[index].primary.id, at: now, effects: &effects)
        }
    }
}
