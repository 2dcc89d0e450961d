import ApusPrimitives

/// Decides which tasks of a stale or orphaned replica the ledger may adopt. `TaskOwner+Adoption.swift` describes the
/// rules and records the entries.
extension OwnedLedger {
    func isWorkflowEvent(_ event: LedgerEvent) -> Bool {
        if case .acceptedTogether(let steps) = event, steps.first?.spec.group != nil { return true }
        return event.task.flatMap { primary.state[$0] }?.spec.workflow != nil
    }

    /// Returns whether an offered task is safe to adopt, because this ledger has not evicted it and no other ledger has
    /// it.
    ///
    /// - Parameter isReplaced: Whether the task's key belongs to another task, so that the task will not run.
    func mayAdopt(
        _ acceptance: Acceptance, _ sourceLedger: LedgerID?, isReplaced: Bool, at now: Instant
    ) -> Bool {
        // A schedule's task was confirmed to no client, so it can be dropped.
        if isReplaced, acceptance.spec.firing != nil { return false }
        let state = primary.state
        let isFromOrphan = sourceLedger != nil
        // The eviction horizon covers only this ledger's own tasks, so it does not apply to a task of another ledger.
        let isForeign = isFromOrphan && acceptance.id.ledgerTag != TaskID.tag(of: primary.id)
        // Skip a task that was already adopted, unless the offer comes from the adopting ledger, which was then lost
        // too.
        if isForeign, let marker = state.keys[acceptance.adoptionMarker], marker.expiresAt > now,
            marker.adoptingLedger != sourceLedger
        {
            return false
        }
        // A task adopted from one replica has a marker, so it does not run again when a second replica offers it.
        let isMissed =
            isFromOrphan && state.mayHaveLostTask(acceptance.id, in: primary.id, at: now)
            && state.keys[acceptance.adoptionMarker].map { $0.expiresAt <= now } ?? true
        guard
            isForeign || isMissed
                ? !state.evictions.contains(acceptance.id) : !state.evictions.mayContain(acceptance.id)
        else { return false }
        // A task's own ledger must adopt it, regardless of where its key's home is now.
        return isFromOrphan && !isForeign || isReplaced || isKeyFreeForAdoption(acceptance, isFromOrphan, at: now)
    }

    /// Returns whether the key of a task that only an earlier primary accepted allows adopting the task.
    ///
    /// The key must not be bound to another task, and no other ledger may have bound it since. Unless the task was
    /// committed, its binding must not have expired in the meantime.
    private func isKeyFreeForAdoption(_ acceptance: Acceptance, _ isFromOrphan: Bool, at now: Instant) -> Bool {
        guard let shard = acceptance.spec.homeShard else { return true }
        guard isFromOrphan || acceptance.spec.unique == nil else { return false }
        guard shards.acceptsKeys(of: shard) else {
            return false
        }
        let bound = acceptance.spec.keyName.flatMap { primary.state.keys[$0] }
        // For a task from a lost ledger, an earlier task may have had the key. See `conflictingBinding`.
        if let bound, !isFromOrphan || bound.task == acceptance.id { return bound.task == acceptance.id }
        if !isFromOrphan, let ownBinding = acceptance.binding, ownBinding.expiresAt <= now { return false }
        guard let firing = acceptance.spec.firing else { return true }
        let last = lastFiring(of: firing.schedule, version: firing.version)
        return last.map { $0 < firing.time } ?? true
    }

    /// Returns whether this ledger is the one that adopts a task of a lost ledger. No other ledger may, because each
    /// knows only its own adoption markers.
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
    mutating func recordAdoptionMarker(_ acceptance: Acceptance, at now: Instant) {
        let name = acceptance.adoptionMarker
        let adoptingLedger = UInt64(primary.id.rawValue)
        // The binding that expires later wins, so outlast the previous marker regardless of the clock that created it.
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
    /// The ledger that adopted the task. Meaningful only for an adoption marker.
    fileprivate var adoptingLedger: LedgerID { LedgerID(UInt32(truncatingIfNeeded: body.high)) }
}

extension Limits {
    /// How long a ledger remembers that it adopted a task from a lost ledger.
    static let adoptionMarkerRetention = Duration.seconds(30 * 86_400)
}
