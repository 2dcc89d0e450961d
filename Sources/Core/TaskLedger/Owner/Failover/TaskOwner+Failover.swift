public import ApusPrimitives

/// A view's assignment of one ledger to this node as its primary.
public struct LedgerRole: Hashable, Sendable {
    public var ledger: LedgerID
    public var term: Term
    public var backups: [StoreHolder]
    /// Whether the ledger was created for this node.
    public var isHome: Bool
    /// Whether the ledger keeps its outcomes for their `resultTTL`, within the limits, although it was created for
    /// another node.
    public var retainsOutcomes: Bool
    /// The end of the fencing delay, before which an earlier primary may still start tasks (rule R3). Nil if there is
    /// no delay.
    public var fencedUntil: Instant?
    /// The key shards that belong to the ledger. `moves` lists the shards that will move to another ledger.
    public var shards: Set<KeyShard>  // Bound: `Limits.keyShards`.
    public var moves: [ShardMove]

    public init(
        ledger: LedgerID, term: Term, backups: [StoreHolder], isHome: Bool, retainsOutcomes: Bool = false,
        fencedUntil: Instant? = nil,
        shards: Set<KeyShard> = [], moves: [ShardMove] = []
    ) {
        self.ledger = ledger
        self.term = term
        self.backups = backups
        self.isHome = isHome
        self.retainsOutcomes = retainsOutcomes
        self.fencedUntil = fencedUntil
        self.shards = shards
        self.moves = moves
    }
}

