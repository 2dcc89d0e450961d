import ApusPrimitives
import ApusTaskLedger
import ApusViews

/// Tracks which of this node's replicas are *verified*: this process knows that they lack no entry that the node has
/// acknowledged.
///
/// Every replica starts unverified, because the disk may have lost data while the node was down. It becomes verified
/// for the life of the process in one of these ways:
/// - It catches up with the position that a primary had when it first contacted this process.
/// - The voters make it the primary, which they do only after comparing it with the other replicas.
/// - A view lists this process but not the replica, so that any later listing rests on this process's own replies.
struct ReplicaVerification {
    /// The unverified replicas. Nil until a view lists this process, when all but `caughtUp` are unverified.
    private var unverified: Set<LedgerID>?  // Bound: at most one entry per ledger of the view.
    private var caughtUp: Set<LedgerID> = []  // Bound: at most one entry per replica.
    /// For each unverified replica, its primary's term and the sequence number that the replica must reach.
    private var targets: [LedgerID: (term: Term, sequence: UInt64)] = [:]  // Bound: at most one entry per replica.

    func isVerified(_ ledger: LedgerID) -> Bool { unverified.map { !$0.contains(ledger) } ?? caughtUp.contains(ledger) }

    /// Applies a view that lists this process as `member`.
    mutating func install(_ view: View, as member: Member) {
        unverified = Set(view.ledgers.filter { $0.replicas.contains(member.replica) && !isVerified($0.id) }.map(\.id))
        caughtUp = []
        targets = targets.filter { !isVerified($0.key) }
    }

    mutating func recordReply(_ reply: ReplicaReply, to request: AppendRequest) {
        guard !isVerified(request.ledger) else { return }
        let known = targets[request.ledger].flatMap { $0.term >= request.term ? $0 : nil }
        let target = known ?? (term: request.term, sequence: request.previous.sequence)
        targets[request.ledger] = target
        if case .held(let last) = reply, last.sequence >= target.sequence { markVerified(request.ledger) }
    }

    mutating func markVerified(_ ledger: LedgerID) {
        targets[ledger] = nil
        if unverified == nil { caughtUp.insert(ledger) } else { unverified?.remove(ledger) }
    }
}
