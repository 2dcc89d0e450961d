import ApusPrimitives
import ApusTaskLedger
import ApusViews
import ApusWire

/// Deletes the replicas that the view does not list, such as a replaced secondary or an abandoned learner.
///
/// The view alone cannot tell such a replica from a learner, or show that the primary has lost entries. The node
/// therefore asks the primary first, and repeats the question until the replica is deleted or listed.
extension Replicas {
    /// Asks the primaries about all replicas that may be deleted now.
    func releaseUnlistedReplicas() {
        guard let view else { return }
        let unlisted = view.ledgers.filter { isUnneeded($0, in: view) }
        for ledger in unlisted {
            guard let primary = node.links.peers[ledger.primary.name] else { continue }
            let (id, requestCount) = (ledger.id, requestCounts[ledger.id])
            node.rpc.call(.replicaReport, [id], at: primary, within: Limits.positionQueryTimeout) { [self] result in
                // A request from the primary in the meantime makes its reply outdated.
                // Dropped: the error, because the question is repeated every second.
                guard case .success(let report) = result, requestCounts[id] == requestCount else { return }
                releaseReplica(id, accordingTo: report)
            }
        }
    }

    /// Returns whether this node has a replica of the ledger that neither the view nor a pending offer needs.
    ///
    /// A replica is kept while its ledger has too few replicas. It may soon be the ledger's last copy, and it could catch
    /// up quickly if the view lists it again.
    private func isUnneeded(_ ledger: LedgerAssignment, in view: View) -> Bool {
        replicas[ledger.id] != nil && !pendingOffers.contains(ledger.id) && orphans[ledger.id] == nil
            && !isListedOrSpare(ledger, in: view) && view.isAvailable(ledger)
    }

    func isListedOrSpare(_ ledger: LedgerAssignment, in view: View) -> Bool {
        ledger.hasReplica(on: node.name) || ledger.replicas.count < Int(view.settings.copies)
    }

    private func releaseReplica(_ id: LedgerID, accordingTo report: ReplicaReport) {
        guard let view, let ledger = view.ledger(id), isUnneeded(ledger, in: view),
            let followedTerm = replicas[id]?.followedTerm
        else { return }
        guard let primary = report.primaries?.first(where: { $0.ledger == id }),
            primary.term >= max(ledger.term, followedTerm),
            !startRecoveryIfEntriesAreMissing(of: id, at: primary.gaps, inTerm: primary.term), !primary.isCallerFollower
        else { return }
        dropReplica(id)
    }
}
