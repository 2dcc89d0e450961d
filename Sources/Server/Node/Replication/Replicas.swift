import ApusPeers
import ApusPrimitives
import ApusTaskLedger
import ApusViews

/// The backup replicas on this node, including the remaining data of ledgers that it used to own.
///
/// `@unchecked`: accessed only on the event loop.
final class Replicas: @unchecked Sendable {
    let node: NodeContext

    /// The replicas by ledger ID. Sort the keys before iterating, to keep the order deterministic.
    private(set) var replicas: [LedgerID: Replica] = [:]  // Bound: one entry per current or not yet dropped ledger.
    /// The ledgers that this node may have been the primary of, and whose last entries it must still send to the new
    /// primary, because they may exist only here.
    var pendingOffers: Set<LedgerID> = []  // Bound: at most one entry per key of `replicas`.
    /// For each ledger, the last sequence number up to which this node has sent its uncommitted entries to the current
    /// primary.
    private var offeredUpTo: [LedgerID: UInt64] = [:]  // Bound: at most one entry per key of `replicas`.
    /// The recovery progress of the replicas that no view lists, whose tasks are being moved to other ledgers. See
    /// `Replicas+Orphans`.
    var orphans: [LedgerID: OrphanedCopy] = [:]  // Bound: at most one entry per key of `replicas`.
    /// For each ledger, the last term in which its primary is known to have had all entries of the local replica.
    var reconciled: [LedgerID: Term] = [:]  // Bound: at most one entry per ledger of the view.
    /// The ledgers whose local replica has an unreadable journal record. Such a replica stays offline until a primary
    /// sends a full copy. See `StoredJournal`.
    private var closed: [LedgerID: StoredLedgers.Unreadable]  // Bound: at most one entry per ledger in the journal.
    private(set) var view: View?
    /// For each ledger whose full copy is being received, the arrival time of the latest part.
    private var receivedAt: [LedgerID: Instant] = [:]  // Bound: at most one entry per key of `replicas`.

    /// Creates the replicas.
    ///
    /// - Parameter recovered: The replicas recovered from the journal. This node may have been the primary of some, so
    ///   their uncommitted entries are sent to the current primaries.
    init(_ node: NodeContext, recovered: [LedgerCopy], closed: [StoredLedgers.Unreadable]) {
        self.node = node
        self.closed = Dictionary(closed.map { ($0.ledger, $0) }, uniquingKeysWith: { first, _ in first })
        for copy in recovered {
            replicas[copy.id] = Replica(recovered: copy)
            pendingOffers.insert(copy.id)
        }
    }

    /// Returns whether the local replica is unreadable and must not be served, because it may lack accepted tasks.
    func isReplicaUnreadable(_ id: LedgerID) -> Bool { closed[id] != nil }

    /// Warnings about unreadable replicas.
    var warnings: [String] {
        closed.keys.sorted().compactMap { id in
            closed[id].map {
                "\(node.name) has taken its replica of some tasks (ledger \(id)) offline, because \($0.description); it is waiting for another replica. If none exists, "
                    + "stop \(node.name) and run `apus journal repair` to continue without that record"
            }
        }
    }

    var ledgers: [LedgerID] { replicas.keys.sorted() }
    var copies: [LedgerCopy] { ledgers.compactMap { replicas[$0]?.copy } }
    func ledgerCopy(of id: LedgerID) -> LedgerCopy? { replicas[id]?.copy }
    /// The approximate size of all replicas, in bytes.
    var liveCost: Int { replicas.values.reduce(0) { $0 + $1.copy.state.liveCost } }
    /// Whether a primary is sending a full copy. Reading this property also abandons transfers that have timed out.
    var isReceiving: Bool {
        for id in receivedAt.keys.sorted() {
            guard let at = receivedAt[id], node.now - at > Limits.incomingCopyTimeout else { continue }
            receivedAt[id] = nil
            replicas[id]?.discardIncomingCopy()
        }
        return replicas.values.contains(where: \.isReceiving)
    }

