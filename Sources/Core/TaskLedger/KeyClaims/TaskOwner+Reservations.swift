public import ApusPrimitives

/// Decides claims at a key's home. See `TaskOwner+KeyClaims.swift`.
///
/// A reservation is an unfinished record with the key, so it shares the key's lane with the tasks that are stored here, and
/// is replicated, backed up and deduplicated like them. The first record of a lane holds the key.
///
/// - A reservation is removed only when its task's owner reports that the run has ended, or no ledger has the task.
/// - Before a submission is merged into a reservation, the caller fetches that task's status (`ClaimantStatuses`), because
///   the task may have started or ended since.
/// - With `replace` and `append`, the reservation collects the payloads until the key is granted.
/// - A stored task takes its place before its dependencies have finished. A reservation passes such a task when it is
///   first, because the two could otherwise wait for each other.
extension TaskOwner {
    /// Returns a decision for each reservation of the request, or nil if the ledger does not serve all of its keys now.
    ///
    /// - Parameter requestID: Identifies the `accepted` effect that is emitted once the decisions are committed.
    public mutating func decideClaims(
        _ request: ClaimRequest, statuses: ClaimantStatuses, requestID: UInt64, at now: Instant, timestamp: Timestamp
    ) -> [ClaimDecision]? {
        let claims = request.releases.map(\.claim) + request.reservations.map(\.reservedClaim)
        guard let index = ledgerIndex(of: request.home),
            claims.allSatisfy({ ledgers[index].shards.acceptsKeys(of: $0.shard) })
        else { return nil }
        for release in request.releases { apply(release, inLedgerAt: index, timestamp: timestamp) }
        var (decisions, budget): ([ClaimDecision], _) = ([], Bound.claims.budget)
        var postponedKeys: Set<String?> = []
        for spec in request.reservations {
            let mayAdd = !postponedKeys.contains(spec.orderingKey)
            var decision = decideClaim(
                spec, mayAdd: mayAdd, statuses: statuses, inLedgerAt: index, at: now, timestamp: timestamp)
            if case .grantedWithPayload(let payload, _, _) = decision, !budget.tryReserve(bytes: payload.count) {
                decision = .postponed
            }
            if decision == .postponed { postponedKeys.insert(spec.orderingKey) }
            decisions.append(decision)
        }
        ledgers[index].primary.whenCommitted(.accepted(request: requestID))
        return decisions
    }

    private mutating func decideClaim(
        _ spec: TaskSpec, mayAdd: Bool, statuses: ClaimantStatuses, inLedgerAt index: Int, at now: Instant,
        timestamp: Timestamp
    ) -> ClaimDecision {
        guard let wanted = spec.reservation else { return .postponed }
        let id = spec.reservedClaim.reservationID(of: wanted.task)
        let status = ClaimantStatus(task: wanted.task, run: wanted.run, phase: .unstarted)
        apply(KeyRelease(claim: spec.reservedClaim, status: status), inLedgerAt: index, timestamp: timestamp)
        if !ledgers[index].primary.state.contains(id) {
            let duplicate = lastReservation(mergeableWith: spec, inLedgerAt: index)
            guard mayAdd, duplicate.map({ statuses.unreachable.contains($0.visibleID) }) != true,
                capacityRejection(for: [spec], inLedgerAt: index, at: now) == nil
            else { return .postponed }
            if let other = mergeOrReserve(spec, id: id, statuses: statuses, inLedgerAt: index, at: now) {
                return .merged(into: other)
            }
        }
        guard let next = nextReservation(ofKey: spec.reservedClaim.orderingKey, inLedgerAt: index), next.id == id,
            next.collectsUntil.map({ $0 <= now }) ?? true
        else { return .waiting }
        return grantKey(to: next, isMergeable: wanted.mayMerge, inLedgerAt: index, at: now)
    }

