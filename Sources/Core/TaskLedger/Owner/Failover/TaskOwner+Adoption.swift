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
/// too. `TaskOwner+ForcedFailover.swift` describes the exception.
///
/// An idempotency key must identify one task. A task of a lost ledger may return after its key was bound to another
/// task, although both were confirmed to clients. If the returning task has finished, it is adopted with its outcome.
/// If it is unfinished, it does not run again: a task fails with an error that names the other task, and a workflow is
/// cancelled. A task that a schedule created is left out, because it was confirmed to no client.
extension TaskOwner {
    private func isWorkflowEvent(_ event: LedgerEvent, in index: Int) -> Bool {
        if case .acceptedTogether(let steps) = event, steps.first?.spec.group != nil { return true }
        return event.task.flatMap { ledgers[index].primary.state[$0] }?.spec.workflow != nil
    }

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
    public mutating func adopt(
        _ tail: [LedgerEntry], into ledger: LedgerID, from origin: (ledger: LedgerID, timestamp: Timestamp)? = nil,
        request: UInt64? = nil, at now: Instant, effects: inout [OwnerEffect]
    ) {
        let isFromOrphan = origin != nil
        guard let index = index(of: ledger) else { return }
        guard !ledgers[index].mayBeDeleted else {
            if let request { effects.append(.unconfirmed(request: request)) }
            return
        }
        // The outcomes of a workflow's tasks can be ordered only after the recovery scan has found all of them.
        if ledgers[index].recoveryScan != nil, tail.contains(where: { isWorkflowEvent($0.event, in: index) }) {
            if let request {
                effects.append(.unconfirmed(request: request))
            } else {
                ledgers[index].postponedTails.append(tail)
            }
            return
        }
        if isFromOrphan, let request, !tail.allSatisfy({ isResponsibleForAdopting($0.event, in: index) }) {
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
                record(entry.event, in: index, then: .ended(id))
                continue
            }
            if isFromOrphan, let id = known?.id, adopted.contains(id), case .interrupted = entry.event {
                record(entry.event, in: index)
                continue
            }
            switch entry.event {
            case .accepted(let acceptance) where known == nil:
                let other = isFromOrphan ? conflictingBinding(of: acceptance, at: now) : nil
                guard mayAdopt(acceptance, origin?.ledger, isReplaced: other != nil, in: index, at: now),
                    !acceptance.spec.isEnqueuedByWorkflow
                else { continue }
                if let part = acceptance.spec.workflow, !isUnfinishedWorkflow(part.workflow, in: index) { continue }
                if let other {
                    record(.keysBound([other]), in: index)
                    replaced.append((acceptance.id, other.task))
                }
                record(entry.event, in: index)
                if isFromOrphan { recordAdoptionMarker(acceptance, in: index, at: now) }
                adopted.insert(acceptance.id)
            // The client sends a restored task again, possibly to another ledger.
            case .restored: break
            // A key binding is valid regardless of which primary recorded it.
            case .keysBound: record(entry.event, in: index)
            case .acceptedTogether(let steps) where isFromOrphan && steps.first?.spec.group != nil:
                adopted.formUnion(adopt(grouped: steps, in: index))
            case .acceptedTogether(let acceptances) where known == nil:
                guard let first = acceptances.first, first.spec.isWorkflow else { continue }
                let other = isFromOrphan ? conflictingBinding(of: first, at: now) : nil
                guard mayAdopt(first, origin?.ledger, isReplaced: other != nil, in: index, at: now) else { continue }
                if let other {
                    record(.keysBound([other]), in: index)
                    replaced.append((first.id, other.task))
                }
                acceptAtomically(acceptances, in: index)
                if isFromOrphan { recordAdoptionMarker(first, in: index, at: now) }
                adopted.formUnion(acceptances.map(\.id))
            case .completed(let id, let token, let result, let executor, let at)
            where known?.status.isFinal == false && known?.run == token.run:
                if let lease = known?.lease, lease.token != token {
                    effects.append(.stop(AttemptID(ledger: ledger, id: id, token: lease.token), at: lease.holder))
                }
                let end = known.map { endTime(of: $0, in: index, at) } ?? at
                if let known { bindSignalKey(known, in: index, at: now) }
                record(.completed(id, token, result: result, by: executor, at: end), in: index, then: .ended(id))
                adopted.insert(id)
            case .failed(let id, let token, _, _, _) where known?.lease?.token == token:
                record(entry.event, in: index, then: .ended(id))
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
    private mutating func adopt(grouped steps: [Acceptance], in index: Int) -> [TaskID] {
        guard let root = steps.first?.spec.workflow?.workflow, isUnfinishedWorkflow(root, in: index),
            let known = groupedSteps(steps.map { $0.spec.workflow?.ref ?? "" }, of: root)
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
        self.record(.failed(id, .inLostLedger, failure, by: nil, at: timestamp), in: index, then: .ended(id))
    }

    /// Returns whether an offered task is safe to adopt, because this ledger has not evicted it and no other ledger has
    /// it.
    ///
    /// - Parameter isReplaced: Whether the task's key belongs to another task, so that the task will not run.
    private func mayAdopt(
        _ acceptance: Acceptance, _ sourceLedger: LedgerID?, isReplaced: Bool, in index: Int, at now: Instant
    ) -> Bool {
        // A schedule's task was confirmed to no client, so it can be dropped.
        if isReplaced, acceptance.spec.firing != nil { return false }
        let state = ledgers[index].primary.state
        let isFromOrphan = sourceLedger != nil
        // The eviction horizon covers only this ledger's own tasks, so it does not apply to a task of another ledger.
        let isForeign = isFromOrphan && acceptance.id.ledgerTag != TaskID.tag(of: ledgers[index].primary.id)
        // Skip a task that was already adopted, unless the offer comes from the adopting ledger, which was then lost
        // too.
        if isForeign, let marker = state.keys[acceptance.adoptionMarker], marker.expiresAt > now,
            marker.adoptingLedger != sourceLedger
        {
            return false
        }
        // A task adopted from one replica has a marker, so it does not run again when a second replica offers it.
        let isMissed =
            isFromOrphan && state.mayHaveMissed(acceptance.id, in: ledgers[index].primary.id, at: now)
            && state.keys[acceptance.adoptionMarker].map { $0.expiresAt <= now } ?? true
        guard isForeign || isMissed ? !state.hasEvicted(acceptance.id) : !state.mayHaveEvicted(acceptance.id)
        else { return false }
        // A task's own ledger must adopt it, regardless of where its key's home is now.
        return isFromOrphan && !isForeign || isReplaced
            || isKeyFreeForAdoption(acceptance, isFromOrphan, in: index, at: now)
    }

    /// Returns whether this ledger is the one that adopts a task of a lost ledger. No other ledger may, because each
    /// knows only its own adoption markers.
    private func isResponsibleForAdopting(_ event: LedgerEvent, in index: Int) -> Bool {
        if event.task?.ledgerTag == TaskID.tag(of: ledgers[index].primary.id) { return true }
        let first: Acceptance? =
            switch event {
            case .accepted(let acceptance): acceptance
            case .acceptedTogether(let acceptances) where acceptances.first?.spec.group == nil: acceptances.first
            default: nil
            }
        guard let shard = first.map({ OrphanedCopy.shard(of: $0.id, $0.spec) }) else { return true }
        return ledgers[index].shards.contains(shard) && ledgers[index].handover?.isFrozen(shard) != true
    }

    private mutating func recordAdoptionMarker(_ acceptance: Acceptance, in index: Int, at now: Instant) {
        let name = acceptance.adoptionMarker
        let adoptingLedger = UInt64(ledgers[index].primary.id.rawValue)
        // The binding that expires later wins, so outlast the previous marker regardless of the clock that created it.
        let earlier = ledgers[index].primary.state.keys[name].map { $0.expiresAt + .milliseconds(1) }
        let binding = KeyBinding(
            name: name, body: BodyDigest(high: adoptingLedger, low: 0), task: acceptance.id,
            expiresAt: max(now + Limits.adoptionMarkerRetention, earlier ?? now))
        record(.keysBound([binding]), in: index)
    }

    /// Adopts the tails that had to wait for the recovery scan to complete.
    mutating func adoptPostponedTails(in index: Int, at now: Instant, into effects: inout [OwnerEffect]) {
        guard ledgers[index].recoveryScan == nil, !ledgers[index].postponedTails.isEmpty else { return }
        let tails = ledgers[index].postponedTails
        ledgers[index].postponedTails = []
        for tail in tails { adopt(tail, into: ledgers[index].primary.id, at: now, effects: &effects) }
    }
}

extension Acceptance {
    fileprivate var adoptionMarker: KeyName {
        OrphanedCopy.adoptionMarker(of: id, in: OrphanedCopy.shard(of: id, spec))
    }
}

extension KeyBinding {
    /// The ledger that adopted the task. Meaningful only for an adoption marker.
    fileprivate var adoptingLedger: LedgerID { LedgerID(UInt32(truncatingIfNeeded: body.high)) }
}

extension Limits {
    /// How long a ledger remembers that it adopted a task from a lost ledger.
    static let adoptionMarkerRetention = Duration.seconds(30 * 86_400)
}
