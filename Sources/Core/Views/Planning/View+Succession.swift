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
    /// Who goes on with which ledger, once it has a copy. Ascending by ledger.
    public var successions: [(ledger: LedgerID, successor: StoreHolder)] {
        let successors = members.filter { !$0.isDraining && !hasOwnLedger($0.replica) }
        guard !successors.isEmpty else { return [] }
        return zip(ledgers.filter(isAvailableForSuccession), successors).map { ($0.id, $1.replica) }
    }

    func hasOwnLedger(_ replica: StoreHolder) -> Bool {
        ledgers.contains { $0.founder == replica && $0.primary == replica }
    }

    /// Whether somebody serves it in the place of its founder, and can pass it on.
    ///
    /// Not one that was taken over by force: its founder may come back with tasks of which nobody knows.
    func isAvailableForSuccession(_ ledger: LedgerAssignment) -> Bool {
        guard ledger.primary != ledger.founder, ledger.term.rawValue < Limits.forcedJump,
            let primary = member(ledger.primary.name)
        else { return false }
        // Of the others nobody knows which version they are.
        return primary.replica == ledger.primary && !primary.isDraining && voters.contains(primary.voter)
    }
}

/// Whether the voters let a newcomer go on with the ledger of another one.
public enum SuccessionSupport: Hashable, Sendable {
    /// All do.
    case supported
    /// Nobody does not, and some have not said it yet: newcomers wait.
    case unknown
    case unsupported
}

extension Limits {
    /// Ledgers whose founders have gone, beyond which newcomers go on with the oldest.
    public static let spareLedgers = 64
}
