public import ApusPrimitives

/// Adopts tasks and outcomes that exist only in an outdated replica, which means adding them to the current ledger.
/// Such a replica is either stale or orphaned.
///
/// A replica is *stale* if it belongs to a former primary or to a node that returns to the cluster. That node sends the
/// current primary the entries that may be uncommitted. The primary adopts the tasks that it never had, and the
/// outcomes of tasks that are still unfinished. The stale replica is then deleted, unless it can be brought up to date
/// as the ledger's next secondary.
///
/// A replica is *orphaned* if its ledger was lost or now has a different history. See `OrphanedCopy`.
///
/// A ledger does not adopt a task that is older than a task it has purged, because it may have purged the older task
/// too. `LedgerGap` describes the exception.
///
/// An idempotency key must identify one task. However, a task of a lost ledger may return after its key was given to
/// another task, and both tasks were confirmed to clients. The returning task is then handled as follows:
/// - A finished task is adopted with its outcome.
/// - An unfinished task does not run again. It fails with an error that names the other task. A workflow is cancelled
///   instead.
/// - A task that a schedule created is dropped, because it was confirmed to no client.
extension TaskOwner {
    /// Merges into this ledger (adopts) log entries that only a diverged replica has. Adds unknown tasks, and applies
    /// the outcomes of unfinished tasks. Ignores leases and other events, because they were meaningful only to the
    /// primary that wrote them.
    ///
    /// - A task that was evicted, or may have been, is not adopted, because it could run twice. Dropping a task that no
    ///   primary knows is safe, because no client got a 202 response for it.
    /// - A task whose key may now belong to another task is adopted only if it comes from a lost ledger.
    /// - A ledger that the next view may delete adopts nothing, because the tasks would be deleted with the ledger.
    ///
    /// - Parameters:
    ///   - origin: The lost ledger that the entries come from, and the current wall-clock time. Outcomes from a lost
    ///     ledger are final. Nil if the entries do not come from a lost ledger.
    ///   - requestID: Identifies the `accepted` effect that is emitted once the adopted entries are committed. If they
    ///     cannot be adopted or committed now, an `unconfirmed` effect is emitted instead. Nil emits neither effect.
    public mutating func adoptDivergedEntries(
        _ divergedEntries: [LedgerEntry], into ledger: LedgerID,
        orphanOrigin origin: (ledger: LedgerID, timestamp: Timestamp)? = nil,
        requestID: UInt64? = nil, at now: Instant, effects: inout [OwnerEffect]
    ) {
        let isFromOrphan = origin != nil
        guard let index = ledgerIndex(of: ledger) else { return }
        // A ledger that may be deleted has no tasks, so it can accept a batch of outcomes, which changes nothing.
        let hasOnlyOutcomes = divergedEntries.allSatisfy { $0.event.task != nil && $0.event.adoptedAcceptance == nil }
        guard !ledgers[index].mayBeDeleted || isFromOrphan && hasOnlyOutcomes else {
            if let requestID { effects.append(.unconfirmed(request: requestID)) }
            return
        }
        // Workflow entries must wait while the ledger is being scanned after a failover. The outcomes of a workflow's
        // tasks can be put in order only after the scan has found all of those tasks.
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
        if let origin, let requestID,
            !divergedEntries.allSatisfy({ ledgers[index].isResponsibleForAdopting($0.event, from: origin.ledger) })
        {
            // Reject the batch, because a different ledger is responsible for some of its tasks. The sender retries,
            // and a later view may direct the sender to that ledger.
            return effects.append(.unconfirmed(request: requestID))
        }
        defer { if let requestID { ledgers[index].primary.whenCommitted(.accepted(request: requestID)) } }
        var adopted: Set<TaskID> = []
        var replaced: [(id: TaskID, by: TaskID)] = []
        var runsOfOrphan: [TaskID: (run: UInt32, startedAt: Timestamp)] = [:]
        defer {
            // `replaced` lists the tasks whose idempotency key now belongs to another task. Fail them only after the
            // whole batch is processed, because a later entry may contain their real outcome.
            if let origin {
                for (id, other) in replaced {
                    failOrCancelReplacedTask(
                        id, replacedBy: other, inLedgerAt: index, timestamp: origin.timestamp, into: &effects)
                }
            }
        }
        for entry in divergedEntries {
            let known = entry.event.task.flatMap { ledgers[index].primary.state[$0] }
            if isFromOrphan, case .retried(let id, let run, _, let at, _) = entry.event { runsOfOrphan[id] = (run, at) }
            if isFromOrphan, let known, entry.event.isOutcome, known.wasRetried(after: runsOfOrphan[known.id]) {
                continue
            }
            if isFromOrphan, let known, entry.event.isUnsuccessfulOutcome {
                if adopted.contains(known.id), known.spec.kind != .workflow {
                    appendEvent(entry.event, inLedgerAt: index, afterCommit: .ended(known.id))
                } else if !known.status.isFinal {
                    adoptUnsuccessfulOutcome(entry.event, of: known.id, inLedgerAt: index, into: &effects)
                    if ledgers[index].primary.state.status(of: known.id)?.isFinal == true { adopted.insert(known.id) }
                }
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
                    !acceptance.spec.isEnqueuedByWorkflow, acceptance.spec.kind != .reservation
                else { continue }
                if let part = acceptance.spec.workflow, !ledgers[index].isUnfinishedWorkflow(part.workflow) { continue }
                if let other {
                    ledgers[index].bindKeys([other])
                    replaced.append((acceptance.id, other.task))
                }
                appendEvent(entry.event, inLedgerAt: index)
                if isFromOrphan { ledgers[index].recordAdoptionMarker(for: acceptance, at: now) }
                adopted.insert(acceptance.id)
            // Skip tasks that were being restored from a backup. The restoring client got no response, so it sends them
            // again, possibly to another ledger.
            case .restored: break
            // A key that a client has used again on this side stays with its new task.
            case .keysBound(let bindings) where isFromOrphan:
                let unbound = bindings.filter { ledgers[index].activeBinding(named: $0.name, at: now) == nil }
                if !unbound.isEmpty { ledgers[index].bindKeys(unbound) }
            // Otherwise copy key bindings into this ledger, because a binding is valid regardless of which primary
            // recorded it.
            case .keysBound: appendEvent(entry.event, inLedgerAt: index)
            case .acceptedTogether(let steps) where isFromOrphan && steps.first?.spec.group != nil:
                adopted.formUnion(adoptGroupSteps(steps, inLedgerAt: index))
            case .acceptedTogether(let acceptances) where known == nil:
                guard let first = acceptances.first, first.spec.kind == .workflow else { continue }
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
            where known?.status.isFinal == false && (isFromOrphan || known?.run == token.run):
                let token = token.inRun(known?.run ?? token.run)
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
                .suspended, .released, .leaseDeadlineChanged, .logsAttached, .keysRemoved:
                break
            }
        }
    }