    func writeToJournal(_ records: [JournalRecord]) {
        if !records.isEmpty { node.ledgerWriter.write(records) }
    }

    // MARK: Requests from primaries

    /// Appends entries to a replica, and calls `reply` once the acknowledged state is durable.
    func handle(_ request: AppendRequest, _ reply: @escaping @Sendable (ReplicaReply) -> Void) {
        guard mayAcceptPrimaryRequest(request.ledger, in: request.term) else { return }
        let response = applyPrimaryRequest(toReplica: request.ledger, term: request.term) {
            $0.handle(request, into: &$1)
        }
        if case .held = response { markReplicaInSync(request.ledger, in: request.term) }
        replyWhenDurable(response, reply)
    }

    func handle(_ request: CopyRequest, _ reply: @escaping @Sendable (ReplicaReply) -> Void) {
        guard mayAcceptPrimaryRequest(request.ledger, in: request.term) else { return }
        receivedAt[request.ledger] = request.isLast ? nil : node.now
        let response = applyPrimaryRequest(toReplica: request.ledger, term: request.term) {
            $0.handle(request, into: &$1)
        }
        if case .held = response { markReplicaInSync(request.ledger, in: request.term) }
        replyWhenDurable(response, reply)
    }

    /// Records that the local replica matches its primary's log. The replica then has no entries to send to the
    /// primary, and must not be dropped, because the primary counts it as a copy.
    private func markReplicaInSync(_ id: LedgerID, in term: Term) {
        closed[id] = nil
        pendingOffers.remove(id)
        reconciled[id] = term
    }

    /// Returns whether to process a primary's request. The request is ignored if the disk is congested, or if the local
    /// replica's tasks must be recovered first. The primary then picks another backup replica.
    private func mayAcceptPrimaryRequest(_ id: LedgerID, in term: Term) -> Bool {
        guard orphans[id] == nil, !mustAwaitView(forLedger: id, beforeFollowing: term) else { return false }
        guard node.ledgerWriter.isCongested else { return true }
        node.ignore(
            "the disk of \(node.name) cannot keep up with writes", at: .replica,
            effect: "other nodes will store their replicas on a different node")
        return false
    }

    private func replyWhenDurable(_ response: ReplicaReply, _ reply: @escaping @Sendable (ReplicaReply) -> Void) {
        switch response {
        case .held, .sealed, .mismatch:
            node.ledgerWriter.whenDurable { reply(response) }
        case .copying:
            // Only the last part of a full copy needs to be durable, but delay the reply while the disk is behind, to
            // slow the sender down. A disk backlog would delay acknowledgements to other primaries, which would then
            // replace this node.
            let isBehind = node.ledgerWriter.isBehind
            if isBehind { node.ledgerWriter.whenDurable { reply(response) } } else { reply(response) }
        }
    }

    /// Applies a primary's request to a replica, creating the replica if needed, and journals the resulting records.
    ///
    /// - Parameter term: The term of the requesting primary.
    private func applyPrimaryRequest(
        toReplica id: LedgerID, term: Term, using applyRequest: (inout Replica, inout [JournalRecord]) -> ReplicaReply
    ) -> ReplicaReply {
        // Reject the request if this node is itself the ledger's primary. Only a new view can remove that role.
        if let own = node.components.queue.onLoop({ $0.owner.term(of: id) }) { return .sealed(own) }
        // A ledger that the view no longer lists is permanently gone, so a node that still serves it is outdated.
        if let view, view.ledger(id) == nil, id < view.nextLedger { return .sealed(term.next) }
        // Seal a new replica with the view's term, so that it rejects primaries of earlier terms. Mutate the replica in
        // place, because a second reference would copy the whole ledger on every append.
        var records: [JournalRecord] = []
        defer { writeToJournal(records) }
        if replicas[id] == nil {
            replicas[id] = Replica(id: id)
            if let ledger = view?.ledger(id) { replicas[id]?.sealTerms(below: ledger.term, into: &records) }
        }
        let response = applyRequest(&replicas[id, default: Replica(id: id)], &records)
        for record in records { node.history.bufferUntilCommitted(record) { replicas[id]?.copy.state[$0] } }
        node.history.applyCommittedEntries(of: id, upTo: replicas[id]?.copy.committed ?? 0)
        if replicas[id]?.hasSuperseded == true {
            node.platform.discard(DeferredRelease(replicas[id]?.takeSupersededCopy()))
        }
        return response
    }

