import ApusPeers
import ApusPrimitives
import ApusTaskLedger
import ApusViews

/// Recovers orphaned replicas, which no view lists but which may hold the only copy of some tasks. All their tasks are
/// offered to the existing ledgers, and a replica is dropped only after those ledgers have committed them.
///
/// A replica is orphaned in two cases:
/// - All listed replicas of its ledger were lost, so the view gave the ledger up. This node's replica was released
///   earlier and is all that remains.
/// - A view was forced by nodes that may have missed the latest decisions. They continued the ledger from their own
///   replica, or did not know of the ledger.
///
/// Two nodes may offer the same tasks. A ledger skips the tasks that it has or once had.
extension Replicas {
    func recoverStrandedReplicas(_ view: View) {
        for id in replicas.keys.sorted() where orphans[id] == nil && isStranded(id, view) {
            guard let tasks = replicas[id]?.copy.state.tasks, !tasks.isEmpty else { continue }
            node.logger.warning(
                "recovering tasks from a local replica that the cluster no longer tracks",
                metadata: ["ledger": "\(id)", "tasks": "\(tasks.count)"])
            orphans[id] = OrphanedCopy()
            // Use a separate step for each replica, because there may be many.
            node.scheduler.execute { [self] in offerNextOrphanPart(id) }
        }
    }

    /// Returns whether the task is in an orphaned replica that is being offered to other ledgers.
    func isRecovering(_ task: TaskID) -> Bool { orphans.keys.contains { replicas[$0]?.copy.state[task] != nil } }

    private func isStranded(_ id: LedgerID, _ view: View) -> Bool {
        guard let copy = replicas[id]?.copy else { return false }
        guard let ledger = view.ledger(id) else {
            return view.losses.contains { $0.ledger == id }
                || Self.hasForcedView(before: copy.highestTerm, after: copy.last.term)
        }
        return !ledger.isHeld(by: node.name) && Self.hasForcedView(before: ledger.term, after: lastTerm(of: copy))
    }

    /// Returns the last term in which the ledger is known to have held everything in the local replica.
    private func lastTerm(of copy: LedgerCopy) -> Term {
        return max(copy.last.term, reconciled[copy.id] ?? Term(0))
    }

    /// Returns whether a forced view lies between two terms of a ledger. The threshold is below a full jump, to detect
    /// two views that were forced concurrently, and above any plausible number of failovers.
    private static func hasForcedView(before term: Term, after other: Term) -> Bool {
        term.rawValue >= other.rawValue &+ Limits.forcedFailoverTermGap
    }

    /// Marks the replicas that a forced view omits as orphaned. Such a view lists no ledger that was created after its
    /// predecessor. The mark is a term that the ledger never had, and is journaled in case this process exits before
    /// the tasks are adopted.
    func markUnlistedReplicasOrphaned(by view: View, after previous: View?) {
        guard let previous, view.number >= previous.number &+ Limits.forcedFailoverTermGap else { return }
        var records: [JournalRecord] = []
        for id in replicas.keys.sorted() where view.ledger(id) == nil {
            guard let last = replicas[id]?.copy.last.term else { continue }
            sealReplica(id, Term(last.rawValue &+ Limits.forcedJump), &records)
        }
        write(records)
    }

    /// Returns whether the local replica must be offered before it follows `term`, but the view that triggers the offer
    /// has not arrived yet.
    func awaitsView(_ id: LedgerID, from term: Term) -> Bool {
        guard let copy = replicas[id]?.copy, !copy.state.tasks.isEmpty,
            Self.hasForcedView(before: term, after: lastTerm(of: copy))
        else {
            return false
        }
        return view?.ledger(id).map { $0.term < term } ?? true
    }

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
            guard let successor = adoptingLedger(for: item, view) else { return retryOrphanOffer(id) }
            parts[successor, default: []] += item.events.map { LedgerEntry(position: copy.last, event: $0) }
        }
        // Send the requests only if all primaries are known, so that a part is not retried for several reasons at once.
        var requests: [(primary: NodeID, request: OfferRequest)] = []
        for (successor, tail) in parts.sorted(by: { $0.key < $1.key }) {
            guard let primary = view.ledger(successor).flatMap({ node.nodeID(named: $0.primary.name) }) else {
                return retryOrphanOffer(id)
            }
            requests.append((primary, OfferRequest(ledger: successor, tail: tail, sourceLedger: id)))
        }
        let pending = PendingResponses(remaining: requests.count)
        for (primary, request) in requests {
            node.rpc.call(.offerEntries, request, at: primary, within: .seconds(2)) { [self, orphan] result in
                handleOrphanOfferResponse(id, orphan, pending, result)
            }
        }
    }

    /// Counts the outstanding responses for one part. Accessed only on the event loop.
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
        // Defer the next part, because a node that adopts its own orphan responds synchronously.
        node.scheduler.execute { [self] in offerNextOrphanPart(id) }
    }

    /// Ends the recovery once other ledgers hold all tasks of the replica. The replica is kept if its primary may still
    /// rely on its earlier acknowledgements.
    private func finishOrphanRecovery(_ id: LedgerID) {
        orphans[id] = nil
        pendingOffers.remove(id)
        guard let view, let ledger = view.ledger(id), mayPrimaryNeedReplica(ledger, view) else {
            return dropReplica(id)
        }
        reconciled[id] = ledger.term
    }

    /// Offers the same part again after a delay.
    private func retryOrphanOffer(_ id: LedgerID) {
        _ = node.scheduler.schedule(after: .milliseconds(500)) { [self] in offerNextOrphanPart(id) }
    }

    /// Returns the ledger that should adopt the task. The ledger that originally accepted the task is preferred,
    /// because it may still hold it. Otherwise, the task's shard decides, so that all nodes choose the same ledger.
    private func adoptingLedger(for item: OrphanedCopy.Item, _ view: View) -> LedgerID? {
        view.ledgers.first { TaskID.tag(of: $0.id) == item.id.ledgerTag }?.id
            ?? view.homeLedger(of: OrphanedCopy.adoptingShard(for: item.id, spec: item.spec))?.id
    }
}