    /// Applies an orphaned replica's cancellation or failure to a task that this ledger already has, unless the task has
    /// finished here. An expiry needs no adoption, because this ledger has the same deadline.
    ///
    /// The outcome keeps its time, from which the ID of the task's webhook is derived.
    private mutating func adoptUnsuccessfulOutcome(
        _ event: LedgerEvent, of id: TaskID, inLedgerAt index: Int, into effects: inout [OwnerEffect]
    ) {
        recoverTaskIfNotYetScanned(id, inLedgerAt: index)
        guard let record = ledgers[index].primary.state[id], !record.status.isFinal else { return }
        if case .cancelled(_, let timestamp) = event {
            _ = cancelOrRequestStop(record, inLedgerAt: index, timestamp: timestamp, into: &effects)
        } else if case .failed(_, let token, let failure, let executor?, let timestamp) = event, record.lease == nil {
            let token = token.inRun(record.run)
            // A failure without an executor is either derived from other tasks, which this ledger does itself, or
            // assumes that the task's history is lost.
            let end = ledgers[index].orderedEndTime(of: record, timestamp: timestamp)
            appendEvent(.failed(id, token, failure, by: executor, at: end), inLedgerAt: index, afterCommit: .ended(id))
        }
    }

    /// Adds a batch of a workflow's grouped steps to this ledger, and returns the IDs of the steps that were new. The
    /// steps come from a replica of a lost ledger, which sends them after the workflow itself (see `OrphanedCopy`).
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