    func dropReplica(_ id: LedgerID) {
        closed[id] = nil
        pendingOffers.remove(id)
        orphans[id] = nil
        guard replicas[id] != nil else { return }
        writeToJournal([.dropped(id)])
        node.history.bufferUntilCommitted(.dropped(id)) { _ in nil }
        node.platform.discard(DeferredRelease(replicas.removeValue(forKey: id)))
    }

    // MARK: Views

    /// Restores the view that the previous process stored. The view may be outdated, but its terms and ledger removals
    /// still apply, so the local replicas reject replaced primaries. No replica is dropped until the current view
    /// arrives.
    func restoreView(_ view: View) {
        self.view = view
        sealReplicas(withTermsOf: view)
    }

    func sealReplica(_ id: LedgerID, withTerm term: Term, appendingTo records: inout [JournalRecord]) {
        replicas[id]?.sealTerms(below: term, into: &records)
    }

    private func sealReplicas(withTermsOf view: View) {
        var records: [JournalRecord] = []
        for id in replicas.keys.sorted() {
            if let ledger = view.ledger(id) { replicas[id]?.sealTerms(below: ledger.term, into: &records) }
        }
        writeToJournal(records)
    }

    /// Applies a new view. The replicas start rejecting primaries of earlier terms. Replicas that the view no longer
    /// lists are dropped, once any entries that exist only here have been sent to a primary.
    func install(_ view: View) {
        markUnlistedReplicasOrphaned(by: view, after: self.view)
        self.view = view
        reconciled = reconciled.filter { view.ledger($0.key) != nil }
        for ledger in view.ledgers where ledger.hasReplica(on: node.name) { reconciled[ledger.id] = ledger.term }
        sealReplicas(withTermsOf: view)
        startRecoveringOrphanedReplicas(in: view)
        for id in replicas.keys.sorted() where view.ledger(id) == nil && id < view.nextLedger && orphans[id] == nil {
            dropReplica(id)
        }
        // Stop tracking an unreadable replica once the ledger has enough replicas on other nodes.
        closed = closed.filter { id, _ in
            view.ledger(id).map { mayPrimaryNeedReplica(of: $0, in: view) } ?? (id >= view.nextLedger)
        }
        // Send uncommitted entries from the start again, because a new primary may lack the entries that the old
        // primary received.
        offeredUpTo.removeAll()
        for id in pendingOffers.sorted() { sendLogTailToPrimary(of: id) }
        dropReplicas(notListedIn: view)
    }

    /// Drops each local replica that `view` does not list, unless it still has entries to send to the primary or the
    /// primary may need it.
    private func dropReplicas(notListedIn view: View) {
        for id in replicas.keys.sorted() where !pendingOffers.contains(id) && orphans[id] == nil {
            guard let ledger = view.ledger(id), !mayPrimaryNeedReplica(of: ledger, in: view) else { continue }
            dropReplica(id)
        }
    }

    /// Returns whether the ledger's primary counts the local replica as a copy, or may soon do so.
    func mayPrimaryNeedReplica(of ledger: LedgerAssignment, in view: View) -> Bool {
        if ledger.hasReplica(on: node.name) || shouldKeepSpareReplica(of: ledger, in: view) { return true }
        // The view does not list a replica that is still catching up (a learner). Keep the replica if it follows a
        // primary of this term or a later one, because that primary may rely on its acknowledgements.
        return replicas[ledger.id].map { $0.followedTerm >= ledger.term } ?? false
    }

