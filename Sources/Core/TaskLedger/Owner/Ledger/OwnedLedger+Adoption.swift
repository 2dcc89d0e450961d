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
        // A task that a schedule created can be dropped, because no client received a confirmation for it.
        if isKeyTakenByOtherTask, acceptance.spec.firing != nil { return false }
        let state = primary.state
        let isFromOrphan = sourceLedger != nil
        // The highest evicted ID covers only tasks that this ledger accepted, so it reveals nothing about a task from
        // another ledger.
        let isForeign = isFromOrphan && acceptance.id.ledgerTag != TaskID.tag(of: primary.id)
        // Skip a task that was already adopted once. The exception is a task that comes from the ledger that adopted
        // it, because that ledger has since been lost as well.
        if isForeign, let marker = state.keys[acceptance.adoptionMarker], marker.expiresAt > now,
            marker.adoptingLedger != sourceLedger
        {
            return false
        }
        // A task that a forced failover missed is adopted only once. The first adoption leaves a marker, which stops a
        // second replica from adding the task again.
        let isMissed =
            isFromOrphan && state.mayHaveLostTask(acceptance.id, in: primary.id, at: now)
            && state.keys[acceptance.adoptionMarker].map { $0.expiresAt <= now } ?? true
        guard
            isForeign || isMissed
                ? !state.evictions.contains(acceptance.id) : !state.evictions.mayContain(acceptance.id)
        else { return false }
        // The ledger that originally accepted a task must adopt it, even if the task's key now belongs to another
        // ledger's shard.
        return isFromOrphan && !isForeign || isKeyTakenByOtherTask
            || isKeyFreeForAdoption(of: acceptance, isFromOrphanedReplica: isFromOrphan, at: now)
    }

    /// Returns whether a task that only an earlier primary accepted can be adopted without conflicting with another use
    /// of its key.
    ///
    /// The key must not be bound to another task, and no other ledger may have bound it since. If the task was never
    /// committed, its key must also not have expired in the meantime.
    private func isKeyFreeForAdoption(
        of acceptance: Acceptance, isFromOrphanedReplica isFromOrphan: Bool, at now: Instant
    ) -> Bool {
        guard let shard = acceptance.spec.homeShard else { return true }
        guard isFromOrphan || acceptance.spec.unique == nil else { return false }
        guard shards.acceptsKeys(of: shard) else {
            return false
        }
        let bound = acceptance.spec.keyName.flatMap { primary.state.keys[$0] }
        // For a task from a lost ledger, a binding to another task may be an earlier, legitimate use of the key.
        // `conflictingKeyBinding` detects real conflicts.
        if let bound, !isFromOrphan || bound.task == acceptance.id { return bound.task == acceptance.id }
        if !isFromOrphan, let ownBinding = acceptance.binding, ownBinding.expiresAt <= now { return false }
        guard let firing = acceptance.spec.firing else { return true }
        let last = lastFiring(ofSchedule: firing.schedule, version: firing.version)
        return last.map { $0 < firing.time } ?? true
    }

    /// Returns whether this ledger is the designated one to adopt the event's task from a lost ledger. Only one ledger
    /// may adopt each task, because a ledger knows only about its own adoptions.
    func isResponsibleForAdopting(_ event: LedgerEvent) -> Bool {
        if event.task?.ledgerTag == TaskID.tag(of: primary.id) { return true }
        let first: Acceptance? =
            switch event {
            case .accepted(let acceptance): acceptance
            case .acceptedTogether(let acceptances) where acceptances.first?.spec.group == nil: acceptances.first
            default: nil
            }
        guard let shard = first.map({ OrphanedCopy.adoptingShard(for: $0.id, spec: $0.spec) }) else { return true }
        return shards.acceptsKeys(of: shard)
    }

    /// Remembers that the ledger has adopted a task, so that the task does not run again if another replica offers it.
    mutating func recordAdoptionMarker(for acceptance: Acceptance, at now: Instant) {
        let name = acceptance.adoptionMarker
        let adoptingLedger = UInt64(primary.id.rawValue)
        // Make the new marker expire after any previous one, whichever clock set that expiry, because the binding that
        // expires later wins.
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
