import ApusPrimitives

/// Plans the ledgers of the next view: their creation, replicas, failover and deletion. Every listed replica must hold
/// all committed entries (rule R2).
///
/// Safety depends on three rules, and everything else affects only availability:
/// - A failover lists only replicas that the previous view listed.
/// - A learner is listed only on a request that names the current view and term.
/// - A new primary must be complete (`ReplicaComparison`), and an absent replica stays listed until the primary is
///   known to be complete. Only an operator's recovery skips this rule.
///
/// Every member has a home ledger, which it takes over (`View+Succession.swift`) or gets new. A ledger that is no
/// member's home accepts only submissions with keys, and is deleted when it has no tasks or key shards left.
struct LedgerPlan {
    private let view: View
    private let situation: PlannedMembers
    private let observed: Observations
    /// The amounts by which terms and ledger IDs are raised in a forced view (one decided without a majority). Nil for
    /// a normal view. A forced view raises every ledger's term, because the missing voters may have raised it too.
    private let forcing: ForcedJump?

    private(set) var ledgers: [LedgerAssignment] = []
    private(set) var nextLedger: LedgerID
    private(set) var losses: [LedgerLoss] = []
    /// The combined task counts of the ledgers that this plan deletes.
    private(set) var retired = TaskCounts()
    /// Whether a new view is needed even if nothing changes. True if a primary's commits are waiting for a new replica
    /// (learner) that cannot be promoted, because only a new view ends that wait.
    private(set) var requiresNewView = false
    /// Whether no view can be planned until more replicas have reported their log positions.
    private(set) var awaitsPositions = false
    /// The number of ledgers for which each node is the primary in the next view.
    private var owned: [NodeName: Int] = [:]  // Bound: one entry per member of the view.

    init(_ view: View, _ situation: PlannedMembers, _ observed: Observations, _ forcing: ForcedJump? = nil) {
        self.view = view
        self.situation = situation
        self.observed = observed
        self.forcing = forcing
        nextLedger = view.nextLedger
        if let forcing {
            let (next, overflow) = nextLedger.rawValue.addingReportingOverflow(forcing.ledgerJump)
            nextLedger = LedgerID(overflow ? .max : next)
        }
    }

    mutating func planLedgers() {
        for ledger in view.ledgers where failoverCandidates(of: ledger) == nil {
            owned[ledger.primary.name, default: 0] += 1
        }
        for ledger in view.ledgers {
            if let candidates = failoverCandidates(of: ledger) {
                planFailover(of: ledger, candidates: candidates)
            } else if let next = requestedMoves(of: ledger).compactMap({ assignment(of: ledger, after: $0) }).first {
                ledgers.append(next)
            } else {
                ledgers.append(assignmentWithRevisedSecondaries(ledger))
            }
        }
        deleteDrainedLedgers()
        createMissingLedgers()
    }

    /// Returns whether the plan for the ledger depends on which of its replicas are complete.
    func needsComparison(_ ledger: LedgerAssignment) -> Bool {
        ledger.replicas.count > 1
            && (!hasSamePrimaryProcess(ledger) || forcing != nil || situation.isOutOfService(ledger.primary.name)
                || isReportedUnreachable(ledger.primary, in: ledger)
                || ledger.secondaries.contains(where: situation.isAbsentFromNextView)
                || !requestedMoves(of: ledger).isEmpty)
    }

    private func comparison(of ledger: LedgerAssignment) -> ReplicaComparison {
        ReplicaComparison(ledger, situation, observed.positions)
    }

    // MARK: Failover

    /// Returns the replicas that may become the primary, sorted by name. Returns nil if the current primary stays, and
    /// an empty array if no complete replica is available.
    private func failoverCandidates(of ledger: LedgerAssignment) -> [StoreHolder]? {
        let isServed = hasSamePrimaryProcess(ledger)
        if isServed, forcing == nil, isReportedUnreachable(ledger.primary, in: ledger) {
            // The primary reported that its own replica is unreadable. The ledger fails over, unless no other replica
            // is usable.
            let others = comparison(of: ledger).completeReplicas.filter { !isReportedUnreachable($0, in: ledger) }
            return others.isEmpty ? nil : others
        }
        if isServed, forcing == nil {
            // The primary's process is still a member. Replace it only if it is alive and out of service, and only with
            // a replica that is in service.
            guard situation.isOutOfService(ledger.primary.name), situation.isAlive(ledger.primary) else { return nil }
        }
        let living =
            forcing?.isFinal == true
            ? ledger.replicas.filter(situation.isAlive).indexSorted() : comparison(of: ledger).completeReplicas
        if forcing != nil {
            // In a forced view, keep the primary if its process is still alive and has not restarted, because its log
            // is the most complete.
            return isServed && situation.isAlive(ledger.primary) ? [ledger.primary] : living
        }
        if isServed {
            let inService = living.filter {
                !situation.isOutOfService($0.name) && !isReportedUnreachable($0, in: ledger)
            }
            return inService.isEmpty ? nil : inService
        }
        let inService = living.filter { !situation.isOutOfService($0.name) }
        return inService.isEmpty ? living : inService
    }