    /// Returns the duplicate into which the task was merged, or nil after adding a reservation.
    private mutating func mergeOrReserve(
        _ spec: TaskSpec, id: TaskID, statuses: ClaimantStatuses, inLedgerAt index: Int, at now: Instant
    ) -> TaskID? {
        guard let task = spec.reservation?.task else { return nil }
        var (spec, request) = (spec, spec)
        if spec.reservedClaim.mergesPayloads, spec.reservation?.mayMerge == true {
            // An idempotency key keeps a repeated claim from merging its payload twice.
            request.idempotency = TaskSpec.Idempotency(
                key: "\(TaskSpec.reservedKeyPrefix)claim/\(task)", body: BodyDigest(high: 0, low: 0),
                window: Limits.mergedClaimWindowMilliseconds)
        }
        let earlier = request.keyName.flatMap { ledgers[index].primary.state.keys[$0]?.task }
        if spec.reservation?.mayMerge != true {
            // A retry starts no new deduplication period.
            if case .period? = spec.unique?.until { spec.unique?.until = .end }
        } else if let other = earlier
            ?? coalesceByUniqueKey(request, submissionID: task, statuses: statuses, inLedgerAt: index, at: now),
            other != task
        {
            return other
        }
        acceptKeyedTask(Acceptance(id: id, spec: spec, at: now), inLedgerAt: index)
        if let binding = Acceptance(id: task, spec: request, at: now).binding {
            amendTask(id, Amendment(binding: binding), inLedgerAt: index)
        }
        return nil
    }

    private mutating func grantKey(to record: TaskRecord, isMergeable: Bool, inLedgerAt index: Int, at now: Instant)
        -> ClaimDecision
    {
        let claim = record.spec.reservedClaim
        var change = Amendment()
        if let first = ledgers[index].primary.state.firstTask(withOrderingKey: claim.orderingKey), first != record.id {
            change.ordinal = ledgers[index].primary.state[first].map { $0.ordinal - 1 }
        }
        if claim.mergesPayloads, record.claimState != .granted { change.claimState = .granted }
        if change != Amendment() { amendTask(record.id, change, inLedgerAt: index) }
        ledgers[index].reservationChecks[record.id] = now + Limits.reservationCheckInterval
        guard claim.mergesPayloads, isMergeable, record.spec.reservation?.mayMerge == true else { return .granted }
        return .grantedWithPayload(record.spec.payload, requests: claim.unique?.count ?? 1, expires: record.expires)
    }

    /// Removes a task's reservation if the status shows that its run has ended.
    private mutating func apply(_ release: KeyRelease, inLedgerAt index: Int, timestamp: Timestamp) {
        let (status, id) = (release.status, release.claim.reservationID(of: release.status.task))
        let isAbandoned = [.abandoned, .withdrawn, .missing].contains(status.phase)
        if isAbandoned { ledgers[index].releasePeriod(ofKey: release.claim.orderingKey, heldBy: status.task) }
        guard let record = ledgers[index].primary.state[id], let run = record.spec.reservation?.run,
            run < status.run || run == status.run && (isAbandoned || status.phase == .finished)
        else { return }
        if status.phase == .finished, release.claim.unique?.onRepeat == .replace {
            ledgers[index].recordNewestReplacement(record, limits: settings.retention)
        }
        if status.phase == .withdrawn { handOverMergedRequests(of: record, inLedgerAt: index) }
        appendEvent(.evicted(id), inLedgerAt: index)
        ledgers[index].reservationChecks[id] = nil
        // If the reservation was about to pass a waiting task, the lane's first record stays, but another one may pass it now.
        trackLane(of: record, inLedgerAt: index)
        keepCollectedPayloads(of: record, after: status.phase, inLedgerAt: index, timestamp: timestamp)
    }

    // MARK: Lanes

    /// Returns the reservation that holds a key, or may be granted it.
    private func nextReservation(ofKey key: String, inLedgerAt index: Int) -> TaskRecord? {
        guard let id = ledgers[index].primary.state.firstTask(withOrderingKey: key),
            let first = ledgers[index].primary.state[id]
        else { return nil }
        if first.spec.kind == .reservation { return first }
        guard first.dependencyState == .waiting, first.ordinal > 1 else { return nil }
        return ledgers[index].primary.state.firstTask(withOrderingKey: key) { $0.spec.reservation?.mayOvertake == true }
    }

