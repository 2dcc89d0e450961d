import ApusPeers
import ApusPrimitives
import ApusTaskLedger
import ApusViews

/// Copies that nobody counts on any more, though what they hold may be nowhere else: all of it is offered to the ledgers that
/// there are, and nothing is dropped before they have it.
///
/// - Every listed copy of a ledger is lost, so that the view has given it up. What this node holds was released before, and is
///   all that is left.
/// - A view was forced by nodes that may not have known what was decided last. The ledger went on with the copy that they had, or
///   they knew nothing of it.
///
/// Two nodes may do so with the same tasks: a ledger that has them, or has had them, passes them over.
extension Replicas {
    func recoverStrandedReplicas(_ view: View) {
        for id in replicas.keys.sorted() where orphans[id] == nil && isStranded(id, view) {
            guard let tasks = replicas[id]?.copy.state.tasks, !tasks.isEmpty else { continue }
            node.logger.warning(
                "recovering tasks from a local replica that the cluster no longer tracks",
                metadata: ["ledger": "\(id)", "tasks": "\(tasks.count)"])
            orphans[id] = OrphanedCopy()
            // A step for each: there may be many.
            node.scheduler.execute { [self] in offerNextOrphanPart(id) }
        }
    }

    /// Whether a copy that is being offered to other ledgers has the task.
    func isRecovering(_ task: TaskID) -> Bool { orphans.keys.contains { replicas[$0]?.copy.state[task] != nil } }

    private func isStranded(_ id: LedgerID, _ view: View) -> Bool {
        guard let copy = replicas[id]?.copy else { return false }
        guard let ledger = view.ledger(id) else {
            return view.losses.contains { $0.ledger == id } || Self.isForced(copy.highestTerm, after: copy.last.term)
        }
        return !ledger.isHeld(by: node.name) && Self.isForced(ledger.term, after: lastTerm(of: copy))
    }

    /// The last term in which the ledger had all that the copy here holds, as far as this process knows.
    private func lastTerm(of copy: LedgerCopy) -> Term {
        return max(copy.last.term, reconciled[copy.id] ?? Term(0))
    }

    /// Whether a forced view lies between two terms of a ledger. Two views that were forced at the same time differ by less than a
    /// jump, and by more than there are takeovers.
    private static func isForced(_ term: Term, after other: Term) -> Bool {
        term.rawValue >= other.rawValue &+ Limits.forcedFailoverTermGap
    }

    /// A forced view lists nothing that was made after the one that it follows. The copies are marked as stranded by a term that
    /// they have never had: it is in the journal, should this process end before others have what they hold.
    func markUnlisted(by view: View, after previous: View?) {
        guard let previous, view.number >= previous.number &+ Limits.forcedFailoverTermGap else { return }
        var records: [JournalRecord] = []
        for id in replicas.keys.sorted() where view.ledger(id) == nil {
            guard let last = replicas[id]?.copy.last.term else { continue }
            sealReplica(id, Term(last.rawValue &+ Limits.forcedJump), &records)
        }
        write(records)
    }

    /// Whether the copy here is to be offered first: the view that will say so has not come yet.
    func awaitsView(_ id: LedgerID, from term: Term) -> Bool {
        guard let copy = replicas[id]?.copy, !copy.state.tasks.isEmpty, Self.isForced(term, after: lastTerm(of: copy))
        else {
            return false
        }
        return view?.ledger(id).map { $0.term < term } ?? true
    }

    /// Offers the next part.
    private func offerNextOrphanPart(_ id: LedgerID) {
        guard var orphan = orphans[id], let copy = replicas[id]?.copy, let view else { return }
        let items = orphan.nextItems(
            of: copy, tasks: node.configuration.tasksPerStep, at: node.timestamp)
        guard !items.isEmpty else {
            guard !orphan.isDone else { return finishOrphanRecovery(id) }
            orphans[id] = orphan
            return node.scheduler.execute { [self] in offerNextOrphanPart(id) }
        }
        var parts: [LedgerID: [LedgerEntry]] = [:]
        for item in items {
            guard let successor = successor(of: item, view) else { return retryOrphanOffer(id) }
            parts[successor, default: []] += item.events.map { LedgerEntry(position: copy.last, event: $0) }
        }
        // All are there, or none is asked: else this part would be offered again for more than one reason.
        var requests: [(primary: NodeID, request: OfferRequest)] = []
        for (successor, tail) in parts.sorted(by: { $0.key < $1.key }) {
            guard let primary = view.ledger(successor).flatMap({ node.nodeID(named: $0.primary.name) }) else {
                return retryOrphanOffer(id)
            }
            requests.append((primary, OfferRequest(ledger: successor, tail: tail, sourceLedger: id)))
        }
        let pending = PendingResponses(remaining: requests.count)
        for (primary, request) in requests {
            node.call(.offerEntries, request, at: primary, within: .seconds(2)) { [self, orphan] result in
                handleOrphanOfferResponse(id, orphan, pending, result)
            }
        }
    }

    /// Of the requests for one part. Only on the loop.
    private final class PendingResponses: @unchecked Sendable {
        var remaining: Int
        init(remaining: Int) { self.remaining = remaining }
    }

    private func handleOrphanOfferResponse(
        _ id: LedgerID, _ next: OrphanedCopy, _ pending: PendingResponses, _ result: Result<Bool, PeerError>
    ) {
        guard orphans[id] != nil, pending.remaining > 0 else { return }
        guard case .success(true) = result else {
            pending.remaining = 0
            return retryOrphanOffer(id)
        }
        pending.remaining -= 1
        guard pending.remaining == 0 else { return }
        guard !next.isDone else { return finishOrphanRecovery(id) }
        orphans[id] = next
        // A node that adopts its own answers at once.
        node.scheduler.execute { [self] in offerNextOrphanPart(id) }
    }

    /// Others have all that the copy here holds. The ledger's primary may count on it nevertheless, by what it was told before.
    private func finishOrphanRecovery(_ id: LedgerID) {
        orphans[id] = nil
        pendingOffers.remove(id)
        guard let view, let ledger = view.ledger(id), mayBeNeeded(ledger, view) else { return drop(id) }
        reconciled[id] = ledger.term
    }

    /// The same part again.
    private func retryOrphanOffer(_ id: LedgerID) {
        _ = node.scheduler.schedule(after: .milliseconds(500)) { [self] in offerNextOrphanPart(id) }
    }

    /// Who is to have it: the ledger that has accepted it, if there is one, since that may have it already; else all nodes choose
    /// the same one.
    private func successor(of item: OrphanedCopy.Item, _ view: View) -> LedgerID? {
        view.ledgers.first { TaskID.tag(of: $0.id) == item.id.ledgerTag }?.id
            ?? view.home(of: OrphanedCopy.shard(of: item.id, item.spec))?.id
    }
}