    /// Returns whether the process that is now the ledger's primary is also a member of the next view. False if the
    /// node has restarted, because a new process always needs a new term.
    private func hasSamePrimaryProcess(_ ledger: LedgerAssignment) -> Bool {
        guard let before = situation.previousMember(named: ledger.primary.name),
            let after = situation.member(named: ledger.primary.name)
        else {
            return false
        }
        return before.id == after.id && before.replica == ledger.primary && after.replica == ledger.primary
    }

    private mutating func planFailover(of ledger: LedgerAssignment, candidates: [StoreHolder]) {
        let comparison = comparison(of: ledger)
        func failoverRank(of replica: StoreHolder) -> (Term, UInt64, Int) {
            let end = comparison.logEnd(of: replica)
            return (end.term, end.sequence, -(owned[replica.name] ?? 0))
        }
        // The candidates are sorted by name, so a tie goes to the first name.
        guard var primary = candidates.first else { return keepUnavailableOrMarkLost(ledger) }
        for candidate in candidates.dropFirst() where failoverRank(of: candidate) > failoverRank(of: primary) {
            primary = candidate
        }

        owned[primary.name, default: 0] += 1
        var next = ledger
        next.term = nextTerm(after: ledger.term)
        next.primary = primary
        let others = ledger.replicas.filter { $0 != primary && !situation.isAbsentFromNextView($0) }
        next.secondaries = others.filter { !(hasSamePrimaryProcess(ledger) && isReportedUnreachable($0, in: ledger)) }
            .indexSorted()
        removeOutOfServiceSecondaries(from: &next)
        ledgers.append(next)
    }

    // MARK: Rebalancing

    /// Returns the moves for which the ledger's primary has stepped down. If its successor does not take over, the
    /// primary also asks for a new term for itself.
    private func requestedMoves(of ledger: LedgerAssignment) -> [LedgerMove] {
        observed.handovers.filter { $0.move.ledger == ledger.id && $0.term == ledger.term }.map(\.move)
            .indexSorted { $0.owner < $1.owner }
    }

    /// Returns nil if the new owner cannot take over.
    private func assignment(of ledger: LedgerAssignment, after move: LedgerMove) -> LedgerAssignment? {
        let complete = comparison(of: ledger).completeReplicas
        guard let owner = complete.first(where: { $0.name == move.owner }),
            owner == ledger.primary || !situation.isOutOfService(owner.name)
        else { return nil }
        var next = ledger
        next.term = ledger.term.next
        next.primary = owner
        if view.successions[ledger.id] == owner { next.founder = owner }
        next.secondaries = ledger.replicas.filter { $0 != owner && !situation.isAbsentFromNextView($0) }.indexSorted()
        if complete.count(where: { $0.name != move.removed }) >= Int(view.settings.copies) {
            next.secondaries.removeAll { $0.name == move.removed }
        }
        return next
    }

    private func isDrained(_ ledger: LedgerAssignment) -> Bool {
        observed.drainedLedgers.contains {
            isReportCurrent(ledgerID: $0.ledger, viewNumber: $0.view, term: $0.term, for: ledger)
        }
    }

    private func nextTerm(after term: Term) -> Term {
        guard let forcing else { return term.next }
        let (value, overflow) = term.rawValue.addingReportingOverflow(forcing.jump)
        return Term(overflow ? .max : value)
    }

    /// Handles a ledger without a complete replica. The ledger stays in the view, unavailable, until the replicas
    /// return. The ledger is removed if the data of all its replicas is gone, or if an operator forces a recovery.
    private mutating func keepUnavailableOrMarkLost(_ ledger: LedgerAssignment) {
        let isGone = ledger.replicas.allSatisfy { situation.isPermanentlyLost($0) && !situation.wasSetAside($0) }
        if forcing?.isFinal == true || isGone {
            let number = view.number &+ (forcing?.jump ?? 1)
            return losses.append(LedgerLoss(ledger: ledger.id, primary: ledger.primary.name, view: number))
        }
        var next = ledger
        if forcing != nil { next.term = nextTerm(after: ledger.term) }
        if !hasSamePrimaryProcess(ledger), !situation.isAbsentFromNextView(ledger.primary) {
            // The primary has restarted, and would serve the ledger as soon as a view admits it. Naming the awaited
            // replica as the primary keeps the ledger unavailable, and needs no new field in the view.
            let awaited = ledger.secondaries.first {
                situation.isAbsentFromNextView($0) && !situation.isPermanentlyLost($0)
            }
            guard let awaited else { return awaitsPositions = true }
            next.term = nextTerm(after: ledger.term)
            next.primary = awaited
            next.secondaries = ledger.replicas.filter { $0 != awaited }.indexSorted()
        }
        ledgers.append(next)
    }

    // MARK: Secondaries

