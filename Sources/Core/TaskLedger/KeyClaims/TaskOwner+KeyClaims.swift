public import ApusPrimitives
import DequeModule

/// A `ClaimRequest` that one ledger has in flight.
public struct ClaimBatch: Sendable {
    public fileprivate(set) var request: ClaimRequest
    fileprivate let ledger: LedgerID
    fileprivate let term: Term
    fileprivate var shards: [KeyShard] = []
    fileprivate var budget = Bound.claims.budget
}

/// Obtains ordering and deduplication keys for tasks that are not stored at their key's home.
///
/// Such a task stays in its own ledger, so retries, cancellation, expiry, webhooks and backups treat it like any other. It
/// is `blocked` until it holds the key:
///
/// 1. Once the task's dependencies have finished and that is committed, its owner sends the claim to the key's home.
/// 2. The home merges the task into a duplicate (`TaskOwner+MergedTasks.swift`), or adds a `Reservation` to the key's lane
///    (`TaskOwner+Reservations.swift`). The response to a workflow or a message waits for this, so that a client's next
///    submission cannot overtake it.
/// 3. When the reservation is first in its lane, the home asks for the task's status, which makes the owner repeat the
///    claim. The owner records the grant, and the task becomes ready.
/// 4. When the task's outcome is committed, the owner releases the key. A manual retry makes a new claim.
///
/// Any message may be lost or repeated. The home keeps asking for the status of each key's holder, and the owner keeps
/// repeating its claims.
extension TaskOwner {
    /// Opens or closes a task's claim, after any change to a record with extended fields.
    mutating func trackKeyClaim(of record: TaskRecord, inLedgerAt index: Int) {
        guard record.spec.keyClaim != nil else { return }
        guard record.isClaimingKey else { return ledgers[index].claims.closeClaim(of: record.id) }
        guard !ledgers[index].claims.isOpen(record.id) else { return }
        ledgers[index].claims.openClaim(of: record)
        ledgers[index].primary.whenCommitted(.claimKey(record.id, run: record.run))
    }

    mutating func queueClaim(of id: TaskID, run: UInt32, inLedgerAt index: Int) {
        guard let record = ledgers[index].primary.state[id], record.run == run, let claim = record.spec.keyClaim
        else { return }
        ledgers[index].claims.queueClaim(of: id, in: claim.shard)
    }

    /// Releases the key of a task whose outcome is committed.
    mutating func releaseClaimedKey(of record: TaskRecord, inLedgerAt index: Int) {
        guard let claim = record.spec.keyClaim, record.mergedInto == nil else { return }
        let status = ClaimantStatus(task: record.id, run: record.run, phase: finalPhase(of: record, inLedgerAt: index))
        ledgers[index].claims.add(KeyRelease(claim: claim, status: status))
    }

    private func finalPhase(of record: TaskRecord, inLedgerAt index: Int) -> ClaimantStatus.Phase {
        guard record.willNeverRun else { return .finished }
        guard record.status == .cancelled, !record.isCancelRequested, record.spec.keyClaim?.unique != nil,
            let root = record.spec.workflow.flatMap({ ledgers[index].primary.state[$0.workflow] }),
            root.isCancelRequested || root.failedBy.map({ $0 != record.id }) == true
        else { return .abandoned }
        return .withdrawn
    }

    // MARK: Responses to submissions

    /// Emits the `accepted` effect for steps once they are committed, and those that could start have their places.
    mutating func acknowledgeSteps(
        _ specs: [TaskSpec], ofWorkflow id: TaskID, requestID: UInt64, inLedgerAt index: Int, at now: Instant
    ) {
        // A repeated request may arrive before the recovery scan has found the claims.
        let isUnknown = ledgers[index].recovery.isScanning && specs.contains { $0.keyClaim != nil }
        guard isUnknown || ledgers[index].claims.hasUnplacedClaims(inWorkflow: id) else {
            return ledgers[index].primary.whenCommitted(.accepted(request: requestID))
        }
        ledgers[index].claims.heldRequests.append((requestID, id, now + Limits.claimResponseTimeout))
    }

    private mutating func resumeHeldRequests(inLedgerAt index: Int, at now: Instant) {
        guard !ledgers[index].recovery.isScanning else { return }
        for request in exchange(&ledgers[index].claims.heldRequests, with: []) where request.deadline > now {
            if ledgers[index].claims.hasUnplacedClaims(inWorkflow: request.workflow) {
                ledgers[index].claims.heldRequests.append(request)
            } else {
                ledgers[index].primary.whenCommitted(.accepted(request: request.id))
            }
        }
    }

    // MARK: Requests to homes

    /// Whether any ledger has claims or reservations in progress.
    public var usesKeyClaims: Bool {
        ledgers.indices.contains { !ledgers[$0].claims.isIdle || ledgers[$0].reservationChecks.earliest != nil }
    }

    /// Returns the requests that a ledger must send now. Each must be passed to `finishClaimBatch`.
    public mutating func takeClaimBatches(of ledger: LedgerID, homesByShard: [LedgerID], at now: Instant)
        -> [ClaimBatch]
    {
        guard let index = ledgerIndex(of: ledger) else { return [] }
        resumeHeldRequests(inLedgerAt: index, at: now)
        for id in ledgers[index].claims.takeDuePolls(at: now, upTo: settings.tasksPerSlice) {
            if let record = ledgers[index].primary.state[id] { ledgers[index].claims.poll(record) }
        }
        var batches: [ClaimBatch] = []
        for shard in ledgers[index].claims.outboxes.filter({ $0.value.blockedUntil <= now }).keys.indexSorted() {
            let home = homesByShard[shard.rawValue]
            let position = batches.firstIndex { $0.request.home == home } ?? batches.count
            if position == batches.count {
                batches.append(
                    ClaimBatch(request: ClaimRequest(home: home), ledger: ledger, term: ledgers[index].primary.term))
            }
            fill(&batches[position], from: shard, inLedgerAt: index, at: now)
        }
        return batches.filter { !$0.shards.isEmpty }
    }

