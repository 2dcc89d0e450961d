import ApusPeers
import ApusPrimitives
import ApusTaskLedger
import ApusViews

/// Recovers orphaned replicas: replicas that no view lists, but that may hold the only copy of some tasks. All their
/// tasks are sent to the existing ledgers, and a replica is dropped only after those ledgers have committed the tasks.
///
/// A replica is orphaned in two cases:
/// - All listed replicas of its ledger were lost, so the view abandoned the ledger. This node's replica was unlisted
///   earlier and is all that remains.
/// - A view was forced by nodes that may have missed the latest decisions. They continued the ledger from their own
///   replica, or did not know of the ledger.
///
/// Two nodes may send the same tasks. A ledger skips the tasks that it has or once had.
extension Replicas {
    func startRecoveringOrphanedReplicas(in view: View) {
        for id in replicas.keys.sorted() where orphans[id] == nil && isReplicaOrphaned(id, in: view) {
            guard let tasks = replicas[id]?.copy.state.tasks, !tasks.isEmpty else { continue }
            node.logger.warning(
                "recovering tasks from a local replica that the cluster no longer tracks",
                metadata: ["ledger": "\(id)", "tasks": "\(tasks.count)"])
            orphans[id] = OrphanedCopy()
            // Start each recovery in its own event loop step, because there may be many replicas to recover.
            node.scheduler.execute { [self] in sendNextPart(ofOrphanedReplica: id) }
        }
    }

    /// Returns whether the task is in a local replica that no view lists, and whose tasks are being moved to other
    /// ledgers.
    func isRecoveringTask(_ task: TaskID) -> Bool { orphans.keys.contains { replicas[$0]?.copy.state[task] != nil } }

    private func isReplicaOrphaned(_ id: LedgerID, in view: View) -> Bool {
        guard let copy = replicas[id]?.copy else { return false }
        guard let ledger = view.ledger(id) else {
            return view.losses.contains { $0.ledger == id }
                || Self.wasViewForced(before: copy.highestTerm, after: copy.last.term)
        }
        return !ledger.hasReplica(on: node.name)
            && Self.wasViewForced(before: ledger.term, after: lastReconciledTerm(of: copy))
    }

    /// Returns the last term in which the ledger's primary is known to have had all entries of the local replica.
    private func lastReconciledTerm(of copy: LedgerCopy) -> Term {
        return max(copy.last.term, reconciled[copy.id] ?? Term(0))
    }

    /// Returns whether a view was forced between `earlierTerm` and `term`. Forcing a view makes the term jump, so a
    /// large gap reveals it. The threshold is higher than any plausible number of failovers, but lower than a full
    /// jump, so that two concurrently forced views are detected as well.
    private static func wasViewForced(before term: Term, after earlierTerm: Term) -> Bool {
        term.rawValue >= earlierTerm.rawValue &+ Limits.forcedFailoverTermGap
    }

    /// Marks the local replicas that a forced view omits as orphaned, so that their tasks are recovered. A forced view
    /// omits any ledger that its creator did not know of. The mark is an artificially high term, which is journaled in
    /// case this process exits before the recovery finishes.
    func markUnlistedReplicasOrphaned(by view: View, after previousView: View?) {
        guard let previousView, view.number >= previousView.number &+ Limits.forcedFailoverTermGap else { return }
        var records: [JournalRecord] = []
        for id in replicas.keys.sorted() where view.ledger(id) == nil {
            guard let last = replicas[id]?.copy.last.term else { continue }
            sealReplica(id, withTerm: Term(last.rawValue &+ Limits.forcedJump), appendingTo: &records)
        }
        writeToJournal(records)
    }

    /// Returns whether the local replica must ignore a primary of `term` until the view with that term arrives. This
    /// applies after a forced view, because the replica's tasks must be recovered before the new primary overwrites
    /// them.
    func mustAwaitView(forLedger id: LedgerID, beforeFollowing term: Term) -> Bool {
        guard let copy = replicas[id]?.copy, !copy.state.tasks.isEmpty,
            Self.wasViewForced(before: term, after: lastReconciledTerm(of: copy))
        else {
            return false
        }
        return view?.ledger(id).map { $0.term < term } ?? true
    }

