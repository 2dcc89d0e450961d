public import ApusPrimitives

/// Ledgers whose founders have gone, and members that go on with them.
///
/// Such a ledger stays as long as it has dead letters, or tasks that are due much later. If each start of a node left one, and got a new
/// one, there would be more than a view can list. So there are `Limits.spareLedgers` of them at most, as long as nodes start one by
/// one. Where there are more, a newcomer goes on with the oldest one, and nothing in it moves:
///
/// 1. A view lists the newcomer without a ledger.
/// 2. The primary of the ledger that follows from the view (`successions`) makes it a learner, and has it listed.
/// 3. The next view gives it the ledger, in a higher term, and names it as the founder.
///
/// If the ledger is gone before that, or its primary, the next view gives the newcomer another one. Voters of Apus 1.1 refuse
/// that a founder changes: as long as there are any, newcomers get new ledgers.
extension View {
    /// Who goes on with which ledger, once it has a copy. Ascending by ledger.
    public var successions: [(ledger: LedgerID, heir: StoreHolder)] {
        let heirs = members.filter { !$0.isDraining && !hasOwnLedger($0.replica) }
        guard !heirs.isEmpty else { return [] }
        return zip(ledgers.filter(isLeft), heirs).map { ($0.id, $1.replica) }
    }

    func hasOwnLedger(_ replica: StoreHolder) -> Bool {
        ledgers.contains { $0.founder == replica && $0.primary == replica }
    }

    /// Whether somebody serves it in the place of its founder, and can pass it on.
    ///
    /// Not one that was taken over by force: its founder may come back with tasks of which nobody knows.
    func isLeft(_ ledger: LedgerAssignment) -> Bool {
        guard ledger.primary != ledger.founder, ledger.term.rawValue < Limits.forcedJump,
            let primary = member(ledger.primary.name)
        else { return false }
        // Of the others nobody knows which version they are.
        return primary.replica == ledger.primary && !primary.isDraining && voters.contains(primary.voter)
    }
}

/// Whether the voters let a newcomer go on with the ledger of another one.
public enum SuccessionKnowledge: Hashable, Sendable {
    /// All do.
    case known
    /// Nobody does not, and some have not said it yet: newcomers wait.
    case unsure
    case refused
}

extension Limits {
    /// Ledgers whose founders have gone, beyond which newcomers go on with the oldest.
    public static let spareLedgers = 64
}
