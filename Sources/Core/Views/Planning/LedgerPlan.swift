import ApusPrimitives

/// Plans the ledgers of the next view: their creation, replicas, failover and deletion (rule R2).
///
/// Safety rests on two rules. A failover lists only replicas that the previous view listed, and a learner is listed
/// only on a request that names the current view and term. Everything else affects only availability.
///
/// Every member gets its own ledger (see `Successions.swift` for the reuse of old ledgers). A ledger that has failed
/// over to another member accepts only submissions with keys, and is deleted when it has no tasks or key shards left.
/// Until then, the newest eight such ledgers keep their outcomes, and all of them keep signals, files and failed
/// workflows until those expire.
struct LedgerPlan {
    private let view: View
    private let situation: PlannedMembers
    private let observed: Observations
    /// Every ledger gets a higher term then: the missing may have given it one.
    private let forcing: ForcedJump?

    private(set) var ledgers: [LedgerAssignment] = []
    private(set) var nextLedger: LedgerID
    private(set) var losses: [LedgerLoss] = []
    /// The tasks of the ledgers that are deleted.
    private(set) var retired = TaskCounts()
    /// A view has to be made even if it is no different: a primary waits for a learner that failed.
    private(set) var requiresNewView = false
    /// Ledgers that each node is primary of in the next view.
    private var owned: [NodeName: Int] = [:]  // Bound: members of the view.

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

    // MARK: Takeover

    /// The replicas that may become primary, ascending by name; nil: the primary stays. Empty: nobody can, for now.
    func failoverCandidates(of ledger: LedgerAssignment) -> [StoreHolder]? {
        let isServed = hasSamePrimaryProcess(ledger)
        if isServed, forcing == nil, isUnreachable(ledger.primary, of: ledger) {
            // It says so itself: its copy cannot be read. Alone it keeps the ledger, since nobody has another one.
            let others = ledger.backups.filter { situation.isAlive($0) && !isUnreachable($0, of: ledger) }.sorted()
            return others.isEmpty ? nil : others
        }
        if isServed, forcing == nil {
            // Only a living primary that drains hands over, and only to one that stays.
            guard situation.isDraining(ledger.primary.name), situation.isAlive(ledger.primary) else { return nil }
        }
        let living = ledger.replicas.filter(situation.isAlive).sorted()
        if forcing != nil {
            // A primary that has gone on without a break knows best.
            return isServed && situation.isAlive(ledger.primary) ? [ledger.primary] : living
        }
        if isServed {
            let notDraining = living.filter { !situation.isDraining($0.name) && !isUnreachable($0, of: ledger) }
            return notDraining.isEmpty ? nil : notDraining
        }
        let notDraining = living.filter { !situation.isDraining($0.name) }
        return notDraining.isEmpty ? living : notDraining
    }

    /// Whether the process that is primary now will still be there: a restarted one never resumes its term.
    private func hasSamePrimaryProcess(_ ledger: LedgerAssignment) -> Bool {
        guard let before = situation.previousMember(ledger.primary.name),
            let after = situation.member(ledger.primary.name)
        else {
            return false
        }
        return before.id == after.id && before.replica == ledger.primary && after.replica == ledger.primary
    }

    private mutating func planFailover(_ ledger: LedgerAssignment, _ candidates: [StoreHolder]) {
        func rank(_ replica: StoreHolder) -> (Term, UInt64, Int) {
            let position = observed.positions.filter { $0.ledger == ledger.id && $0.replica == replica }
                .max { ($0.term, $0.sequence) < ($1.term, $1.sequence) }
            return (position?.term ?? Term(0), position?.sequence ?? 0, -(owned[replica.name] ?? 0))
        }
        // Of equals the first: they ascend by name.
        guard var primary = candidates.first else { return keepUnavailableOrMarkLost(ledger) }
        for candidate in candidates.dropFirst() where rank(candidate) > rank(primary) { primary = candidate }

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

    /// The member without a ledger of its own that goes on with this one now: it has a copy. It may serve it already.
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
        // It had all its copies without the newcomer. The primary of before has the longest.
        let others = ledger.replicas.filter {
            $0 != successor && !situation.isAbsent($0) && !isUnreachable($0, of: ledger)
        }
        next.backups = others.prefix(max(0, Int(view.settings.copies) - 1)).sorted()
        removeDrainingBackups(&next)
        ledgers.append(next)
    }

    /// How many newcomers are to wait for a ledger of somebody who has gone.
    private func successionCount(of draft: View) -> Int {
        guard observed.successions != .unsupported, forcing == nil else { return 0 }
        let abandoned = draft.ledgers.count {
            draft.isAvailableForSuccession($0) && situation.isAlive($0.primary) && !isDrained($0)
        }
        return max(0, abandoned - observed.spareLedgers)
    }

