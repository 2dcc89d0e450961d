import ApusPrimitives

/// Decides which tasks this ledger may take over from an outdated replica, or from a replica of a lost ledger (an
/// orphan). `TaskOwner+Adoption.swift` describes the rules and writes the entries.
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
        if isForeign, let marker = state.keys[acceptance.adoptionMarker], marker.expiresAt > now,
            marker.adoptingLedger != sourceLedger
        {
            return false
        }
        // Whether the task may have been lost in a forced failover and has not been recovered yet. Recovering the task
        // writes a marker key, so that a second replica cannot add the task again.
        let isMissed =
            isFromOrphan && state.mayHaveLostTask(acceptance.id, in: primary.id, at: now)
            && state.keys[acceptance.adoptionMarker].map { $0.expiresAt <= now } ?? true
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