    private func sendNextPart(ofOrphanedReplica id: LedgerID) {
        guard var orphan = orphans[id], let copy = replicas[id]?.copy, let view else { return }
        let items = orphan.nextItemsToOffer(
            from: copy, scanningAtMost: node.configuration.tasksPerStep, at: node.timestamp)
        guard !items.isEmpty else {
            guard !orphan.isDone else { return finishRecovery(ofOrphanedReplica: id) }
            orphans[id] = orphan
            return node.scheduler.execute { [self] in sendNextPart(ofOrphanedReplica: id) }
        }
        var parts: [LedgerID: [LedgerEntry]] = [:]
        for orphanedTask in items {
            guard let successor = adoptingLedger(for: orphanedTask, in: view) else {
                return retrySendingPart(ofOrphanedReplica: id)
            }
            parts[successor, default: []] += orphanedTask.events.map { LedgerEntry(position: copy.last, event: $0) }
        }
        // Send the requests only once all target primaries are known. Otherwise, one part could schedule several
        // retries at once.
        var requests: [(primary: NodeID, request: OfferRequest)] = []
        for (successor, tail) in parts.sorted(by: { $0.key < $1.key }) {
            guard let primary = view.ledger(successor).flatMap({ node.nodeID(named: $0.primary.name) }) else {
                return retrySendingPart(ofOrphanedReplica: id)
            }
            requests.append((primary, OfferRequest(ledger: successor, tail: tail, sourceLedger: id)))
        }
        let pendingResponses = PendingResponses(remaining: requests.count)
        for (primary, request) in requests {
            node.rpc.call(.offerEntries, request, at: primary, within: .seconds(2)) { [self, orphan] result in
                continueRecovery(
                    ofOrphanedReplica: id, nextState: orphan, pendingResponses: pendingResponses, result: result)
            }
        }
    }

    /// Counts the outstanding responses for one batch of recovered tasks. Accessed only on the event loop.
    private final class PendingResponses: @unchecked Sendable {
        var remaining: Int
        init(remaining: Int) { self.remaining = remaining }
    }

    private func continueRecovery(
        ofOrphanedReplica id: LedgerID, nextState: OrphanedCopy, pendingResponses: PendingResponses,
        result: Result<Bool, PeerError>
    ) {
        guard orphans[id] != nil, pendingResponses.remaining > 0 else { return }
        guard case .success(true) = result else {
            pendingResponses.remaining = 0
            return retrySendingPart(ofOrphanedReplica: id)
        }
        pendingResponses.remaining -= 1
        guard pendingResponses.remaining == 0 else { return }
        guard !nextState.isDone else { return finishRecovery(ofOrphanedReplica: id) }
        orphans[id] = nextState
        // Send the next part in a later step to avoid recursion, because the response is synchronous if this node owns
        // the target ledger.
        node.scheduler.execute { [self] in sendNextPart(ofOrphanedReplica: id) }
    }

    /// Ends the recovery once other ledgers hold all tasks of the replica. The replica is then dropped, unless the
    /// ledger's primary may still count it as a copy.
    private func finishRecovery(ofOrphanedReplica id: LedgerID) {
        orphans[id] = nil
        pendingOffers.remove(id)
        guard let view, let ledger = view.ledger(id), mayPrimaryNeedReplica(of: ledger, in: view) else {
            return dropReplica(id)
        }
        reconciled[id] = ledger.term
    }

    /// Sends the current batch of the replica's tasks again after a delay.
    private func retrySendingPart(ofOrphanedReplica id: LedgerID) {
        _ = node.scheduler.schedule(after: .milliseconds(500)) { [self] in sendNextPart(ofOrphanedReplica: id) }
    }

    /// Returns the ledger that should receive a recovered task, or nil if there is none. The ledger that originally
    /// accepted the task is preferred, because that ledger may still hold the task. Otherwise, the task's shard
    /// decides, so that all nodes choose the same ledger.
    private func adoptingLedger(for orphanedTask: OrphanedCopy.Item, in view: View) -> LedgerID? {
        view.ledgers.first { TaskID.tag(of: $0.id) == orphanedTask.id.ledgerTag }?.id
            ?? view.homeLedger(of: OrphanedCopy.adoptingShard(for: orphanedTask.id, spec: orphanedTask.spec))?.id
    }
}