    /// Schedules a check of the next reservation, after a record of its lane was added, changed or unblocked.
    mutating func trackLane(of record: TaskRecord, inLedgerAt index: Int) {
        guard ledgers[index].primary.state.reservationCount > 0, let key = record.spec.orderingKey,
            let next = nextReservation(ofKey: key, inLedgerAt: index),
            next.id == record.id || ledgers[index].reservationChecks[next.id] == nil
        else { return }
        ledgers[index].reservationChecks[next.id] = next.collectsUntil ?? .zero
    }

    // MARK: Checking on tasks

    private func lastReservation(mergeableWith spec: TaskSpec, inLedgerAt index: Int) -> TaskRecord? {
        guard spec.unique != nil, let key = spec.orderingKey,
            let id = ledgers[index].primary.state.lastTask(withOrderingKey: key),
            let last = ledgers[index].primary.state[id], last.spec.kind == .reservation
        else { return nil }
        return last.visibleID == spec.reservation?.task ? nil : last
    }

    /// Returns the reservations whose tasks' statuses are needed to deduplicate `specs`.
    public func reservations(mergeableWith specs: [TaskSpec], in ledger: LedgerID) -> [TaskRecord] {
        guard let index = ledgerIndex(of: ledger), ledgers[index].primary.state.reservationCount > 0 else { return [] }
        var seen: Set<TaskID> = []
        return specs.compactMap { lastReservation(mergeableWith: $0, inLedgerAt: index)?.summary }
            .filter { seen.insert($0.id).inserted }
    }

    /// Returns the reservations that are next in their lanes and due for a check.
    public mutating func takeReservationsToCheck(in ledger: LedgerID, at now: Instant) -> [TaskRecord] {
        guard let index = ledgerIndex(of: ledger) else { return [] }
        var due: [TaskRecord] = []
        for id in ledgers[index].reservationChecks.takeDueNames(at: now, upTo: Bound.claims.count) {
            guard let key = ledgers[index].primary.state[id]?.spec.orderingKey,
                let next = nextReservation(ofKey: key, inLedgerAt: index)
            else { continue }
            ledgers[index].reservationChecks[next.id] = now + Limits.reservationCheckInterval
            due.append(next.summary)
        }
        return due
    }

    /// Applies the status of a reservation's task, which is nil if its owner did not respond.
    public mutating func apply(
        _ status: ClaimantStatus?, toReservation record: TaskRecord, in ledger: LedgerID, at now: Instant,
        timestamp: Timestamp
    ) {
        guard let index = ledgerIndex(of: ledger), ledgers[index].primary.state.contains(record.id) else { return }
        guard let status, status.phase != .missing || now >= ledgers[index].awaitsRestoredClaimantsUntil else {
            let check = ledgers[index].reservationChecks[record.id]
            ledgers[index].reservationChecks[record.id] = check.map {
                min($0, max(record.collectsUntil ?? now, now + Limits.reservationRetryInterval))
            }
            return
        }
        // The owner's answer is newer than the reservation, so a lower run means that the reserved one was lost.
        var current = status
        current.run = max(status.run, record.spec.reservation?.run ?? 0)
        apply(KeyRelease(claim: record.spec.reservedClaim, status: current), inLedgerAt: index, timestamp: timestamp)
    }
}

extension Limits {
    /// How often a home asks whether a key's holder has finished, in case the release was lost.
    public static let reservationCheckInterval = Duration.seconds(5)
    static let reservationRetryInterval = Duration.milliseconds(500)
    /// How long a restored reservation is kept although its task is missing, because that may be restored later.
    static let restoredReservationGracePeriod = Duration.seconds(60)
    /// How long a home remembers that it has merged a task's payload, counted from the end of the task's delay.
    static let mergedClaimWindowMilliseconds: UInt64 = 600_000
}
