public import ApusPrimitives

/// Reuses ledgers whose *founder*, the member for which a ledger was created, has left the cluster.
///
/// Dead letters and delayed tasks can keep such a ledger alive for months. If every start of a node left one behind,
/// there would be more ledgers than a view can list. If more than `Limits.spareLedgers` (64) exist, a new member
/// therefore gets the oldest of them instead of a new ledger. This bounds their number as long as nodes start one at a
/// time. No task changes its ledger:
///
/// 1. A view lists the new member without a ledger.
/// 2. The primary of the ledger that `successions` selects makes the member a learner, and has it listed as a
///    secondary.
/// 3. The next view makes the member the ledger's primary in a higher term, and names it as the founder.
///
/// If the ledger or its primary disappears before step 3, the next view gives the member another ledger. Voters that
/// run Apus 1.1 reject a change of founder, so new members get new ledgers while there are such voters.
extension View {
    /// The new members that will take over existing ledgers once they have a replica, sorted by ledger.
    public var successions: [(ledger: LedgerID, successor: StoreHolder)] {
        let successors = members.filter { !$0.isDraining && !hasOwnLedger($0.replica) }
        guard !successors.isEmpty else { return [] }
        return zip(ledgers.filter(isAvailableForSuccession), successors).map { ($0.id, $1.replica) }
    }

    func hasOwnLedger(_ replica: StoreHolder) -> Bool {
        ledgers.contains { $0.founder == replica && $0.primary == replica }
    }

    /// Returns whether the ledger has failed over from its founder to a primary that can pass it on to a new member.
    ///
    /// A ledger that failed over in a forced view is excluded, because its founder may return with unknown tasks.
    func isAvailableForSuccession(_ ledger: LedgerAssignment) -> Bool {
        guard ledger.primary != ledger.founder, ledger.term.rawValue < Limits.forcedJump,
            let primary = member(ledger.primary.name)
        else { return false }
        // The primary must be a voter, because only voters report whether their release supports succession.
        return primary.replica == ledger.primary && !primary.isDraining && voters.contains(primary.voter)
    }
}

/// Whether the voters allow a new member to take over an existing ledger as its founder.
public enum SuccessionSupport: Hashable, Sendable {
    /// All voters support succession.
    case supported
    /// Some voters have not reported yet, and the others support succession. New members wait.
    case unknown
    case unsupported
}

extension Limits {
    /// The number of ledgers with departed founders above which new members take over the oldest of them.
    public static let spareLedgers = 64
}