/// Failover: makes this node the primary of a ledger (rules R1, R2 and R6).
///
/// A view names this node as the primary, in a term above all earlier terms. Then:
/// 1. This node's replica becomes the ledger, without copying or querying anything. The previous view listed the
///    replica, so it holds every committed entry. Any further entries commit once the current backup replicas have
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
    /// Installs a view. Takes the ledgers that are new to this node from `copies`, and emits `deposed` for the ledgers
    /// that it has lost.
    ///
    /// This method does not scan inherited tasks, because a node may install many views at once after a disk stall. The
    /// following turns scan them in batches (`continueRecoveryScan`).
    ///
    /// - Parameters:
    ///   - members: The nodes that may hold leases.
    ///   - removedHolderDeadline: Returns the time until which a removed member may still start the tasks that it held,
    ///     or nil if that time has passed.
    ///   - formerHolderDeadline: Returns the same time for any removed process of a node name. Called while
    ///     `isRecovering` is true.
    ///   - copies: Removes and returns this node's sealed replica of a ledger, or returns an empty copy for a new
    ///     ledger.
    /// - Returns: One record for each ledger that this node took over after its first term.
    public mutating func install(
        viewNumber: UInt64, roles: [LedgerRole], members: Set<NodeID>,
        removedHolderDeadline: (NodeID) -> Instant? = { _ in nil },
        formerHolderDeadline: @escaping @Sendable (NodeName) -> Instant? = { _ in nil },
        at now: Instant, timestamp: Timestamp,
        copies: (LedgerID) -> LedgerCopy, into effects: inout [OwnerEffect]
    ) -> [FailoverRecord] {
        var failovers: [FailoverRecord] = []
        // A ledger that stays on this node in a higher term has no separate replica, so its copy must be carried over.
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
            if let index = index(of: role.ledger) {
                ledgers[index].primary.install(viewNumber: viewNumber, backups: role.backups)
                ledgers[index].isHome = role.isHome
                ledgers[index].retainsOutcomes = role.retainsOutcomes
                installShards(from: role, in: index)
                shortenFencingDelay(index, to: role.fencedUntil, at: now)
                continue
            }
            let copy = kept[role.ledger] ?? copies(role.ledger)
            // A process must never be the primary of a term in which its copy already has entries. Such a view is
            // obsolete, and a later view may rely on this copy.
            guard role.term > copy.last.term, role.term >= copy.highestTerm else {
                effects.append(.deposed(copy))
                continue
            }
            var primary = LedgerPrimary<Action>(
                copy, term: role.term, viewNumber: viewNumber, tasksPerPart: settings.tasksPerStep)
            primary.install(viewNumber: viewNumber, backups: role.backups)
            let position = ledgers.firstIndex { $0.primary.id > role.ledger } ?? ledgers.endIndex
            let fenceEnd = role.fencedUntil.flatMap { $0 > now ? $0 : nil }
            ledgers.insert(
                OwnedLedger(
                    primary: primary, isHome: role.isHome, retainsOutcomes: role.retainsOutcomes, fencedUntil: fenceEnd),
                at: position)
            if fenceEnd != nil { ready.setFenced(true, role.ledger) }
            detachedChanges += 1
            installShards(from: role, in: position)
            let recovered = startRecoveryScan(position, formerHolderDeadline, at: now)
            if role.term.rawValue >= copy.last.term.rawValue &+ Limits.forcedFailoverTermGap {
                recordMissedRange(in: position, at: now, timestamp: timestamp)
            }
            if role.term > .first {
                failovers.append(FailoverRecord(ledger: role.ledger, term: role.term, recovered: recovered))
            }
        }
        let interrupted = revokeLeases(notHeldBy: members, removedHolderDeadline, at: now, timestamp: timestamp)
        for failoverIndex in failovers.indices {
            failovers[failoverIndex].interruptedAttempts = interrupted[failovers[failoverIndex].ledger] ?? 0
        }
        parents.startRescan(at: now)
        for index in ledgers.indices { advanceHandover(in: index, at: now, into: &effects) }
        var replication: [ReplicationEffect] = []
        for index in ledgers.indices { ledgers[index].primary.retryPromotions(into: &replication) }
        effects.append(contentsOf: replication.map(OwnerEffect.replicate))
        return failovers
    }

    /// Starts the recovery scan (steps 2 and 4 to 6), and returns the number of unfinished tasks.
    private mutating func startRecoveryScan(
        _ index: Int, _ formerHolderDeadline: @escaping @Sendable (NodeName) -> Instant?, at now: Instant
    ) -> Int {
        let newest = ledgers[index].primary.state.tasks.newest
        ledgers[index].inheritedUpTo = newest
        ledgers[index].recoveryScan = newest.map {
            RecoveryScan(upTo: $0, at: now, formerHolderDeadline: formerHolderDeadline)
        }
        ledgers[index].primary.whenCommitted(.inherited)
        // Count running tasks against their type limits immediately. Otherwise a task that is scanned early could
        // exceed a limit.
        for id in gates.isEmpty ? [] : ledgers[index].primary.state.leased {
            guard let record = ledgers[index].primary.state[id] else { continue }
            gates.updateRunning(record, in: ledgers[index].primary.id, ready: &ready)
        }
        return ledgers[index].primary.state.unfinishedCount
    }

    /// Revokes the leases of nodes that are not members (step 3). Runs for every view, so it also handles members that
    /// leave.
    ///
    /// - Returns: The number of revoked attempts that had started, by ledger.
    private mutating func revokeLeases(
        notHeldBy members: Set<NodeID>, _ removedHolderDeadline: (NodeID) -> Instant?, at now: Instant,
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
                revokeLease(record, lease, until: removedHolderDeadline(lease.holder), in: index, at: now, timestamp)
            }
        }
        return startedCounts
    }

    /// Gives up a ledger that has another primary or is sealed. Requests that wait for a commit become unconfirmed, and
    /// executors report to the new primary.
    public mutating func stepDown(_ ledger: LedgerID, into effects: inout [OwnerEffect]) {
        if let copy = removeLedger(ledger, into: &effects) { effects.append(.deposed(copy)) }
    }

    private mutating func removeLedger(_ ledger: LedgerID, into effects: inout [OwnerEffect]) -> LedgerCopy? {
        guard let index = index(of: ledger) else { return nil }
        var owned = ledgers.remove(at: index)
        detachedChanges += 1
        let entries = owned.primary.takeUnwritten()
        if !entries.isEmpty {
            recordsOfLostLedgers.append(.entries(ledger, .held, entries, committed: owned.primary.committed))
        }
        for action in owned.primary.takeUncommitted() + owned.withheldActions {
            switch action {
            case .accepted(let request): effects.append(.unconfirmed(request: request))
            case .start: slots.endReservation()
            case .ended(let id): uncommittedOutcomes.remove(id)
            case .resultSettled(let id): handleResultSettled(id)
            case .grant, .settle, .shardsFrozen, .inherited, .markDirty: break
            }
        }
        removeReadyTasks(of: owned)
        if let id = slots.isolatedTask, owned.primary.state.contains(id) { slots.endIsolation(of: id) }
        leases.removeLeases(of: ledger)
        gates.removeRunningTasks(of: ledger, ready: &ready)
        return owned.primary.copyAfterStepDown
    }

    /// Changes the owner's identity to a new generation of its node, which owns no ledger until a view assigns one.
    public mutating func rejoin(as identity: NodeID) {
        precondition(ledgers.isEmpty, "it has stepped down from all that it owned")
        me = identity
    }
}
