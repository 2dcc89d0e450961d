import ApusPeers
import ApusPrimitives
import ApusTaskLedger
import ApusViews

/// Recovers the tasks of orphaned replicas. An orphaned replica is a local replica that the cluster view does not list,
/// but that may hold the only copy of some tasks. This node sends all tasks of such a replica to the existing ledgers,
/// and drops the replica only after those ledgers have committed the tasks.
///
/// A replica becomes orphaned in three cases:
/// - The cluster abandoned the ledger, because all replicas that the view listed were lost. This node's replica had
///   been removed from the view earlier, and is now the only copy left.
/// - An operator forced a new view on nodes that may have missed the cluster's latest decisions. Those nodes either
///   continued the ledger from their own replica, or did not know that the ledger existed.
/// - The only listed replica lost data while its node was down, including entries that this replica has (`LedgerGap`).
///
/// Two nodes may send the same tasks. This is harmless, because a ledger skips the tasks that it has or once had.
extension Replicas {
    func startRecoveringOrphanedReplicas(in view: View) {
        for id in replicas.keys.indexSorted() where orphans[id] == nil && isReplicaOrphaned(id, in: view) {
            if replicas[id]?.copy.hasTasksOrKeys == true { startRecovery(ofOrphanedReplica: id) }
        }
    }

    /// Starts to recover the replica's tasks if it has committed entries that the primary of `term` lacks, according to
    /// the gaps in that primary's log. Returns whether it did.
    func startRecoveryIfEntriesAreMissing(of id: LedgerID, at gaps: [LedgerGap], inTerm term: Term) -> Bool {
        guard !gaps.isEmpty, let copy = replicas[id]?.copy, lastReconciledTerm(of: copy) < term,
            copy.hasCommittedEntries(missingAt: gaps)
        else { return false }
        startRecovery(ofOrphanedReplica: id)
        return true
    }

