public import ApusPrimitives

/// Lets a member without a home ledger take over an existing ledger, so that restarts and replacements add no ledgers
/// and move no keys. A member gets a new ledger only if none is spare.
///
/// 1. A view lists the member without a home ledger. Until step 3, the member forwards its submissions.
/// 2. The primary of the ledger that `successions` selects moves the ledger to the member (`LedgerMover`).
/// 3. The view that makes the member the primary also names it as the ledger's *founder*, which makes it its home.
///
/// If the ledger or its primary disappears before step 3, the next view selects another ledger.
extension View {
    /// The ledgers that members are about to take over. A member gets the ledger that its name last had, or else the
    /// spare ledger with the most key shards.
    public var successions: [LedgerID: StoreHolder] {
        let homes = homeLedgers
        let waiting = members.filter { $0.isInService && homes[$0.replica] == nil }.map(\.replica)
        guard !waiting.isEmpty else { return [:] }
        let spare = ledgers.filter(isSpare)
        var successions: [LedgerID: StoreHolder] = [:]
        var newcomers: [StoreHolder] = []
        for member in waiting {
            if let own = spare.last(where: { $0.founder.name == member.name }) {
                successions[own.id] = member
            } else {
                newcomers.append(member)
            }
        }
        let unclaimed = spare.filter { successions[$0.id] == nil }.map { ledger in
            (shardCount: shards.count { $0 == ledger.id }, id: ledger.id)
        }
        for (ledger, member) in zip(unclaimed.indexSorted { $0 > $1 }, newcomers) { successions[ledger.id] = member }
        return successions
    }

    /// Returns whether the ledger's founder has left or is returning, so that the ledger may soon be a home again.
    public func awaitsFounder(of ledger: LedgerAssignment) -> Bool {
        !homeLedgers.keys.contains { $0.name == ledger.founder.name }
    }

    /// Returns whether the ledger has failed over from its founder to a primary that is able to hand it on.
    private func isSpare(_ ledger: LedgerAssignment) -> Bool {
        ledger.primary != ledger.founder && isAvailable(ledger) && member(ledger.primary.name)?.isImpaired == false
    }
}
