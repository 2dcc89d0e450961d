import ApusPrimitives

extension TaskOwner {
    /// Adds the learner that a ledger needs, if there is none yet, or releases a slow backup that others stand in for.
    ///
    /// - Parameter heir: who is to go on with the ledger.
    mutating func chooseReplicas(
        in index: Int, candidates: [StoreHolder], suspects: [StoreHolder], heir: StoreHolder?, copies: Int,
        at now: Instant, isLinked: (NodeName) -> Bool, into effects: inout [ReplicationEffect]
    ) {
        let primary = ledgers[index].primary
        let backups = primary.backups
        let good = backups.filter { candidates.contains($0) || suspects.contains($0) }
        func isSlow(_ replica: StoreHolder) -> Bool { primary.slow.contains(replica.name, at: now) }
        if good.count + 1 > copies, let slow = good.first(where: { isSlow($0) && $0 != heir }) {
            ledgers[index].primary.release(slow, into: &effects)
        }
        guard primary.learner == nil else { return }
        if let heir, candidates.contains(heir), isLinked(heir.name), !backups.contains(heir) {
            return ledgers[index].primary.addLearner(heir)
        }
        let possible = candidates.filter { candidate in
            candidate.name != me.name && isLinked(candidate.name)
                && !backups.contains { $0.name == candidate.name }
        }
        let quick = possible.filter { !isSlow($0) }
        if good.count + 1 < copies {
            next(of: quick.isEmpty ? possible : quick, after: primary).map { ledgers[index].primary.addLearner($0) }
        } else if good.count(where: { !isSlow($0) }) + 1 < copies {
            next(of: quick, after: primary).map { ledgers[index].primary.addLearner($0) }
        }
    }

    private func next<Action>(of possible: [StoreHolder], after primary: LedgerPrimary<Action>) -> StoreHolder? {
        let failed = primary.failedLearners
        // Who was released a moment ago lacks little.
        let untried = possible.filter { !failed.contains($0.name) }
        return untried.first { primary.released.contains($0) } ?? untried.first
            ?? possible.min { failed.firstIndex(of: $0.name) ?? 0 < failed.firstIndex(of: $1.name) ?? 0 }
    }
}
