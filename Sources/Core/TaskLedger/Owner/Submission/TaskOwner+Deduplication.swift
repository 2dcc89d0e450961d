import ApusPrimitives

/// Deduplication: merges later submissions with the same unique key into a task that has not started.
///
/// A unique key also acts as an ordering key. One node therefore makes all decisions about the key, and the key's tasks
/// run one after the other. The table shows what a new submission does to the key's latest task under each policy.
///
/// | Latest task with the key | `keep` | `replace` | `append` |
/// | --- | --- | --- | --- |
/// | was never leased | is unchanged | gets the new payload and delay | gets one more element, if it has capacity |
/// | was leased | is unchanged; a new task waits behind it, unless the key is held until the task finishes | a new task waits behind it | a new task waits behind it |
///
/// - An `amended` entry changes the payload or due time of a task without a lease. The client gets its response only
///   after that entry is committed (rule R5).
/// - A task with a key starts only when its lease is committed, so its payload reflects every submission that was
///   acknowledged.
/// - The entry that merges a submission also records the request's idempotency key. If the request has no such key, the
///   entry records the request's ID for 30 s. A repeated request therefore changes nothing.
/// - After a failover, the new primary does not recover uncommitted merges from other replicas, because the request may
///   have been merged into another task since.
extension TaskOwner {
    /// Merges a submission into an existing task with the same unique key, if possible.
    ///
    /// - Parameter id: The ID that the submission would have as a task of its own.
    /// - Returns: The task into which the submission was merged, or nil if it needs its own task.
    mutating func coalesceByUniqueKey(
        _ spec: TaskSpec, submissionID id: TaskID, statuses: ClaimantStatuses, inLedgerAt index: Int, at now: Instant
    )
        -> TaskID?
    {
        guard let unique = spec.unique, let lane = spec.orderingKey else { return nil }
        let last = ledgers[index].primary.state.lastTask(withOrderingKey: lane)
        if let last { recoverTaskIfNotYetScanned(last, inLedgerAt: index) }
        let latest = last.flatMap { last in
            ledgers[index].primary.state.tasks.withRecord(last) {
                (id: $0.visibleID, phase: $0.phase(given: statuses, at: now))
            }
        }
        guard unique.onRepeat != .keep else {
            return coalesceKeepingExistingTask(
                lastTask: last, phase: latest?.phase, submission: spec, submissionID: id, orderingKey: lane,
                inLedgerAt: index, at: now)
        }
        let marker = KeyName(key: "\(TaskSpec.reservedKeyPrefix)taken/\(id)", orderingKey: lane)
        if let earlier = ledgers[index].primary.state.keys[marker] { return earlier.task }
        guard let last, let latest, latest.phase == .unstarted,
            var change = ledgers[index].primary.state.tasks.withRecord(last, { $0.amendment(merging: spec, at: now) })
                ?? nil
        else { return nil }
        guard change.payload != nil else {
            amendTask(last, change, inLedgerAt: index)
            return nil
        }
        change.binding =
            makeKeyBinding(of: spec, to: latest.id, at: now)
            ?? KeyBinding(
                name: marker, body: BodyDigest(high: 0, low: 0), task: latest.id,
                expiresAt: now + Limits.coalescedRequestRetention)
        amendTask(last, change, inLedgerAt: index)
        return latest.id
    }

    private mutating func coalesceKeepingExistingTask(
        lastTask last: TaskID?, phase: ClaimantStatus.Phase?, submission spec: TaskSpec, submissionID id: TaskID,
        orderingKey lane: String,
        inLedgerAt index: Int, at now: Instant
    ) -> TaskID? {
        let unfinished = last.flatMap { ledgers[index].primary.state[$0] }.flatMap {
            phase == .unstarted || phase == .started ? $0 : nil
        }
        let held = ledgers[index].primary.state.keys[Uniqueness.uniqueKeyHolderBindingName(forOrderingKey: lane)]
            .flatMap {
                $0.expiresAt > now && $0.body != .releasedPeriod ? $0.task : nil
            }
        let kept: TaskID? =
            switch spec.unique?.until {
            case .start, nil: phase == .unstarted ? unfinished?.visibleID : nil
            case .end:
                unfinished?.visibleID
                    ?? held.flatMap { spec.kind == .signal && ledgers[index].mayHaveSignalValue(of: $0) ? $0 : nil }
            case .period: held.flatMap { ledgers[index].primary.state[$0]?.willNeverRun == true ? nil : $0 }
            }
        guard let kept else { return nil }
        var change = Amendment(binding: makeKeyBinding(of: spec, to: kept, at: now))
        // The first plain request leaves its payload in a reservation, in case the step's workflow withdraws the step.
        let reservation = ledgers[index].primary.state[spec.reservedClaim.reservationID(of: kept)]
        if let reservation, reservation.spec.kind == .reservation, reservation.spec.unique?.count == 1,
            spec.kind != .reservation
        {
            amendTask(reservation.id, Amendment(payload: .replaced(spec.payload)), inLedgerAt: index)
        }
        if spec.kind == .signal, let unfinished {
            markSignalAwaited(kept)
            // Extend the signal's expiry, because the signal must exist for as long as any task waits for it.
            if let expiry = spec.expiry.map({ unfinished.expiry(afterMilliseconds: $0, from: now) }),
                unfinished.expires.map({ $0 < expiry.at }) ?? false
            {
                change.expiry = expiry
            }
            // Change how long the signal's value is kept only if the submission has a non-default lifetime. Only the
            // signal's sender sets one; tasks that wait for the signal always submit the default.
            if spec.resultTTL != Limits.defaultSignalTTLMilliseconds { change.resultTTL = spec.resultTTL }
        }
        // Store the idempotency key as part of a change to the task, not in a separate `keysBound` event. After a
        // failover, the new primary recovers uncommitted `keysBound` events from other replicas, but may not recover
        // the task. The key would then point to a missing task.
        if change != Amendment() { amendTask(kept, change, inLedgerAt: index) }
        return kept
    }

