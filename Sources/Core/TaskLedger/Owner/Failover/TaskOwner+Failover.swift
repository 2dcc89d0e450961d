public import ApusPrimitives

/// What a view says about one ledger, in this target's terms.
public struct LedgerRole: Hashable, Sendable {
    public var ledger: LedgerID
    public var term: Term
    public var backups: [StoreHolder]
    /// It was made for this node.
    public var isHome: Bool
    /// It was made for another one, and its outcomes stay for as long as their tasks said, within bounds.
    public var retainsOutcomes: Bool
    /// Nothing of it may be started before, since an earlier primary still may (rule R3); nil: that is over.
    public var fencedUntil: Instant?
    /// The key shards that belong to it, and those of them that another ledger is to have.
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

/// How a ledger gets a new primary (rules R1, R2, R6).
///
/// A view names this node as primary, in a term above any before. Then:
/// 1. The copy that this node holds as a replica becomes the ledger. It holds everything that was ever committed, since
///    the view before listed it, and every replica that the newest view lists holds every committed entry. It may hold
///    more; that is committed when today's backups hold it too. Nothing is copied, nobody is asked.
/// 2. Tasks without a lease are ready, with the priority and the time of submission that they always had; all of them only
///    when no earlier primary can start them any more (`Resting`).
/// 3. A lease whose holder is not a member of the view is void: an interruption, blamed on the task only if it had begun.
///    The task is ready when that holder cannot begin it any more, which it may have been about to. The primary before may
///    have voided it, and died while the task rested: it goes on resting.
/// 4. A lease whose holder is a member stays: the holder is asked whether it has it. "No" bars the token there, and the
///    task is ready again. Its outcome comes to this node, since executors report to the node that the view names.
/// 5. Outcomes are told to the registry again: nobody knows which of them it has.
/// 6. Of each of them it is seen whether somebody is still to be told by a task (`Callbacks`).
/// 7. The old primary, if it lives, is sealed: no backup takes anything from it. When it comes back it offers what only it
///    has: accepted tasks that nobody knows are adopted, outcomes applied to tasks still open.
///
/// A restart of the primary is the same path: a view raises the term first.
extension TaskOwner {
    /// Installs a view. Ledgers that are new to this node are taken from `copies`; those that it has lost come back as
    /// `deposed`. None of their tasks is gone through here: a node may install many views at once, after its disk hung, and the
    /// turn that follows goes through some for all of them (`pass`).
    ///
    /// - Parameters:
    ///   - members: who may hold leases.
    ///   - leaseRests: until when somebody may begin what it held who is not a member any more; nil: that is over.
    ///   - formerRests: the same for any process of a name that is not a member any more; asked as long as `isPassing`.
    ///   - copies: removes and returns this node's replica of a ledger, sealed; an empty one for a new ledger.
    /// - Returns: the takeovers of ledgers in which there was anything.
    public mutating func install(
        viewNumber: UInt64, roles: [LedgerRole], members: Set<NodeID>,
        removedHolderDeadline: (NodeID) -> Instant? = { _ in nil },
        formerHolderDeadline: @escaping @Sendable (NodeName) -> Instant? = { _ in nil },
        at now: Instant, timestamp: Timestamp,
        copies: (LedgerID) -> LedgerCopy, into effects: inout [OwnerEffect]
    ) -> [FailoverRecord] {
        var failovers: [FailoverRecord] = []
        // A ledger that stays here in a higher term: its copy is nowhere but here.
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
            // A process never serves a term that an earlier entry of its copy was written in. The view is obsolete, then,
            // and a later one may count on this copy.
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

    /// Steps 2 and 4 to 6: begins to go through the tasks. Returns how many have no outcome.
    private mutating func startRecoveryScan(
        _ index: Int, _ formerHolderDeadline: @escaping @Sendable (NodeName) -> Instant?, at now: Instant
    ) -> Int {
        let newest = ledgers[index].primary.state.tasks.newest
        ledgers[index].inheritedUpTo = newest
        ledgers[index].recoveryScan = newest.map {
            RecoveryScan(upTo: $0, at: now, formerHolderDeadline: formerHolderDeadline)
        }
        ledgers[index].primary.whenCommitted(.inherited)
        // Running tasks count against the limits of their types at once: else one that is reached early starts beside too many.
        for id in gates.isEmpty ? [] : ledgers[index].primary.state.leased {
            guard let record = ledgers[index].primary.state[id] else { continue }
            gates.updateRunning(record, in: ledgers[index].primary.id, ready: &ready)
        }
        return ledgers[index].primary.state.unfinishedCount
    }

    /// Step 3, and whenever a member leaves.
    ///
    /// - Returns: how many of them had begun, by ledger.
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

    /// The ledger has another primary, or is sealed: nothing more of it is decided here. What waits for a commit is
    /// unconfirmed; its executors report to the new primary.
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

    /// The process goes on as another generation of its node: it owns nothing until a view says so.
    public mutating func rejoin(as identity: NodeID) {
        precondition(ledgers.isEmpty, "it has stepped down from all that it owned")
        me = identity
    }
}