    /// Fails a task that was recovered from a lost ledger, because its idempotency key now belongs to another task. A
    /// workflow is cancelled instead.
    ///
    /// - Parameter other: The task that now has the key.
    private mutating func failOrCancelReplacedTask(
        _ id: TaskID, replacedBy other: TaskID, inLedgerAt index: Int, timestamp: Timestamp,
        into effects: inout [OwnerEffect]
    ) {
        guard let record = ledgers[index].primary.state[id], !record.status.isFinal else { return }
        guard record.spec.kind != .workflow else {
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

    /// Merges into the ledger the log entries that other replicas sent while the ledger was still being scanned after a
    /// failover.
    mutating func adoptPostponedDivergedEntries(
        inLedgerAt index: Int, at now: Instant, into effects: inout [OwnerEffect]
    ) {
        for divergedEntries in ledgers[index].recovery.takePostponedDivergedEntries() {
            adoptDivergedEntries(divergedEntries, into: ledgers[index].primary.id, at: now, effects: &effects)
        }
    }
}

extension LedgerEvent {
    fileprivate var isOutcome: Bool { if case .completed = self { true } else { isUnsuccessfulOutcome } }
}

extension FencingToken {
    fileprivate func inRun(_ run: UInt32) -> FencingToken { FencingToken(run: run, term: term, attempt: attempt) }
}

/// Decides which tasks this ledger may take over from an outdated replica, or from a replica of a lost ledger (an
/// orphan).
extension OwnedLedger {
    func isWorkflowEvent(_ event: LedgerEvent) -> Bool {
        if case .acceptedTogether(let steps) = event, steps.first?.spec.group != nil { return true }
        return event.task.flatMap { primary.state[$0] }?.spec.workflow != nil
    }

    /// Returns whether this ledger can safely take over a task from another replica: the ledger has not evicted the
    /// task, and no other ledger has it.
    ///
    /// - Parameter isKeyTakenByOtherTask: Whether the task's idempotency key now belongs to another task, so that the
    ///   task will not run.
    func mayAdopt(
        _ acceptance: Acceptance, orphanedFrom sourceLedger: LedgerID?, isKeyTakenByOtherTask: Bool, at now: Instant
    ) -> Bool {
        // Drop a task that a schedule created if its key now belongs to another task. Dropping it is safe, because no
        // client received a confirmation for it.
        if isKeyTakenByOtherTask, acceptance.spec.firing != nil { return false }
        let state = primary.state
        let isFromOrphan = sourceLedger != nil
        // Whether a different ledger originally accepted the task. This ledger's highest evicted ID reveals nothing
        // about such a task, because that ID covers only tasks that this ledger accepted.
        let isForeign = isFromOrphan && acceptance.id.ledgerTag != TaskID.tag(of: primary.id)
        // Skip a task that a ledger has already taken over (adopted), as recorded in the task's marker key. The
        // exception is a task that now comes from that adopting ledger, which means that the adopting ledger was lost
        // too.
        if isForeign, let marker = adoptionMarker(of: acceptance), marker.expiresAt > now,
            marker.adoptingLedger != sourceLedger
        {
            return false
        }
        // Whether the task may have been lost in a forced failover and has not been recovered yet. Recovering the task
        // writes a marker key, so that a second replica cannot add the task again.
        let isMissed =
            isFromOrphan && state.mayHaveLostTask(acceptance.id, in: primary.id, at: now)
            && adoptionMarker(of: acceptance).map { $0.expiresAt <= now } ?? true
        guard
            isForeign || isMissed
                ? !state.evictions.contains(acceptance.id) : !state.evictions.mayContain(acceptance.id)
        else { return false }
        // If this ledger once held the task, take the task back without checking its key, even if the key's shard now
        // belongs to another ledger.
        return isFromOrphan && !isForeign || sourceLedger == primary.id || isKeyTakenByOtherTask
            || isKeyFreeForAdoption(of: acceptance, isFromOrphanedReplica: isFromOrphan, at: now)
    }

    /// Returns whether this ledger can take over a task from an earlier primary without a conflict over the task's key.
    ///
    /// The key must not be bound to another task, and no other ledger may have bound the key since. If the task was
    /// never committed, the key must also not have expired.
    private func isKeyFreeForAdoption(
        of acceptance: Acceptance, isFromOrphanedReplica isFromOrphan: Bool, at now: Instant
    ) -> Bool {
        guard let shard = acceptance.spec.homeShard else { return true }
        guard isFromOrphan || acceptance.spec.unique == nil else { return false }
        guard shards.acceptsKeys(of: shard) else {
            return false
        }
        let bound = acceptance.spec.keyName.flatMap { primary.state.keys[$0] }
        // An existing binding normally decides: the key is free only if it is bound to this same task. A task from a
        // lost ledger is the exception, because the binding may be an earlier, legitimate use of the key. For such a
        // task, `conflictingKeyBinding` detects real conflicts.
        if let bound, !isFromOrphan || bound.task == acceptance.id { return bound.task == acceptance.id }
        if !isFromOrphan, let ownBinding = acceptance.binding, ownBinding.expiresAt <= now { return false }
        guard let firing = acceptance.spec.firing else { return true }
        let last = lastFiring(ofSchedule: firing.schedule, version: firing.version)
        return last.map { $0 < firing.time } ?? true
    }

    /// Returns whether this ledger is responsible for taking over (adopting) the event's task from a lost ledger. Only
    /// one ledger may be responsible for each task, because a ledger cannot see which tasks other ledgers have adopted.
    func isResponsibleForAdopting(_ event: LedgerEvent, from source: LedgerID) -> Bool {
        if case .keysBound(let bindings) = event {
            return bindings.allSatisfy { shards.acceptsKeys(of: $0.name.shard) }
        }
        if source == primary.id || event.task?.ledgerTag == TaskID.tag(of: primary.id) { return true }
        guard let shard = event.adoptedAcceptance.map({ OrphanedCopy.adoptingShard(for: $0.id, spec: $0.spec) }) else {
            return true
        }
        return shards.acceptsKeys(of: shard)
    }

    /// Returns the marker of an adopted task. Apus 1.4 stored every marker in the ordering shard of its number.
    private func adoptionMarker(of acceptance: Acceptance) -> KeyBinding? {
        let name = acceptance.adoptionMarker
        let formerShard = KeyShard(number: name.shard.number, isOrdering: true)
        return primary.state.keys[name]
            ?? primary.state.keys[OrphanedCopy.adoptionMarkerKey(of: acceptance.id, in: formerShard)]
    }

    /// Records in a reserved key (the marker) that this ledger has taken over a task from a lost ledger. The marker
    /// keeps the task from running again if another replica sends it too.
    mutating func recordAdoptionMarker(for acceptance: Acceptance, at now: Instant) {
        let name = acceptance.adoptionMarker
        let adoptingLedger = UInt64(primary.id.rawValue)
        // Make the new marker key expire after any existing one, even if another node's clock set that expiry. Of two
        // bindings of a key, the ledger keeps the one that expires later.
        let earlier = primary.state.keys[name].map { $0.expiresAt + .milliseconds(1) }
        let binding = KeyBinding(
            name: name, body: BodyDigest(high: adoptingLedger, low: 0), task: acceptance.id,
            expiresAt: max(now + Limits.adoptionMarkerRetention, earlier ?? now))
        bindKeys([binding])
    }
}

extension Acceptance {
    fileprivate var adoptionMarker: KeyName {
        OrphanedCopy.adoptionMarkerKey(of: id, in: OrphanedCopy.adoptingShard(for: id, spec: spec))
    }
}

extension KeyBinding {
    /// The ledger that adopted the task from a lost ledger. Meaningful only if this binding was created by
    /// `recordAdoptionMarker`.
    fileprivate var adoptingLedger: LedgerID { LedgerID(UInt32(truncatingIfNeeded: body.high)) }
}

extension Limits {
    /// How long a ledger remembers that it adopted a task from a lost ledger.
    static let adoptionMarkerRetention = Duration.seconds(30 * 86_400)
}
