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
    private(set) var replicas: [LedgerID: Replica] = [:]  // Bound: the view's ledgers, plus old replicas.
    /// Replicas of ledgers that this node was the primary of. Entries that may exist only here are offered to the new
    /// primary.
    var pendingOffers: Set<LedgerID> = []  // Bound: the keys of `replicas`.
    /// The last sequence number of each tail that was offered to the current primary.
    private var offeredUpTo: [LedgerID: UInt64] = [:]  // Bound: the keys of `replicas`.
    /// Orphaned replicas, whose entire contents are being offered. See `Replicas+Orphans`.
    var orphans: [LedgerID: OrphanedCopy] = [:]  // Bound: the keys of `replicas`.
    /// The last term in which each ledger is known to have held everything in the local replica.
    var reconciled: [LedgerID: Term] = [:]  // Bound: one entry per ledger of the view.
    /// Ledgers with an unreadable journal record. They stay offline until a full copy arrives. See `StoredJournal`.
    private var closed: [LedgerID: StoredLedgers.Unreadable]  // Bound: the ledgers in the journal.
    private(set) var view: View?
    /// The arrival time of the latest part of each incoming full copy.
    private var receivedAt: [LedgerID: Instant] = [:]  // Bound: the keys of `replicas`.

    /// Creates the replicas.
    ///
    /// - Parameter recovered: The replicas recovered from the journal. This node may have been the primary of some, so
    ///   their tails are offered as after a failover.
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

    func write(_ records: [JournalRecord]) {
        if !records.isEmpty { node.ledgerWriter.write(records) }
    }

    // MARK: Requests from primaries

    /// Appends entries to a replica, and calls `reply` once the acknowledged state is durable.
    func handle(_ request: AppendRequest, _ reply: @escaping @Sendable (ReplicaReply) -> Void) {
        guard mayAcceptPrimaryRequest(request.ledger, in: request.term) else { return }
        let response = updateReplica(request.ledger, forTerm: request.term) { $0.handle(request, into: &$1) }
        if case .held = response { markReconciled(request.ledger, in: request.term) }
        replyWhenDurable(response, reply)
    }

    func handle(_ request: CopyRequest, _ reply: @escaping @Sendable (ReplicaReply) -> Void) {
        guard mayAcceptPrimaryRequest(request.ledger, in: request.term) else { return }
        receivedAt[request.ledger] = request.isLast ? nil : node.now
        let response = updateReplica(request.ledger, forTerm: request.term) { $0.handle(request, into: &$1) }
        if case .held = response { markReconciled(request.ledger, in: request.term) }
        replyWhenDurable(response, reply)
    }

    /// Records that the replica matches its primary, which now relies on it. The replica has nothing to offer and must
    /// not be dropped.
    private func markReconciled(_ id: LedgerID, in term: Term) {
        closed[id] = nil
        pendingOffers.remove(id)
        reconciled[id] = term
    }

    /// Returns whether to process a primary's request. The request is ignored if the disk is congested or the replica
    /// is orphaned, so that the primary picks another backup replica.
    private func mayAcceptPrimaryRequest(_ id: LedgerID, in term: Term) -> Bool {
        guard orphans[id] == nil, !awaitsView(id, from: term) else { return false }
        guard node.ledgerWriter.isCongested else { return true }
        node.ignore(
            "the disk of \(node.name) cannot keep up with writes", at: .replica,
            "other nodes will store their replicas on a different node")
        return false
    }

    private func replyWhenDurable(_ response: ReplicaReply, _ reply: @escaping @Sendable (ReplicaReply) -> Void) {
        switch response {
        case .held, .sealed, .mismatch:
            node.ledgerWriter.whenDurable { reply(response) }
        case .copying:
            // Only the last part needs to be durable, but the primary must not send faster than the disk writes.
            // Otherwise, acknowledgements to other primaries would be delayed, and they would replace this node.
            let isBehind = node.ledgerWriter.isBehind
            if isBehind { node.ledgerWriter.whenDurable { reply(response) } } else { reply(response) }
        }
    }

    /// Applies a primary's request to a replica, creating the replica if needed, and journals the resulting records.
    ///
    /// - Parameter term: The term of the requesting primary.
    private func updateReplica(
        _ id: LedgerID, forTerm term: Term, _ change: (inout Replica, inout [JournalRecord]) -> ReplicaReply
    ) -> ReplicaReply {
        // A primary never follows another primary. A view must depose it first.
        if let own = node.components.queue.onLoop({ $0.owner.term(of: id) }) { return .sealed(own) }
        // A ledger that the view no longer lists is permanently gone, so a node that still serves it is outdated.
        if let view, view.ledger(id) == nil, id < view.nextLedger { return .sealed(term.next) }
        // Seal a new replica with the view's term, so that a deposed primary cannot commit through it. Mutate the
        // replica in place, because a second reference would copy the whole ledger on every append.
        var records: [JournalRecord] = []
        defer { write(records) }
        if replicas[id] == nil {
            replicas[id] = Replica(id: id)
            if let ledger = view?.ledger(id) { replicas[id]?.sealTerm(ledger.term, into: &records) }
        }
        let response = change(&replicas[id, default: Replica(id: id)], &records)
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
        write([.dropped(id)])
        node.history.bufferUntilCommitted(.dropped(id)) { _ in nil }
        node.platform.discard(DeferredRelease(replicas.removeValue(forKey: id)))
    }

    // MARK: Views

    /// Restores the previous process's view, which may be outdated. Its terms and ledger removals still apply, so that
    /// a deposed primary cannot commit through a local replica. The current view later decides which replicas are
    /// needed.
    func restoreView(_ view: View) {
        self.view = view
        sealReplicas(by: view)
    }

    func sealReplica(_ id: LedgerID, _ term: Term, _ records: inout [JournalRecord]) {
        replicas[id]?.sealTerm(term, into: &records)
    }

    private func sealReplicas(by view: View) {
        var records: [JournalRecord] = []
        for id in replicas.keys.sorted() {
            if let ledger = view.ledger(id) { replicas[id]?.sealTerm(ledger.term, into: &records) }
        }
        write(records)
    }

    /// Seals the replicas with the view's terms, and drops the replicas that the view no longer lists once they have
    /// been offered.
    func install(_ view: View) {
        markUnlistedReplicasOrphaned(by: view, after: self.view)
        self.view = view
        reconciled = reconciled.filter { view.ledger($0.key) != nil }
        for ledger in view.ledgers where ledger.isHeld(by: node.name) { reconciled[ledger.id] = ledger.term }
        sealReplicas(by: view)
        recoverStrandedReplicas(view)
        for id in replicas.keys.sorted() where view.ledger(id) == nil && id < view.nextLedger && orphans[id] == nil {
            dropReplica(id)
        }
        // An unreadable replica no longer matters once other nodes have enough replicas.
        closed = closed.filter { id, _ in
            view.ledger(id).map { mayPrimaryNeedReplica($0, view) } ?? (id >= view.nextLedger)
        }
        // A new primary may not have the entries that the old primary adopted.
        offeredUpTo.removeAll()
        for id in pendingOffers.sorted() { offerLogTailToPrimary(id) }
        dropUnlistedReplicas(view)
    }

    /// Drops the unlisted replicas that have nothing to offer and whose ledgers have enough other replicas.
    private func dropUnlistedReplicas(_ view: View) {
        for id in replicas.keys.sorted() where !pendingOffers.contains(id) && orphans[id] == nil {
            guard let ledger = view.ledger(id), !mayPrimaryNeedReplica(ledger, view) else { continue }
            dropReplica(id)
        }
    }

    /// Returns whether a primary relies on the local replica, or may soon do so.
    func mayPrimaryNeedReplica(_ ledger: LedgerAssignment, _ view: View) -> Bool {
        if ledger.isHeld(by: node.name) || shouldKeepSpareReplica(ledger, view) { return true }
        // A learner is not listed yet, but its primary may rely on its acknowledgements from this term, or from a later
        // term if this view is outdated.
        return replicas[ledger.id].map { $0.followedTerm >= ledger.term } ?? false
    }

    /// Returns whether the ledger is under-replicated. An unlisted local replica is then worth keeping: it may soon be
    /// the last one, and it would catch up quickly as a learner.
    private func shouldKeepSpareReplica(_ ledger: LedgerAssignment, _ view: View) -> Bool {
        ledger.replicas.count < Int(view.settings.copies)
    }

    /// Removes and returns the replica of a ledger that this node becomes the primary of. Returns an empty copy if
    /// there is none.
    func takeCopy(of id: LedgerID) -> LedgerCopy {
        pendingOffers.remove(id)
        orphans[id] = nil
        return replicas.removeValue(forKey: id)?.copy ?? LedgerCopy(id: id)
    }

    /// Turns a ledger that now has another primary into a backup replica, and offers its tail to that primary.
    func handleDeposed(_ copy: LedgerCopy) {
        replicas[copy.id] = Replica(copy)
        pendingOffers.insert(copy.id)
        if let view { recoverStrandedReplicas(view) }
        offerLogTailToPrimary(copy.id)
    }

    /// Offers the entries that may exist only here to the ledger's primary, and retries until the primary confirms
    /// them.
    private func offerLogTailToPrimary(_ id: LedgerID) {
        guard let replica = replicas[id], orphans[id] == nil, let ledger = view?.ledger(id),
            ledger.primary.name != node.name
        else { return }
        if ledger.isHeld(by: node.name) {
            // The primary of a listed backup replica detects the difference itself, and takes the tail.
            pendingOffers.remove(id)
            return
        }
        let tail = replica.uncommittedEntries(after: offeredUpTo[id] ?? 0)
        guard let end = tail.entries.last?.position.sequence else { return finishOffer(id) }
        guard let primary = node.links.peers[ledger.primary.name] else { return retryOffer(id) }
        let request = OfferRequest(ledger: id, tail: tail.entries)
        node.rpc.call(.offerEntries, request, at: primary, within: .seconds(2)) { [self] result in
            handleOfferResponse(id, upTo: end, isComplete: tail.isWhole, result)
        }
    }

    /// Handles the primary's response to an offer. A long tail takes several rounds.
    private func handleOfferResponse(
        _ id: LedgerID, upTo end: UInt64, isComplete: Bool, _ result: Result<Bool, PeerError>
    ) {
        guard pendingOffers.contains(id) else { return }
        guard case .success(true) = result else { return retryOffer(id) }
        if isComplete {
            finishOffer(id)
        } else {
            offeredUpTo[id] = end
            offerLogTailToPrimary(id)
        }
    }

    private func finishOffer(_ id: LedgerID) {
        pendingOffers.remove(id)
        guard let view, let ledger = view.ledger(id), shouldKeepSpareReplica(ledger, view) else {
            return dropReplica(id)
        }
    }

    private func retryOffer(_ id: LedgerID) {
        _ = node.scheduler.schedule(after: .milliseconds(500)) { [self] in
            if pendingOffers.contains(id) { offerLogTailToPrimary(id) }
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
