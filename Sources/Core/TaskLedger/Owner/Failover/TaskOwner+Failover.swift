public import ApusPrimitives

/// Failover: makes this node the primary of a ledger (rules R1, R2 and R6).
///
/// A view names this node as the primary, in a term above all earlier terms. Then:
/// 1. This node's replica becomes the ledger, without copying or querying anything. The voters have checked that
///    the replica holds every committed entry. Any further entries commit once the current secondaries have
///    them.
/// 2. Tasks without a lease become ready with their original priority and submission time, once no earlier primary can
///    start them (see `TaskOwner+FencingDelay.swift`).
/// 3. A lease whose holder is not a member of the view is revoked. The interruption counts against the task only if the
///    attempt may have started. The task becomes ready when the holder can no longer start it. If the previous primary
///    had already revoked the lease, the task's fencing delay continues.
/// 4. A lease whose holder is a member stays, and is verified with the holder. If the holder lacks the task, it rejects
///    the token from then on, and the task becomes ready. Otherwise the outcome arrives at this node, because executors
///    report to the primary that the view names.
/// 5. Outcomes are written to the registry again, because it is unknown which of them the registry has.
/// 6. Missing webhook deliveries are created for these outcomes (see `TaskOwner+Webhooks.swift`).
/// 7. The old primary, if it is alive, is sealed: no replica accepts its entries. When it returns, it offers the
///    entries that only it has. Unknown tasks are adopted, and outcomes are applied to unfinished tasks.
///
/// A restart of the primary follows the same path, because a view raises the term first.
extension TaskOwner {
    /// A summary of a failover in which this node became a ledger's primary.
    public struct FailoverRecord: Sendable, Hashable {
        public var ledger: LedgerID
        public var term: Term
        /// The number of unfinished tasks in the ledger.
        public var recovered: Int
        /// The number of attempts that had started on nodes that are gone.
        public var interruptedAttempts = 0
    }

    /// Installs a cluster view. Becomes the primary of the ledgers that the view newly assigns to this node, and emits
    /// `deposed` for the ledgers that this node has lost.
    ///
    /// This method does not scan inherited tasks, because a node may install many views at once after a disk stall.
    /// Later calls of `continueRecoveryScan` scan them in batches.
    ///
    /// - Parameters:
    ///   - members: The nodes that may hold leases.
    ///   - removedHolderDeadline: Returns the time until which a removed member may still start the tasks that it held,
    ///     or nil if that time has passed.
    ///   - formerHolderDeadline: Returns the time until which any removed process with the given node name may still
    ///     start tasks. Called while `isRecovering` is true.
    ///   - takeReplica: Removes and returns this node's sealed replica of a ledger, or returns an empty copy for a new
    ///     ledger.
    /// - Returns: One record for each ledger that this node took over in a failover.
    public mutating func install(
        viewNumber: UInt64, roles: [LedgerRole], members: Set<NodeID>,
        removedHolderDeadline: (NodeID) -> Instant? = { _ in nil },
        formerHolderDeadline: @escaping @Sendable (NodeName) -> Instant? = { _ in nil },
        at now: Instant, timestamp: Timestamp,
        takeReplica: (LedgerID) -> LedgerCopy, into effects: inout [OwnerEffect]
    ) -> [FailoverRecord] {
        var failovers: [FailoverRecord] = []
        // The copies of the ledgers for which this node stays the primary in a higher term. `takeReplica` has no
        // replica of such a ledger, so the current copy is reused.
        var kept: [LedgerID: LedgerCopy] = [:]
        let lost = ledgers.map { ($0.primary.id, $0.primary.term) }.filter { id, term in
            !roles.contains { $0.ledger == id && $0.term == term }
        }
        for (id, _) in lost {
            guard let copy = removeLedger(id, into: &effects) else { continue }
            if roles.contains(where: { $0.ledger == copy.id && $0.term > copy.last.term }) {
                kept[copy.id] = copy
            } else {
                effects.append(.deposed(copy))
            }
        }
        for role in roles {
            if let index = ledgerIndex(of: role.ledger) {
                ledgers[index].install(role, viewNumber: viewNumber)
                shortenFencingDelay(ofLedgerAt: index, to: role.fencedUntil, at: now)
                continue
            }
            let copy = kept[role.ledger] ?? takeReplica(role.ledger)
            // The view is obsolete if this node's copy already has entries of the view's term, or has seen a higher
            // term. In that case, do not become the primary. Keep the copy as a replica, because a later view may rely
            // on it.
            guard role.term > copy.last.term, role.term >= copy.highestTerm else {
                effects.append(.deposed(copy))
                continue
            }
            let position = ledgers.firstIndex { $0.primary.id > role.ledger } ?? ledgers.endIndex
            ledgers.insert(
                OwnedLedger(
                    copy, role: role, viewNumber: viewNumber, settings: settings, at: now,
                    formerHolderDeadline: formerHolderDeadline),
                at: position)
            if ledgers[position].fencedUntil != nil { scheduler.ready.setFenced(true, ledger: role.ledger) }
            resultFiles.incrementChangeCount()
            countRunningTasksTowardTypeLimits(inLedgerAt: position)
            countRunningTasksTowardKeyLimits(inLedgerAt: position)
            let recovered = ledgers[position].primary.state.unfinishedTaskCount
            if role.mayLackEntries || role.term.rawValue >= copy.last.term.rawValue &+ Limits.forcedFailoverTermGap {
                ledgers[position].recordGap(at: now, timestamp: timestamp)
            }
            if role.term > .first {
                failovers.append(FailoverRecord(ledger: role.ledger, term: role.term, recovered: recovered))
            }
        }
        let interrupted = revokeLeases(
            notHeldBy: members, removedHolderDeadline: removedHolderDeadline, at: now, timestamp: timestamp)
        for failoverIndex in failovers.indices {
            failovers[failoverIndex].interruptedAttempts = interrupted[failovers[failoverIndex].ledger] ?? 0
        }
        parents.startRescan(at: now)
        for index in ledgers.indices { ledgers[index].advanceShardHandover(at: now, into: &effects) }
        var replication: [ReplicationEffect] = []
        for index in ledgers.indices { ledgers[index].primary.retryLearnerPromotions(into: &replication) }
        effects.append(contentsOf: replication.map(OwnerEffect.replicate))
        return failovers
    }

