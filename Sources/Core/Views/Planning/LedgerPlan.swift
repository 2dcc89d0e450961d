import ApusPrimitives

/// Plans the ledgers of the next view: their creation, replicas, failover and deletion. Every listed replica must hold
/// all committed entries (rule R2).
///
/// Safety depends on two rules. A failover lists only replicas that the previous view listed, and a learner is listed
/// only on a request that names the current view and term. Everything else affects only availability.
///
/// Every member gets its own ledger (see `View+Succession.swift` for the reuse of old ledgers). A ledger that has
/// failed over to another member accepts only submissions with keys, and is deleted when it has no tasks or key shards
/// left. Until then, the newest eight such ledgers keep their outcomes, and all of them keep signals, files and failed
/// workflows until those expire.
struct LedgerPlan {
    private let view: View
    private let situation: PlannedMembers
    private let observed: Observations
    /// The jump if the view is forced. Every ledger then gets a higher term, because the missing voters may have raised
    /// its term.
    private let forcing: ForcedJump?

    private(set) var ledgers: [LedgerAssignment] = []
    private(set) var nextLedger: LedgerID
    private(set) var losses: [LedgerLoss] = []
    /// The task counts of the ledgers that this plan deletes.
    private(set) var retired = TaskCounts()
    /// Whether a new view is needed even if nothing changes, because a primary is waiting for a learner that cannot be
    /// promoted.
    private(set) var requiresNewView = false
    /// The number of ledgers that each node is the primary of in the next view.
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
            if let successor = eligibleSuccessor(of: ledger) {
                planSuccession(ledger, to: successor)
            } else if let candidates = failoverCandidates(of: ledger) {
                planFailover(ledger, candidates)
            } else {
                ledgers.append(withBackupsRevised(ledger))
            }
        }
        createMissingLedgers()
        deleteDrainedLedgers()
    }

    // MARK: Failover

    /// Returns the replicas that may become the primary, sorted by name. Returns nil if the current primary stays, and
    /// an empty array if no replica is available.
    func failoverCandidates(of ledger: LedgerAssignment) -> [StoreHolder]? {
        let isServed = hasSamePrimaryProcess(ledger)
        if isServed, forcing == nil, isUnreachable(ledger.primary, of: ledger) {
            // The primary reported that its own replica is unreadable. Without another usable replica, it keeps the
            // ledger.
            let others = ledger.backups.filter { situation.isAlive($0) && !isUnreachable($0, of: ledger) }.sorted()
            return others.isEmpty ? nil : others
        }
        if isServed, forcing == nil {
            // A running primary hands over only if it is alive and draining, and only to a replica that is not
            // draining.
            guard situation.isDraining(ledger.primary.name), situation.isAlive(ledger.primary) else { return nil }
        }
        let living = ledger.replicas.filter(situation.isAlive).sorted()
        if forcing != nil {
            // A primary that has run without interruption has the most complete replica.
            return isServed && situation.isAlive(ledger.primary) ? [ledger.primary] : living
        }
        if isServed {
            let notDraining = living.filter { !situation.isDraining($0.name) && !isUnreachable($0, of: ledger) }
            return notDraining.isEmpty ? nil : notDraining
        }
        let notDraining = living.filter { !situation.isDraining($0.name) }
        return notDraining.isEmpty ? living : notDraining
    }

    /// Returns whether the ledger's current primary process is also in the next view. A restarted process never resumes
    /// its term.
    private func hasSamePrimaryProcess(_ ledger: LedgerAssignment) -> Bool {
        guard let before = situation.previousMember(ledger.primary.name),
            let after = situation.member(ledger.primary.name)
        else {
            return false
        }
        return before.id == after.id && before.replica == ledger.primary && after.replica == ledger.primary
    }

    private mutating func planFailover(_ ledger: LedgerAssignment, _ candidates: [StoreHolder]) {
        func failoverRank(of replica: StoreHolder) -> (Term, UInt64, Int) {
            let position = observed.positions.filter { $0.ledger == ledger.id && $0.replica == replica }
                .max { ($0.term, $0.sequence) < ($1.term, $1.sequence) }
            return (position?.term ?? Term(0), position?.sequence ?? 0, -(owned[replica.name] ?? 0))
        }
        // The candidates are sorted by name, so a tie goes to the first name.
        guard var primary = candidates.first else { return keepUnavailableOrMarkLost(ledger) }
        for candidate in candidates.dropFirst() where failoverRank(of: candidate) > failoverRank(of: primary) {
            primary = candidate
        }

        owned[primary.name, default: 0] += 1
        var next = ledger
        next.term = nextTerm(ledger.term)
        next.primary = primary
        let others = ledger.replicas.filter { $0 != primary && !situation.isAbsent($0) }
        next.backups = others.filter { !(hasSamePrimaryProcess(ledger) && isUnreachable($0, of: ledger)) }.sorted()
        removeDrainingBackups(&next)
        ledgers.append(next)
    }

    // MARK: Succession

    /// Returns the member that becomes this ledger's new founder, if any. The member must have a replica of the ledger
    /// and no ledger of its own, and may already be the primary.
    private func eligibleSuccessor(of ledger: LedgerAssignment) -> StoreHolder? {
        guard observed.successions == .supported, forcing == nil, view.isAvailableForSuccession(ledger),
            hasSamePrimaryProcess(ledger), !isDrained(ledger)
        else { return nil }
        return ([ledger.primary] + ledger.backups).first { backup in
            guard let member = situation.member(backup.name), member.replica == backup, !member.isDraining,
                situation.isAlive(backup), !isUnreachable(backup, of: ledger)
            else { return false }
            return !view.hasOwnLedger(backup) && !ledgers.contains { $0.founder == backup && $0.primary == backup }
        }
    }

    private mutating func planSuccession(_ ledger: LedgerAssignment, to successor: StoreHolder) {
        owned[successor.name, default: 0] += 1
        var next = ledger
        next.term = ledger.term.next
        next.primary = successor
        next.founder = successor
        // The ledger was fully replicated without the successor, so one replica is dropped. The old primary is kept,
        // because it has the longest log.
        let others = ledger.replicas.filter {
            $0 != successor && !situation.isAbsent($0) && !isUnreachable($0, of: ledger)
        }
        next.backups = others.prefix(max(0, Int(view.settings.copies) - 1)).sorted()
        removeDrainingBackups(&next)
        ledgers.append(next)
    }

    /// Returns how many new members should wait to take over the ledger of a departed founder, instead of getting a new
    /// ledger.
    private func waitingSuccessorCount(in draft: View) -> Int {
        guard observed.successions != .unsupported, forcing == nil else { return 0 }
        let abandoned = draft.ledgers.count {
            draft.isAvailableForSuccession($0) && situation.isAlive($0.primary) && !isDrained($0)
        }
        return max(0, abandoned - observed.spareLedgers)
    }

    private func isDrained(_ ledger: LedgerAssignment) -> Bool {
        observed.drainedLedgers.contains {
            isCurrentEvidence(ledgerID: $0.ledger, viewNumber: $0.view, term: $0.term, for: ledger)
        }
    }

    private func nextTerm(_ term: Term) -> Term {
        guard let forcing else { return term.next }
        let (value, overflow) = term.rawValue.addingReportingOverflow(forcing.jump)
        return Term(overflow ? .max : value)
    }

    /// Handles a ledger without a living replica. The ledger stays unavailable until a replica returns, and is removed
    /// once all of its stores are known to be lost or an operator forces recovery.
    private mutating func keepUnavailableOrMarkLost(_ ledger: LedgerAssignment) {
        if forcing?.isFinal == true || ledger.replicas.allSatisfy(situation.isLost) {
            let number = view.number &+ (forcing?.jump ?? 1)
            losses.append(LedgerLoss(ledger: ledger.id, primary: ledger.primary.name, view: number))
        } else {
            var next = ledger
            if forcing != nil { next.term = nextTerm(ledger.term) }
            ledgers.append(next)
        }
    }

    // MARK: Backup replicas

    private mutating func withBackupsRevised(_ ledger: LedgerAssignment) -> LedgerAssignment {
        var next = ledger
        next.backups.removeAll { situation.isAbsent($0) || isUnreachable($0, of: ledger) }
        let failed = observed.failedPromotions.filter {
            isCurrentEvidence(ledgerID: $0.ledger, viewNumber: $0.view, term: $0.term, for: ledger)
        }
        if !failed.isEmpty { requiresNewView = true }
        let requests = observed.promotions.filter {
            isCurrentEvidence(ledgerID: $0.ledger, viewNumber: $0.view, term: $0.term, for: ledger)
                && !failed.contains($0)
        }
        for learner in requests.map(\.learner).sorted() where !next.replicas.contains(learner) {
            let isFree = !next.replicas.contains { $0.name == learner.name } && next.replicas.count < Limits.replicas
            if situation.isAlive(learner), !situation.isDraining(learner.name), isFree {
                next.backups.append(learner)
            } else if situation.isAlive(learner) || situation.isAbsent(learner) {
                // The learner cannot be promoted, but the primary waits for it until there is a later view.
                requiresNewView = true
            }
        }
        next.backups.sort()
        removeDrainingBackups(&next)
        return next
    }

    private func isCurrentEvidence(
        ledgerID id: LedgerID, viewNumber number: UInt64, term: Term, for ledger: LedgerAssignment
    ) -> Bool {
        id == ledger.id && number == view.number && term == ledger.term
    }

    private func isUnreachable(_ backup: StoreHolder, of ledger: LedgerAssignment) -> Bool {
        observed.unreachableBackups.contains {
            isCurrentEvidence(ledgerID: $0.ledger, viewNumber: $0.view, term: $0.term, for: ledger)
                && $0.backup == backup
        }
    }

    /// Removes draining backup replicas once the ledger has enough replicas without them.
    private func removeDrainingBackups(_ ledger: inout LedgerAssignment) {
        let staying = ledger.replicas.count { !situation.isDraining($0.name) }
        guard staying >= Int(view.settings.copies) else { return }
        ledger.backups.removeAll { situation.isDraining($0.name) }
    }

    // MARK: Creation and deletion

    private mutating func createMissingLedgers() {
        // A member that returns with its store after a failover needs a new ledger, because its old ledger only drains.
        let founders = Set(ledgers.filter { $0.primary == $0.founder }.map(\.founder))
        var draft = view
        draft.members = situation.members
        draft.ledgers = ledgers
        var successions = waitingSuccessorCount(in: draft)
        for member in situation.members where situation.isAlive(member.replica) && !founders.contains(member.replica) {
            guard !situation.isDraining(member.id.name), ledgers.count < Limits.ledgers, nextLedger.rawValue < .max
            else {
                continue
            }
            if successions > 0 {
                successions -= 1
                continue
            }
            ledgers.append(
                LedgerAssignment(
                    id: nextLedger, term: foundingTerm, primary: member.replica, backups: [], founder: member.replica))
            nextLedger = LedgerID(nextLedger.rawValue + 1)
        }
    }

    /// The first term of a new ledger. After a forced view, a new ledger may adopt tasks that a lost ledger already
    /// started, and their new attempts need greater fencing tokens. The term is then the view number, which no earlier
    /// term exceeds.
    private var foundingTerm: Term {
        let number = view.number &+ (forcing?.jump ?? 1)
        return number < Limits.forcedJump ? .first : Term(number)
    }

    private func isFounderInNextView(_ ledger: LedgerAssignment) -> Bool {
        situation.members.contains { $0.replica == ledger.founder }
    }

    /// Returns whether the current view lists the founder, which has therefore had a chance to offer its entries of the
    /// ledger.
    private func isFounderInCurrentView(_ ledger: LedgerAssignment) -> Bool {
        view.members.contains { $0.replica == ledger.founder }
    }

    /// Deletes drained ledgers that will not get new tasks, because the founder's store has left or the ledger has
    /// failed over. A ledger that still has key shards is kept, and so is the last ledger.
    ///
    /// A ledger that failed over in a forced view is also kept until its founder returns or is known to have lost its
    /// store. The founder may have accepted tasks that the forcing side does not know, and offers them when it returns.
    private mutating func deleteDrainedLedgers() {
        let drained = view.ledgers.filter { ledger in
            isDrained(ledger)
                && !view.shards.contains(ledger.id)
                && (ledger.primary != ledger.founder || !isFounderInNextView(ledger))
                && (ledger.term.rawValue < Limits.forcedJump || isFounderInCurrentView(ledger)
                    || situation.isLost(ledger.founder))
        }
        for ledger in drained where ledgers.count > 1 {
            // The primary's report is outdated if the ledger fails over or is lost in this view.
            guard let index = ledgers.firstIndex(where: { $0.id == ledger.id && $0.term == ledger.term }) else {
                continue
            }
            ledgers.remove(at: index)
            let report = observed.drainedLedgers.last {
                isCurrentEvidence(ledgerID: $0.ledger, viewNumber: $0.view, term: $0.term, for: ledger)
            }
            if let report { retired.add(report.counts) }
        }
    }
}
