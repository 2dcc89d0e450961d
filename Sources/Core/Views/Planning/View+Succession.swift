public import ApusPrimitives

/// Reuses ledgers whose *founder*, the member for which a ledger was created, has left the cluster.
///
/// Dead letters and delayed tasks can keep such a ledger alive for months. If every node start left one such ledger
/// behind, there would be more ledgers than a view can list. When more than `Limits.spareLedgers` (64) exist, a new
/// member therefore takes over the oldest of them instead of getting a new ledger. This bounds their number as long as
/// nodes start one at a time. No task moves to another ledger. The steps are:
///
/// 1. A view lists the new member without a ledger.
/// 2. The primary of the ledger that `successions` selects makes the member a learner, and has it listed as a secondary
///    replica.
/// 3. The next view makes the member the ledger's primary in a higher term, and names it as the founder.
///
/// If the ledger or its primary disappears before step 3, the next view gives the member another ledger. Voters that
/// run Apus 1.1 reject a change of founder, so new members get new ledgers while there are such voters.
extension View {
    /// The existing ledgers that new members will take over, each paired with its new member and sorted by ledger. A
    /// member takes over its ledger once it holds a replica.
    public var successions: [(ledger: LedgerID, successor: StoreHolder)] {
        let successors = members.filter { $0.isInService && !hasLedgerFoundedAndServed(by: $0.replica) }
        guard !successors.isEmpty else { return [] }
        return zip(ledgers.filter(canBeHandedToNewMember), successors).map { ($0.id, $1.replica) }
    }

    func hasLedgerFoundedAndServed(by replica: StoreHolder) -> Bool {
        ledgers.contains { $0.founder == replica && $0.primary == replica }
    }

    /// Returns whether a new member can take over the ledger. This requires that the ledger has failed over from its
    /// original owner, and that its current primary is a voter that is not draining.
    ///
    /// A ledger that failed over in a forced view is excluded, because its original owner may return with tasks that no
    /// other node has.
    func canBeHandedToNewMember(_ ledger: LedgerAssignment) -> Bool {
        guard ledger.primary != ledger.founder, ledger.term.rawValue < Limits.forcedJump,
            let primary = member(ledger.primary.name)
        else { return false }
        // The primary must be a voter, because only voters report whether their release can hand a ledger to a new
        // member.
        return primary.replica == ledger.primary && primary.isInService && voters.contains(primary.voter)
    }
}

/// Whether all voters run a release that lets a new member take over an existing ledger instead of getting a new one.
public enum SuccessionSupport: Hashable, Sendable {
    /// All voters allow a new member to take over an existing ledger.
    case supported
    /// Some voters have not yet reported whether they let a new member take over an existing ledger, and all other
    /// voters allow it. New members that would take over a ledger wait until all voters have reported.
    case unknown
    case unsupported
}

extension Limits {
    /// The number of ledgers that may remain after their original owners have left the cluster. If there are more, new
    /// members take over the oldest of them instead of getting new ledgers.
    public static let spareLedgers = 64
}