    /// Counts the running tasks of a ledger that this node just took over toward the concurrency limits of their types.
    /// This cannot wait for the recovery scan: a ready task could otherwise start, and exceed a limit, before the
    /// running tasks are scanned.
    private mutating func countRunningTasksTowardTypeLimits(inLedgerAt index: Int) {
        for id in scheduler.gates.isEmpty ? [] : ledgers[index].primary.state.leased {
            guard let record = ledgers[index].primary.state[id] else { continue }
            scheduler.recordLeaseChangeForTypeLimits(of: record, in: ledgers[index].primary.id)
        }
    }

    /// Revokes the leases held by nodes that are not members of the view. Called for every view, so it covers both
    /// failed members and members that leave.
    ///
    /// - Returns: The number of revoked attempts that had started, by ledger.
    private mutating func revokeLeases(
        notHeldBy members: Set<NodeID>, removedHolderDeadline: (NodeID) -> Instant?, at now: Instant,
        timestamp: Timestamp
    ) -> [LedgerID: Int] {
        var startedCounts: [LedgerID: Int] = [:]
        for index in ledgers.indices {
            for id in ledgers[index].primary.state.leased {
                guard let record = ledgers[index].primary.state[id], let lease = record.lease,
                    lease.workerLeaseMilliseconds == nil,
                    !members.contains(lease.holder)
                else { continue }
                if lease.isStarted { startedCounts[ledgers[index].primary.id, default: 0] += 1 }
                revokeLease(
                    of: record, lease: lease, holderMayStartUntil: removedHolderDeadline(lease.holder),
                    inLedgerAt: index, at: now, timestamp: timestamp)
            }
        }
        return startedCounts
    }

    /// Stops acting as a ledger's primary, after another node has taken it over or its replicas have rejected this
    /// node's term. Requests that were waiting for a commit get an `unconfirmed` effect.
    public mutating func stepDown(asPrimaryOf ledger: LedgerID, into effects: inout [OwnerEffect]) {
        if let copy = removeLedger(ledger, into: &effects) { effects.append(.deposed(copy)) }
    }

