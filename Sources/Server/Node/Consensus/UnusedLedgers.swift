import ApusMembership
import ApusPrimitives
import ApusViews

/// Finds ledgers that were created for a node that was already leaving.
///
/// Paxos may decide a proposal long after it was planned. A ledger for a node that has left by then would stay
/// unavailable forever, because no primary can report that it is empty.
struct UnusedLedgers {
    /// For each ledger without a secondary, the view that created it and the process that it was created for.
    private var origins: [LedgerID: (view: UInt64, founder: NodeID)] = [:]  // Bound: one entry per ledger of the view.

    mutating func install(_ view: View, after previous: View?) {
        // Any other process of the founder may have used the ledger.
        origins = origins.filter { id, origin in
            view.ledger(id)?.secondaries.isEmpty == true
                && view.member(origin.founder.name)?.id ?? origin.founder == origin.founder
        }
        guard let previous, view.number == previous.number + 1 else { return }
        for ledger in view.ledgers where previous.ledger(ledger.id) == nil {
            origins[ledger.id] = view.member(ledger.primary.name).map { (view.number, $0.id) }
        }
    }

    /// Returns the ledgers that are certainly empty: their founder has left, and had stopped accepting tasks before it
    /// learned of them.
    func ledgersOfDepartedNodes(in view: View, members: [MemberRecord]) -> [DrainedLedger] {
        view.ledgers.filter { ledger in
            guard let origin = origins[ledger.id] else { return false }
            return members.contains {
                $0.id == origin.founder && $0.state == .left && $0.load.isDraining && $0.viewNumber < origin.view
            }
        }.map { DrainedLedger(ledger: $0.id, view: view.number, term: $0.term) }
    }
}