    private mutating func fill(_ batch: inout ClaimBatch, from shard: KeyShard, inLedgerAt index: Int, at now: Instant)
    {
        guard !batch.budget.isFull, var outbox = ledgers[index].claims.outboxes.removeValue(forKey: shard),
            !outbox.isEmpty
        else { return }
        while !outbox.releases.isEmpty, batch.budget.tryReserve(bytes: 2 * Limits.keyBytes) {
            batch.request.releases.append(outbox.releases.removeFirst())
        }
        while let id = outbox.polls.first ?? outbox.unplaced.first {
            let spec = ledgers[index].primary.state[id]?.reservationSpec(at: now)
            guard batch.budget.tryReserve(bytes: spec?.cost ?? 0) else { break }
            _ = outbox.polls.popFirst() ?? outbox.unplaced.popFirst()
            if let spec { batch.request.reservations.append(spec) }
        }
        outbox.blockedUntil = .distantFuture
        ledgers[index].claims.outboxes[shard] = outbox
        batch.shards.append(shard)
    }

    /// Applies the home's decisions, or queues the batch again if `decisions` is nil.
    public mutating func finishClaimBatch(
        _ batch: ClaimBatch, decisions: [ClaimDecision]?, at now: Instant, timestamp: Timestamp
    ) {
        guard let index = ledgerIndex(of: batch.ledger), ledgers[index].primary.term == batch.term else { return }
        let (specs, retryAt) = (batch.request.reservations, now + Limits.claimRetryDelay)
        let decisions = decisions?.count == specs.count ? decisions : nil
        for shard in batch.shards {
            ledgers[index].claims.outboxes[shard]?.blockedUntil = decisions == nil ? retryAt : .zero
        }
        if decisions == nil { for release in batch.request.releases { ledgers[index].claims.add(release) } }
        // In reverse, because postponed claims return to the front of their queue.
        for (position, spec) in specs.enumerated().reversed() {
            guard let reservation = spec.reservation, let record = ledgers[index].primary.state[reservation.task],
                record.run == reservation.run, record.isClaimingKey
            else { continue }
            apply(decisions?[position] ?? .postponed, to: record, inLedgerAt: index, at: now, timestamp: timestamp)
        }
        resumeHeldRequests(inLedgerAt: index, at: now)
    }

    private mutating func apply(
        _ decision: ClaimDecision, to record: TaskRecord, inLedgerAt index: Int, at now: Instant, timestamp: Timestamp
    ) {
        var change = Amendment()
        (change.claimState, change.grantedAt) = (.granted, timestamp)
        switch decision {
        case .postponed:
            guard let shard = record.spec.keyClaim?.shard else { return }
            ledgers[index].claims.outboxes[shard]?.blockedUntil = now + Limits.claimRetryDelay
            ledgers[index].claims.outboxes[shard]?.unplaced.prepend(record.id)
            return
        case .waiting: return ledgers[index].claims.markPlaced(record.id, pollingAt: now + Limits.claimPollInterval)
        case .granted: break
        case .grantedWithPayload(let payload, let requests, let expires):
            (change.payload, change.mergedRequests, change.start) = (.replaced(payload), requests, .now)
            change.expiry = expires.map {
                record.expiry(afterMilliseconds: UInt64(clamping: ($0 - now).milliseconds), from: now)
            }
            change.removesExpiry = expires == nil
        case .merged(let other):
            (change.claimState, change.grantedAt) = (.merged(into: other), nil)
            parents.addChildren(CollectionOfOne(record.id), of: other)
        }
        amendTask(record.id, change, inLedgerAt: index)
    }

    // MARK: Questions from homes

    /// Returns the status of a reservation's task, or nil if this node does not know it. The caller must hold a permit.
    ///
    /// - Parameter isNext: Whether the task could be granted its key now. If so, its claim is repeated.
    public mutating func claimantStatus(for reservation: Reservation, isNext: Bool, at now: Instant) -> ClaimantStatus?
    {
        guard let (index, record) = ledgers.findTask(reservation.task, extracting: { $0 }) else {
            return hasEvicted(reservation.task)
                ? ClaimantStatus(task: reservation.task, run: reservation.run, phase: .finished) : nil
        }
        if isNext, record.run == reservation.run { ledgers[index].claims.poll(record) }
        // A restored task may have to wait for others again. It gives up its place, because they may be behind it.
        let isPremature =
            record.run <= reservation.run && record.status == .blocked && record.lacksClaimedKey
            && !record.isClaimingKey
        let phase: ClaimantStatus.Phase =
            if !isVisible(record) {
                record.willNeverRun ? .stopping : .started
            } else if record.mergedInto != nil || isPremature {
                .abandoned
            } else if record.status.isFinal {
                finalPhase(of: record, inLedgerAt: index)
            } else {
                record.phase(at: now)
            }
        return ClaimantStatus(task: record.id, run: record.run, phase: phase)
    }
}

extension Limits {
    /// How often a claim that has its place is repeated, in case the home's ledger was lost.
    public static let claimPollInterval = Duration.seconds(30)
    /// How long a restored task waits before it repeats its claim, so that its reservation is restored first.
    public static let restoredClaimDelay = Duration.seconds(5)
    static let claimRetryDelay = Duration.milliseconds(50)
    /// How long a response waits for the keys' homes. By then, the node has told the client that it is unconfirmed.
    static let claimResponseTimeout = Duration.seconds(10)
}