    private mutating func assignmentWithRevisedSecondaries(_ ledger: LedgerAssignment) -> LedgerAssignment {
        var next = ledger
        // The primary may have crashed together with an absent replica, and may return with less data than that replica.
        next.secondaries.removeAll { secondary in
            isReportedUnreachable(secondary, in: ledger)
                || situation.isAbsentFromNextView(secondary)
                    && comparison(of: ledger).completeReplicas.contains(ledger.primary)
        }
        let failed = observed.failedPromotions.filter {
            isReportCurrent(ledgerID: $0.ledger, viewNumber: $0.view, term: $0.term, for: ledger)
        }
        if !failed.isEmpty { requiresNewView = true }
        let requests = observed.promotions.filter {
            isReportCurrent(ledgerID: $0.ledger, viewNumber: $0.view, term: $0.term, for: ledger)
                && !failed.contains($0)
        }
        for learner in requests.map(\.learner).indexSorted() where !next.replicas.contains(learner) {
            let isFree = !next.replicas.contains { $0.name == learner.name } && next.replicas.count < Limits.replicas
            if situation.isAlive(learner), !situation.isOutOfService(learner.name), isFree {
                next.secondaries.append(learner)
            } else if situation.isAlive(learner) || situation.isAbsentFromNextView(learner) {
                // The learner cannot be promoted, but the primary's commits wait for it until the next view, so a new
                // view is needed.
                requiresNewView = true
            }
        }
        next.secondaries.sort()
        removeOutOfServiceSecondaries(from: &next)
        return next
    }

    private func isReportCurrent(
        ledgerID id: LedgerID, viewNumber number: UInt64, term: Term, for ledger: LedgerAssignment
    ) -> Bool {
        id == ledger.id && number == view.number && term == ledger.term
    }

    private func isReportedUnreachable(_ secondary: StoreHolder, in ledger: LedgerAssignment) -> Bool {
        observed.unreachableSecondaries.contains {
            isReportCurrent(ledgerID: $0.ledger, viewNumber: $0.view, term: $0.term, for: ledger)
                && $0.secondary == secondary
        }
    }

    /// Removes draining and impaired secondaries once the ledger has enough replicas without them.
    private func removeOutOfServiceSecondaries(from ledger: inout LedgerAssignment) {
        let staying = ledger.replicas.count { !situation.isOutOfService($0.name) }
        guard staying >= Int(view.settings.copies) else { return }
        ledger.secondaries.removeAll { situation.isOutOfService($0.name) }
    }

    // MARK: Creation and deletion

    private mutating func createMissingLedgers() {
        var draft = view
        draft.members = situation.members
        draft.ledgers = ledgers
        let provided = Set(draft.homeLedgers.keys).union(draft.successions.values)
        for member in situation.members where situation.isAlive(member.replica) && !provided.contains(member.replica) {
            guard member.isInService, ledgers.count < Limits.ledgers, nextLedger.rawValue < .max else { continue }
            ledgers.append(
                LedgerAssignment(
                    id: nextLedger, term: foundingTerm, primary: member.replica, secondaries: [],
                    founder: member.replica))
            nextLedger = LedgerID(nextLedger.rawValue + 1)
        }
    }

    /// The first term of a new ledger. This is normally `.first`. Once any view has been forced (decided without a
    /// majority), it is the view number instead.
    ///
    /// After a forced view, a new ledger may take over tasks that a lost ledger already started, and their new attempts
    /// need greater fencing tokens. No earlier term exceeds the view number.
    private var foundingTerm: Term {
        let number = view.number &+ (forcing?.jump ?? 1)
        return number < Limits.forcedJump ? .first : Term(number)
    }

    private func isFounderInNextView(_ ledger: LedgerAssignment) -> Bool {
        situation.members.contains { $0.replica == ledger.founder }
    }

    /// Returns whether the current view lists the ledger's founder (the member for which it was created). If so, the
    /// founder has had a chance to offer entries that only it holds.
    private func isFounderInCurrentView(_ ledger: LedgerAssignment) -> Bool {
        view.members.contains { $0.replica == ledger.founder }
    }

    /// Deletes empty ledgers that will not get new tasks, because the ledger is no node's home or its founder (the member
    /// for which it was created) has left. A ledger that still has key shards is kept, and so is the cluster's last
    /// ledger.
    ///
    /// A ledger that failed over in a forced view is also kept until its founder returns or is known to have lost its
    /// store. The founder may have accepted tasks that the other nodes never saw, and offers them when it returns.
    private mutating func deleteDrainedLedgers() {
        let drained = view.ledgers.filter { ledger in
            isDrained(ledger)
                && !view.shards.contains(ledger.id)
                && (view.homeLedgers[ledger.founder] != ledger.id || !isFounderInNextView(ledger))
                && (ledger.term.rawValue < Limits.forcedJump || isFounderInCurrentView(ledger)
                    || situation.isPermanentlyLost(ledger.founder))
        }
        for ledger in drained where ledgers.count > 1 {
            // Keep the ledger if this view fails it over or loses it, because the old primary's report that the ledger
            // is empty is then outdated.
            guard let index = ledgers.firstIndex(where: { $0.id == ledger.id && $0.term == ledger.term }) else {
                continue
            }
            ledgers.remove(at: index)
            let report = observed.drainedLedgers.last {
                isReportCurrent(ledgerID: $0.ledger, viewNumber: $0.view, term: $0.term, for: ledger)
            }
            if let report { retired.add(report.counts) }
        }
    }
}