    private func makeKeyBinding(of spec: TaskSpec, to task: TaskID, at now: Instant) -> KeyBinding? {
        Acceptance(id: task, spec: spec, at: now).binding
    }
}

extension BodyDigest {
    /// A sentinel digest that marks a deduplication key as free before its fixed period (`until: SECONDS`) has ended.
    /// The sentinel is stored when the key's task was cancelled or has expired.
    static let releasedPeriod = BodyDigest(high: 0, low: 1)
}

extension TaskRecord {
    var willNeverRun: Bool { status == .cancelled || status == .expired }

    var wasNeverLeased: Bool {
        return run == 1 && attempts == 0
    }

    /// Returns the phase of an unfinished task, or of the task of a reservation.
    func phase(given statuses: ClaimantStatuses = ClaimantStatuses(), at now: Instant) -> ClaimantStatus.Phase {
        if isCancelRequested || expires.map({ $0 <= now && !isMergingPayload }) == true { return .stopping }
        return spec.kind == .reservation ? statuses.phase(ofReservation: self) : wasNeverLeased ? .unstarted : .started
    }

    /// Returns the change that merges the submission `request` into this task, or nil if the two cannot be merged.
    ///
    /// A returned change without a payload means that this task's payload is full. The submission is then not merged,
    /// and the change only makes this task start now.
    fileprivate func amendment(merging request: TaskSpec, at now: Instant) -> Amendment? {
        guard let own = spec.unique, let wanted = request.unique, own.onRepeat == wanted.onRepeat,
            claimState != .granted, spec.reservation?.mayMerge != false
        else { return nil }
        let immediateStart: Amendment.Start? = due == nil ? nil : .now
        guard own.onRepeat == .append else {
            var start = now + .milliseconds(Int64(request.delay))
            if let limit = own.maxDelayMilliseconds { start = min(start, enqueuedAt + .milliseconds(Int64(limit))) }
            var change = Amendment(
                payload: .replaced(request.payload), start: start > now ? .at(start) : immediateStart,
                expiry: request.expiry.map { expiry(afterMilliseconds: $0, from: now) })
            change.removesExpiry = request.expiry == nil && expires != nil
            return change
        }
        let size = own.size ?? UInt32(Limits.appendedPayloads)
        // Merge a submission from an earlier time window too, so that payloads stay in submission order. Such a
        // submission comes from a node whose clock is behind.
        guard own.count < size, wanted.window <= own.window else { return nil }
        let element = Array(request.payload.dropFirst().dropLast())
        guard spec.payloadByteCount + element.count < Limits.payloadBytes else {
            return immediateStart.map { Amendment(start: $0) }
        }
        var change = Amendment(payload: .appended(element), start: own.count + 1 >= size ? immediateStart : nil)
        // The merged task takes the latest expiry of its submissions, so that no payload expires early.
        if let expires {
            change.expiry = request.expiry.map { expiry(afterMilliseconds: $0, from: now) }.flatMap {
                $0.at > expires ? $0 : nil
            }
            change.removesExpiry = request.expiry == nil
        }
        return change
    }
}

extension Acceptance {
    /// The key record that reserves the task's deduplication key for a fixed period after acceptance. Nil if the task
    /// does not deduplicate for a fixed period.
    var periodBinding: KeyBinding? {
        guard case .period(let milliseconds)? = spec.unique?.until, let lane = spec.orderingKey else { return nil }
        return KeyBinding(
            name: Uniqueness.uniqueKeyHolderBindingName(forOrderingKey: lane), body: BodyDigest(high: 0, low: 0),
            task: spec.reservation?.task ?? id,
            expiresAt: enqueuedAt + .milliseconds(Int64(clamping: milliseconds)))
    }
}

extension Limits {
    /// How long a ledger remembers the ID of a merged (deduplicated) submission that has no idempotency key. The ID
    /// prevents a resent request from being merged twice. Nodes stop resending long before this time has passed.
    static let coalescedRequestRetention = Duration.seconds(30)
}