    private mutating func removeLedger(_ ledger: LedgerID, into effects: inout [OwnerEffect]) -> LedgerCopy? {
        guard let index = ledgerIndex(of: ledger) else { return nil }
        var owned = ledgers.remove(at: index)
        resultFiles.incrementChangeCount()
        let entries = owned.primary.takeUnwrittenEntries()
        if !entries.isEmpty {
            recordsOfLostLedgers.append(.entries(ledger, .held, entries, committed: owned.primary.committed))
        }
        for action in owned.primary.takeUncommittedActions() + owned.withheldActions {
            switch action {
            case .accepted(let request): effects.append(.unconfirmed(request: request))
            case .start: slots.endReservation()
            case .ended(let id): uncommittedOutcomes.remove(id)
            case .resultSettled(let id): resultFiles.removeUncommittedChange(for: id)
            case .grant, .settle, .shipKeys, .inherited, .markDirty, .cancelWorkflow, .claimKey: break
            }
        }
        effects += owned.claims.heldRequests.map { .unconfirmed(request: $0.id) }
        scheduler.removeTasks(of: owned)
        leases.revoked = leases.revoked.filter { owned.primary.state[$0.key] == nil }
        if let id = slots.isolatedTask, owned.primary.state.contains(id) { slots.endIsolation(of: id) }
        leases.removeLeases(of: ledger)
        return owned.primary.copyAfterStepDown
    }

    /// Changes the owner's identity to a new generation of its node, which owns no ledger until a view assigns one.
    public mutating func rejoin(as identity: NodeID) {
        precondition(ledgers.isEmpty, "an owner must step down from all its ledgers before it rejoins")
        me = identity
    }

    // MARK: Recovery scan

    /// Whether any ledger has inherited tasks that are not scanned yet.
    public var isRecovering: Bool { ledgers.isRecovering }

    /// Scans up to `tasksPerSlice` inherited tasks. Call this in each turn while `isRecovering` is true.
    public mutating func continueRecoveryScan(at now: Instant) {
        var remaining = settings.tasksPerSlice
        for index in ledgers.indices {
            ledgers[index].recovery.advanceScanTime(to: now)
            while remaining > 0, ledgers[index].recovery.isScanning {
                if case .task(let id) = ledgers[index].advanceRecoveryScan() {
                    recoverInheritedTask(id, inLedgerAt: index)
                }
                remaining -= 1
            }
        }
    }

    /// Rebuilds the in-memory state of a task inherited in a failover, if the recovery scan has not reached the task
    /// yet. Call this before changing a task.
    mutating func recoverTaskIfNotYetScanned(_ id: TaskID, inLedgerAt index: Int) {
        guard ledgers[index].recovery.isScanning else { return }
        if let record = ledgers[index].primary.state[id], ledgers[index].recovery.awaitsScan(record) {
            recoverInheritedTask(id, inLedgerAt: index)
        }
        ledgers[index].recovery.markRecovered(id)
    }

    private mutating func recoverInheritedTask(_ id: TaskID, inLedgerAt index: Int) {
        let now = ledgers[index].recovery.scanTime
        ledgers[index].primary.copy.repairOrderingKeyBlocking(of: id)
        guard let record = ledgers[index].primary.state[id] else { return }
        trackLane(of: record, inLedgerAt: index)
        guard record.spec.kind != .reservation else { return }
        trackKeyClaim(of: record, inLedgerAt: index)
        addToWorkflowIndex(record, inLedgerAt: index)
        trackResultsToFetch(of: record)
        if let holder = record.lastRevokedHolder,
            let until = ledgers[index].recovery.latestPossibleStart(byFormerLeaseHolder: holder),
            until > now
        {
            preventStart(of: record, until: until, inLedgerAt: index)
        }
        if !record.status.isFinal, let expires = record.expires {
            ledgers[index].setTimer(at: expires, for: id)
        }
        switch record.status {
        case .pending:
            addToReadyQueue(record, inLedgerAt: index)
        case .scheduled:
            ledgers[index].setTimer(at: record.due ?? now, for: id)
        case .processing:
            guard let lease = record.lease else { return }
            let attempt = AttemptID(ledger: ledgers[index].primary.id, id: id, token: lease.token)
            if lease.workerLeaseMilliseconds == nil {
                leases.unverified[id] = attempt
            } else {
                var lease = lease
                lease.deadline = lease.deadline.map { max($0, now + Limits.revocationGracePeriod) }
                trackWorkerLease(lease, of: attempt, spec: record.spec, at: now)
            }
        case .blocked:
            trackBlockedTask(record, inLedgerAt: index)
        case .completed, .failed, .cancelled, .expired:
            ledgers[index].primary.whenCommitted(.ended(id))
            uncommittedOutcomes.insert(id)
            ledgers[index].addOutcome(of: record)
        }
    }
}