    private func isDrained(_ ledger: LedgerAssignment) -> Bool {
        observed.drainedLedgers.contains { isCurrent($0.ledger, $0.view, $0.term, ledger) }
    }

    private func nextTerm(_ term: Term) -> Term {
        guard let forcing else { return term.next }
        let (value, overflow) = term.rawValue.addingReportingOverflow(forcing.jump)
        return Term(overflow ? .max : value)
    }

    /// No living replica is listed. The ledger is unavailable, until one of its stores comes back or all are known
    /// lost: as their nodes say, or an operator.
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

    // MARK: Backups

    private mutating func withBackupsRevised(_ ledger: LedgerAssignment) -> LedgerAssignment {
        var next = ledger
        next.backups.removeAll { situation.isAbsent($0) || isUnreachable($0, of: ledger) }
        let failed = observed.failedPromotions.filter { isCurrent($0.ledger, $0.view, $0.term, ledger) }
        if !failed.isEmpty { requiresNewView = true }
        let requests = observed.promotions.filter {
            isCurrent($0.ledger, $0.view, $0.term, ledger) && !failed.contains($0)
        }
        for learner in requests.map(\.learner).sorted() where !next.replicas.contains(learner) {
            let isFree = !next.replicas.contains { $0.name == learner.name } && next.replicas.count < Limits.replicas
            if situation.isAlive(learner), !situation.isDraining(learner.name), isFree {
                next.backups.append(learner)
            } else if situation.isAlive(learner) || situation.isAbsent(learner) {
                // The primary waits for it all the same, until there is a later view.
                requiresNewView = true
            }
        }
        next.backups.sort()
        removeDrainingBackups(&next)
        return next
    }

    private func isCurrent(_ id: LedgerID, _ number: UInt64, _ term: Term, _ ledger: LedgerAssignment) -> Bool {
        id == ledger.id && number == view.number && term == ledger.term
    }

    private func isUnreachable(_ backup: StoreHolder, of ledger: LedgerAssignment) -> Bool {
        observed.unreachableBackups.contains {
            isCurrent($0.ledger, $0.view, $0.term, ledger) && $0.backup == backup
        }
    }

    /// Backups that drain go once there are enough copies without them.
    private func removeDrainingBackups(_ ledger: inout LedgerAssignment) {
        let staying = ledger.replicas.count { !situation.isDraining($0.name) }
        guard staying >= Int(view.settings.copies) else { return }
        ledger.backups.removeAll { situation.isDraining($0.name) }
    }

    // MARK: Creation and deletion

    private mutating func createMissingLedgers() {
        // A member whose ledger was taken over, and which returned with its store, needs another one: that one only
        // drains.
        let founders = Set(ledgers.filter { $0.primary == $0.founder }.map(\.founder))
        var draft = view
        draft.members = situation.members
        draft.ledgers = ledgers
        var successions = successionCount(of: draft)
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

    /// After a forced view a new ledger may take in tasks that a lost one had, and has started. Their new attempts must be the
    /// later ones, so it begins above all terms that there were: none of them was above the number of its view.
    private var foundingTerm: Term {
        let number = view.number &+ (forcing?.jump ?? 1)
        return number < Limits.forcedJump ? .first : Term(number)
    }

    private func isFounderInNextView(_ ledger: LedgerAssignment) -> Bool {
        situation.members.contains { $0.replica == ledger.founder }
    }

    /// It has had a view in which to offer what it has of the ledger.
    private func isFounderInCurrentView(_ ledger: LedgerAssignment) -> Bool {
        view.members.contains { $0.replica == ledger.founder }
    }

    /// A drained ledger goes when its founder's store has left, or has lost it to another: nobody would fill it again. One
    /// that key shards belong to stays until they have moved, and so does the last one.
    ///
    /// One that a forced view has taken over stays until its founder is back, too, or is known to have lost its store: it may
    /// have taken tasks of which the forcing side knew nothing, and offers them then.
    private mutating func deleteDrainedLedgers() {
        let drained = view.ledgers.filter { ledger in
            isDrained(ledger)
                && !view.shards.contains(ledger.id)
                && (ledger.primary != ledger.founder || !isFounderInNextView(ledger))
                && (ledger.term.rawValue < Limits.forcedJump || isFounderInCurrentView(ledger)
                    || situation.isLost(ledger.founder))
        }
        for ledger in drained where ledgers.count > 1 {
            // One that is taken over or lost in this view is not what its primary spoke of.
            guard let index = ledgers.firstIndex(where: { $0.id == ledger.id && $0.term == ledger.term }) else {
                continue
            }
            ledgers.remove(at: index)
            let report = observed.drainedLedgers.last { isCurrent($0.ledger, $0.view, $0.term, ledger) }
            if let report { retired.add(report.counts) }
        }
    }
}