    /// Returns whether to keep a local replica that the view does not list, which is the case while the ledger is
    /// under-replicated. The replica may soon be the last copy, and it could catch up quickly if it is listed again.
    private func shouldKeepSpareReplica(of ledger: LedgerAssignment, in view: View) -> Bool {
        ledger.replicas.count < Int(view.settings.copies)
    }

    /// Removes and returns the local replica of a ledger, because this node is becoming that ledger's primary. Returns
    /// an empty copy if there is no local replica.
    func takeReplicaForPromotion(of id: LedgerID) -> LedgerCopy {
        pendingOffers.remove(id)
        orphans[id] = nil
        return replicas.removeValue(forKey: id)?.copy ?? LedgerCopy(id: id)
    }

    /// Keeps a ledger that this node no longer owns as a backup replica, and sends its uncommitted entries to the new
    /// primary.
    func keepDeposedLedgerAsReplica(_ copy: LedgerCopy) {
        replicas[copy.id] = Replica(copy)
        pendingOffers.insert(copy.id)
        if let view { startRecoveringOrphanedReplicas(in: view) }
        sendLogTailToPrimary(of: copy.id)
    }

    /// Sends the uncommitted entries, which may exist only on this node, to the ledger's primary. Retries until the
    /// primary confirms them.
    private func sendLogTailToPrimary(of id: LedgerID) {
        guard let replica = replicas[id], orphans[id] == nil, let ledger = view?.ledger(id),
            ledger.primary.name != node.name
        else { return }
        if ledger.hasReplica(on: node.name) {
            // Send nothing if the view lists this node as a backup replica. The primary then detects the extra entries
            // during replication and fetches them.
            pendingOffers.remove(id)
            return
        }
        let tail = replica.uncommittedEntries(after: offeredUpTo[id] ?? 0)
        guard let lastSentSequence = tail.entries.last?.position.sequence else { return finishSendingLogTail(of: id) }
        guard let primary = node.links.peers[ledger.primary.name] else { return retrySendingLogTail(of: id) }
        let request = OfferRequest(ledger: id, tail: tail.entries)
        node.rpc.call(.offerEntries, request, at: primary, within: .seconds(2)) { [self] result in
            continueSendingLogTail(of: id, sentUpTo: lastSentSequence, isLastPart: tail.isWhole, result: result)
        }
    }

    /// Handles the primary's response to one part of this node's uncommitted entries: sends the next part, retries, or
    /// finishes.
    private func continueSendingLogTail(
        of id: LedgerID, sentUpTo lastSentSequence: UInt64, isLastPart: Bool, result: Result<Bool, PeerError>
    ) {
        guard pendingOffers.contains(id) else { return }
        guard case .success(true) = result else { return retrySendingLogTail(of: id) }
        if isLastPart {
            finishSendingLogTail(of: id)
        } else {
            offeredUpTo[id] = lastSentSequence
            sendLogTailToPrimary(of: id)
        }
    }

    private func finishSendingLogTail(of id: LedgerID) {
        pendingOffers.remove(id)
        guard let view, let ledger = view.ledger(id), shouldKeepSpareReplica(of: ledger, in: view) else {
            return dropReplica(id)
        }
    }

    private func retrySendingLogTail(of id: LedgerID) {
        _ = node.scheduler.schedule(after: .milliseconds(500)) { [self] in
            if pendingOffers.contains(id) { sendLogTailToPrimary(of: id) }
        }
    }

    /// Returns the log positions of the local replicas, which a failover uses to choose the new primary.
    func logPositions(of ledgers: [LedgerID]) -> [ReplicaPosition] {
        let me = StoreHolder(name: node.name, store: node.profile.store)
        return ledgers.compactMap { id in
            guard let copy = replicas[id]?.copy else { return nil }
            return ReplicaPosition(ledger: id, replica: me, term: copy.last.term, sequence: copy.last.sequence)
        }
    }
}

extension Limits {
    /// How long an incoming full copy may stall before it is abandoned.
    static let incomingCopyTimeout = Duration.seconds(60)
}
