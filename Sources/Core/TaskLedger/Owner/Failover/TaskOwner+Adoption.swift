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
/// too. `Missed.swift` describes the exception.
///
/// An idempotency key must identify one task. A task of a lost ledger may return after its key was bound to another
/// task, although clients were told of both. If the returning task has finished, it is adopted with its outcome. If it
/// is unfinished, it does not run again: a task fails with an error that names the other task, and a workflow is
/// cancelled. A task that a schedule created is left out, because no client was told of it.
extension TaskOwner {
    private func isWorkflowEvent(_ event: LedgerEvent, in index: Int) -> Bool {
        if case .acceptedTogether(let steps) = event, steps.first?.spec.group != nil { return true }
        return event.task.flatMap { ledgers[index].primary.state[$0] }?.spec.workflow != nil
    }

    /// What a replica with another history holds and this primary may lack: tasks that nobody here knows are accepted,
    /// outcomes of open tasks are applied. Leases and the rest are not: they meant something to their own primary only.
    ///
    /// A task that is unknown since it was forgotten is not adopted. Where that cannot be told any more nothing is adopted
    /// either: what no primary knows was never answered with 202, so it may be dropped, but never run again. Nor is one whose
    /// key may stand for another task by now, unless it comes from a lost ledger. A ledger that the next view may delete adopts
    /// nothing: that would go with it.
    ///
    /// - Parameters:
    ///   - origin: the ledger in which it was committed, if that is another one, or has another history, and what the wall clock
    ///     says. What has ended there has ended.
    ///   - request: `accepted(request)` follows once what was adopted is committed, `unconfirmed` if it cannot be any more,
    ///     or is not adopted now.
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
        // The ends of a workflow's tasks are in order only if all are known.
        if ledgers[index].recoveryScan != nil, tail.contains(where: { isWorkflowEvent($0.event, in: index) }) {
            if let request {
                effects.append(.unconfirmed(request: request))
            } else {
                ledgers[index].postponedTails.append(tail)
            }
            return
        }
        if isFromOrphan, let request, !tail.allSatisfy({ isResponsibleForAdopting($0.event, in: index) }) {
            // The next view may say where.
            return effects.append(.unconfirmed(request: request))
        }
        defer { if let request { ledgers[index].primary.whenCommitted(.accepted(request: request)) } }
        var adopted: Set<TaskID> = []
        var replaced: [(id: TaskID, by: TaskID)] = []
        defer {
            // Last, since an entry behind may tell how one has ended.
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
            // Its client sends it again, perhaps to another ledger.
            case .restored: break
            // True at every node.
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

    /// Steps of groups come after their workflow, part by part: see `OrphanedCopy`.
    private mutating func adopt(grouped steps: [Acceptance], in index: Int) -> [TaskID] {
        guard let root = steps.first?.spec.workflow?.workflow, isUnfinishedWorkflow(root, in: index),
            let known = groupedSteps(steps.map { $0.spec.workflow?.ref ?? "" }, of: root)
        else { return [] }
        let new = zip(steps, known).filter { $0.1 == nil && !ledgers[index].primary.state.contains($0.0.id) }.map(\.0)
        if !new.isEmpty { acceptAtomically(new, in: index) }
        return new.map(\.id)
    }

    /// What its key stands for by now, as far as this node knows, for at least as long as it would have stood for this task; nil: for
    /// no other one. An earlier one may have had the key before, for as long as that was asked for.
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

    /// - Parameter other: what its client has got instead.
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

    /// Whether it may be what it seems: a task that was accepted, and that nobody else has.
    ///
    /// - Parameter isReplaced: its key stands for another one, so that it will not run.
    private func mayAdopt(
        _ acceptance: Acceptance, _ sourceLedger: LedgerID?, isReplaced: Bool, in index: Int, at now: Instant
    ) -> Bool {
        // Nobody was told of it.
        if isReplaced, acceptance.spec.firing != nil { return false }
        let state = ledgers[index].primary.state
        let isFromOrphan = sourceLedger != nil
        // What has forgotten later tasks of its own may never have had this one.
        let isForeign = isFromOrphan && acceptance.id.ledgerTag != TaskID.tag(of: ledgers[index].primary.id)
        // The ledger that has taken it in may be lost as well: then it is offered by the copies of that one.
        if isForeign, let marker = state.keys[acceptance.adoptionMarker], marker.expiresAt > now,
            marker.adoptingLedger != sourceLedger
        {
            return false
        }
        // What was taken in from another copy is marked, so it is not run again when it comes from a second one.
        let isMissed =
            isFromOrphan && state.mayHaveMissed(acceptance.id, in: ledgers[index].primary.id, at: now)
            && state.keys[acceptance.adoptionMarker].map { $0.expiresAt <= now } ?? true
        guard isForeign || isMissed ? !state.hasEvicted(acceptance.id) : !state.mayHaveEvicted(acceptance.id)
        else { return false }
        // Its own ledger has to take it back, wherever its key is decided about by now.
        return isFromOrphan && !isForeign || isReplaced
            || isKeyFreeForAdoption(acceptance, isFromOrphan, in: index, at: now)
    }

    /// Whether this ledger is the one that takes in a task of a lost ledger: no other may, since each knows only its own marks.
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
        // The later binding counts, whatever the clock of the node says that made the one before.
        let earlier = ledgers[index].primary.state.keys[name].map { $0.expiresAt + .milliseconds(1) }
        let binding = KeyBinding(
            name: name, body: BodyDigest(high: adoptingLedger, low: 0), task: acceptance.id,
            expiresAt: max(now + Limits.adoptionMarkerRetention, earlier ?? now))
        record(.keysBound([binding]), in: index)
    }

    /// What had to wait until all that was inherited is known.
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
    /// Of an orphaned copy's mark: the ledger that has taken the task in.
    fileprivate var adoptingLedger: LedgerID { LedgerID(UInt32(truncatingIfNeeded: body.high)) }
}

extension Limits {
    /// How long it is remembered that a task was taken in from a ledger that is none any more.
    static let adoptionMarkerRetention = Duration.seconds(30 * 86_400)
}