    private func startRecovery(ofOrphanedReplica id: LedgerID) {
        node.logger.warning(
            "recovering tasks from a local replica that the cluster no longer tracks",
            metadata: ["ledger": "\(id)", "tasks": "\(replicas[id]?.copy.state.tasks.count ?? 0)"])
        orphans[id] = OrphanedCopy()
        // Start each recovery in its own event loop job, because there may be many replicas to recover.
        node.scheduler.executeLater { [self] in sendNextPart(ofOrphanedReplica: id) }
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

    /// Returns the latest term in which the ledger's primary is known to have held every entry of `copy`, which is this
    /// node's replica.
    private func lastReconciledTerm(of copy: LedgerCopy) -> Term {
        return max(copy.last.term, reconciled[copy.id] ?? Term(0))
    }

    /// Returns whether a forced recovery (a view installed without a quorum) happened between `earlierTerm` and `term`.
    ///
    /// A forced recovery increases the term by a large amount, so a large gap between the two terms reveals it. The
    /// threshold for the gap is higher than any plausible number of ordinary failovers. It is lower than the increase
    /// of one forced recovery, so that two concurrent forced recoveries are detected as well.
    private static func wasViewForced(before term: Term, after earlierTerm: Term) -> Bool {
        term.rawValue >= earlierTerm.rawValue &+ Limits.forcedFailoverTermGap
    }

    /// Marks each local replica whose ledger is missing from a forced view as orphaned, so that the replica's tasks are
    /// moved to other ledgers. A forced view is installed without a quorum, and omits any ledger that its creator did
    /// not know of.
    ///
    /// A replica is marked by giving it an artificially high term. That term is written to the journal, in case this
    /// process exits before all tasks are moved.
    func markUnlistedReplicasOrphaned(by view: View, after previousView: View?) {
        guard view.number >= max(Limits.forcedJump, (previousView?.number ?? 0) &+ Limits.forcedFailoverTermGap),
            let lowestTerm = view.ledgers.map(\.term).min()
        else { return }
        var records: [JournalRecord] = []
        for id in replicas.keys.indexSorted() where view.ledger(id) == nil {
            // A node that has lost its view compares terms instead, because a forced view raises all of them. Without such
            // a gap, the ledger was deleted after its tasks had finished.
            guard let last = replicas[id]?.copy.last.term,
                previousView != nil || id < view.nextLedger && Self.wasViewForced(before: lowestTerm, after: last)
            else { continue }
            sealReplica(id, withTerm: Term(last.rawValue &+ Limits.forcedJump), appendingTo: &records)
        }
        writeToJournal(records)
    }

    /// Returns whether the local replica must ignore the primary of `term` until this node receives the cluster view
    /// with that term. The wait is needed after a forced recovery: the new primary would overwrite the replica, so the
    /// replica's tasks must be recovered first.
    func mustAwaitView(forLedger id: LedgerID, beforeFollowing term: Term) -> Bool {
        guard let copy = replicas[id]?.copy, copy.hasTasksOrKeys,
            Self.wasViewForced(before: term, after: lastReconciledTerm(of: copy))
        else {
            return false
        }
        return view?.ledger(id).map { $0.term < term } ?? true
    }

    private func sendNextPart(ofOrphanedReplica id: LedgerID) {
        guard var orphan = orphans[id], let copy = replicas[id]?.copy, let view else { return }
        let parts: [LedgerID: [LedgerEvent]]?
        if !orphan.isDone {
            let items = orphan.nextItemsToOffer(
                from: copy, scanningAtMost: node.configuration.tasksPerSlice, at: node.timestamp)
            parts =
                orphan.offersOnlyOutcomes
                ? eventsByLedger(offeringOutcomesOf: items, in: view)
                : eventsByLedger(offering: items, from: id, in: view)
        } else if !orphan.areKeysDone {
            parts = eventsByLedger(offering: orphan.nextKeysToOffer(from: copy), in: view)
        } else if !orphan.offersOnlyOutcomes, view.ledger(id) == nil {
            // This scan comes last, because it needs a response from every ledger.
            orphan = OrphanedCopy(offersOnlyOutcomes: true)
            parts = [:]
        } else {
            return finishRecovery(ofOrphanedReplica: id)
        }
        guard let parts else { return retrySendingPart(ofOrphanedReplica: id) }
        guard !parts.isEmpty else {
            orphans[id] = orphan
            return node.scheduler.executeLater { [self] in sendNextPart(ofOrphanedReplica: id) }
        }
        // Look up the primaries of all target ledgers before sending any request. Otherwise, a failed lookup and a
        // failed request could each schedule a retry of the same batch of tasks.
        var requests: [(primary: NodeID, request: OfferRequest)] = []
        for (successor, events) in parts.indexSorted(by: { $0.key < $1.key }) {
            guard let primary = view.ledger(successor).flatMap({ node.nodeID(named: $0.primary.name) }) else {
                return retrySendingPart(ofOrphanedReplica: id)
            }
            let tail = events.map { LedgerEntry(position: copy.last, event: $0) }
            requests.append((primary, OfferRequest(ledger: successor, tail: tail, sourceLedger: id)))
        }
        var remaining = requests.count
        let handleResponse = node.scheduler.bind { [self, orphan] (result: Result<Bool, PeerError>) in
            guard orphans[id] != nil, remaining > 0 else { return }
            guard case .success(true) = result else {
                remaining = 0
                return retrySendingPart(ofOrphanedReplica: id)
            }
            remaining -= 1
            guard remaining == 0 else { return }
            orphans[id] = orphan
            // Send the next part in a later slice to avoid recursion, because the response is synchronous if this node
            // owns the target ledger.
            node.scheduler.executeLater { self.sendNextPart(ofOrphanedReplica: id) }
        }
        for (primary, request) in requests { sendOffer(request, to: primary, handleResponse) }
    }

    private func sendOffer(
        _ request: OfferRequest, to primary: NodeID, _ completion: @escaping @Sendable (Result<Bool, PeerError>) -> Void
    ) {
        node.queue.onLoop { [node] queue in
            queue.loadPayloads(of: request, for: .replication) { @Sendable request in
                guard let request else { return completion(.success(false)) }
                node.rpc.call(.offerEntries, request, at: primary, within: .seconds(2), completion)
            }
        }
    }

    /// Ends the recovery of an orphaned replica (one that the view does not list) after other ledgers have stored all
    /// of its tasks. Drops the replica if its ledger no longer exists.
    private func finishRecovery(ofOrphanedReplica id: LedgerID) {
        orphans[id] = nil
        pendingOffers.remove(id)
        guard let ledger = view?.ledger(id) else { return dropReplica(id) }
        reconciled[id] = ledger.term
    }

    /// Sends the current batch of the replica's tasks again after a delay.
    private func retrySendingPart(ofOrphanedReplica id: LedgerID) {
        _ = node.scheduler.schedule(after: .milliseconds(500)) { [self] in sendNextPart(ofOrphanedReplica: id) }
    }

    /// Returns the events that each ledger should receive for these tasks, or nil if a task has no ledger to go to.
    ///
    /// The first choices are the replica's own ledger and the ledger that originally accepted the task, because they
    /// may still hold the task. They differ if the task was recovered or restored before. If both are gone, the task
    /// goes to the ledger that is responsible for the task's shard, so that all nodes make the same choice.
    private func eventsByLedger(offering items: [OrphanedCopy.Item], from source: LedgerID, in view: View)
        -> [LedgerID: [LedgerEvent]]?
    {
        var parts: [LedgerID: [LedgerEvent]] = [:]
        for item in items {
            let ledger =
                view.ledger(source) ?? view.ledgers.first { TaskID.tag(of: $0.id) == item.id.ledgerTag }
                ?? view.homeLedger(of: OrphanedCopy.adoptingShard(for: item.id, spec: item.spec))
            guard let ledger else { return nil }
            parts[ledger.id, default: []] += item.events
        }
        return parts
    }

    /// Sends the outcomes to all ledgers. Any of them may have adopted a task from another replica of the lost ledger,
    /// before the task's shard moved.
    private func eventsByLedger(offeringOutcomesOf items: [OrphanedCopy.Item], in view: View) -> [LedgerID:
        [LedgerEvent]]
    {
        let events = items.flatMap(\.eventsForKnownTask)
        return events.isEmpty ? [:] : Dictionary(uniqueKeysWithValues: view.ledgers.map { ($0.id, events) })
    }

    /// Returns the events that send each key to the ledger with its shard, or nil if a shard has no ledger.
    private func eventsByLedger(offering keys: [KeyBinding], in view: View) -> [LedgerID: [LedgerEvent]]? {
        var parts: [LedgerID: [KeyBinding]] = [:]
        for key in keys {
            guard let home = view.homeLedger(of: key.name.shard) else { return nil }
            parts[home.id, default: []].append(key)
        }
        return parts.mapValues { [.keysBound($0)] }
    }
}

extension LedgerCopy {
    fileprivate var hasTasksOrKeys: Bool { !state.tasks.isEmpty || state.keys.cost > 0 }
}
