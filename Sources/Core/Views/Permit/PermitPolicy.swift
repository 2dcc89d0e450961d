import ApusPrimitives

/// Decides whether a voter grants a member the permit to start tasks. This is the voter's side of the fence, which
/// prevents a replaced primary from starting tasks (rule R3).
///
/// If the voter's newest view is m and the requester has installed view n:
///
/// | Condition | Verdict |
/// | --- | --- |
/// | n < m | `outdated`: the requester must install m first, whatever m contains |
/// | n = m, and the requester's generation is not a member | `withheld` |
/// | n = m, and the voter has *accepted* a view that deposes the requester or changes the voters | `withheld` |
/// | otherwise | `granted`, also if n > m, because the voter has then accepted nothing after n |
///
/// A view **deposes** a member of the previous view if it does not list that generation, or changes the primary or term
/// of a ledger that the member owns. "Accepted" refers to the Paxos accept, which is in the voter's record and survives
/// a restart, not to the promise. A failed ballot does not fence a member forever: its effect ends with the Paxos
/// instance, and a voter that has accepted an undecided view proposes that view itself.
///
/// **Why the fence holds.** Let A have installed view n and nothing later, and let v > n be the first view that deposes
/// A, decided at time D. Every successful permit request from A was then sent before D:
/// - If view n + 1 deposes A or changes the voters, a majority of n's voters accepted it before D, and withholds
///   permits from then on.
/// - Otherwise v >= n + 2, which cannot be decided until a majority of the voters, unchanged since n, has installed n +
///   1. Those voters respond with `outdated`.
///
/// A needs a majority, and any two majorities share a voter. A lagging voter (m < n) has accepted nothing after n. By
/// the same argument, a grant for a request that named a view before n is equally valid. The condition on changed
/// voters is necessary, because the old voters may never learn of the view in which new voters depose A.
public enum PermitPolicy {
    public static func verdict(on request: PermitRequest, given record: VoterRecord) -> PermitVerdict {
        guard let view = record.view, request.view <= view.number else { return .granted }
        guard request.view == view.number else { return .outdated(newest: view.number) }
        guard view.member(request.requester) != nil else { return .withheld }
        guard let accepted = record.accepted?.view else { return .granted }
        return accepted.voters != view.voters
            || accepted.revokesRightToStartTasks(of: request.requester, comparedTo: view)
            ? .withheld : .granted
    }
}

extension View {
    /// Returns whether this view stops `process` from starting tasks that it could start in `previousView`.
    func revokesRightToStartTasks(of process: NodeID, comparedTo previousView: View) -> Bool {
        guard let member = previousView.member(process), self.member(process) != nil else { return true }
        return previousView.ledgers.contains { ledger in
            guard ledger.primary == member.replica else { return false }
            // A ledger that this view deletes needs no check. The ledger was drained or lost, so no other node takes
            // over its tasks.
            guard let next = self.ledger(ledger.id) else { return false }
            return next.primary != ledger.primary || next.term != ledger.term
        }
    }
}
