import ApusPeers
import ApusPrimitives
import ApusTaskLedger
import ApusViews

/// The ledgers that this node backs up, and those that it has lost and still has something of.
///
/// `@unchecked`: only touched on the loop.
final class Replicas: @unchecked Sendable {
    let node: NodeContext

    /// By number; never iterated without sorting.
    private(set) var replicas: [LedgerID: Replica] = [:]  // Bound: ledgers of the view, and old copies.
    /// Copies of ledgers that this node was primary of: what only they may hold is offered to the new primary.
    var pendingOffers: Set<LedgerID> = []  // Bound: `replicas`.
    /// Up to where the tail was offered to the present primary.
    private var offeredUpTo: [LedgerID: UInt64] = [:]  // Bound: `replicas`.
    /// Copies all of which is offered: see `Replicas+Orphans`.
    var orphans: [LedgerID: OrphanedCopy] = [:]  // Bound: `replicas`.
    /// In which term the ledger is known to have had all that the copy here holds.
    var reconciled: [LedgerID: Term] = [:]  // Bound: ledgers of the view.
    /// Ledgers of which the journal holds what cannot be read, until a whole copy comes. See `StoredJournal`.
    private var closed: [LedgerID: StoredLedgers.Unreadable]  // Bound: what the journal had.
    private(set) var view: View?
    /// When the last part of a whole copy came.
    private var receivedAt: [LedgerID: Instant] = [:]  // Bound: `replicas`.

    /// - Parameter recovered: what the journal held. This node may have been primary of some: what only it may hold is
    ///   offered, as after a takeover.
    init(_ node: NodeContext, recovered: [LedgerCopy], closed: [StoredLedgers.Unreadable]) {
        self.node = node
        self.closed = Dictionary(closed.map { ($0.ledger, $0) }, uniquingKeysWith: { first, _ in first })
        for copy in recovered {
            replicas[copy.id] = Replica(recovered: copy)
            pendingOffers.insert(copy.id)
        }
    }

    /// Whether the copy here is not to be served: it would lack what was accepted.
    func isClosed(_ id: LedgerID) -> Bool { closed[id] != nil }

    /// What a person should know of them.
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
    func copy(of id: LedgerID) -> LedgerCopy? { replicas[id]?.copy }
    /// About how many bytes the copies take.
    var liveCost: Int { replicas.values.reduce(0) { $0 + $1.copy.state.liveCost } }
    /// A primary is sending a whole copy. One that has sent nothing for long has given up.
    var isReceiving: Bool {
        for id in receivedAt.keys.sorted() {
            guard let at = receivedAt[id], node.now - at > Limits.incomingCopyTimeout else { continue }
            receivedAt[id] = nil
            replicas[id]?.abandonIncoming()
        }
        return replicas.values.contains(where: \.isReceiving)
    }

    func write(_ records: [JournalRecord]) {
        if !records.isEmpty { node.ledgerWriter.write(records) }
    }

    // MARK: Requests of primaries

    /// `reply` is called once what it says is durable.
    func handle(_ request: AppendRequest, _ reply: @escaping @Sendable (ReplicaReply) -> Void) {
        guard mayFollow(request.ledger, in: request.term) else { return }
        let response = updateReplica(request.ledger, forTerm: request.term) { $0.handle(request, into: &$1) }
        if case .held = response { markReconciled(request.ledger, in: request.term) }
        whenDurable(response, reply)
    }

    func handle(_ request: CopyRequest, _ reply: @escaping @Sendable (ReplicaReply) -> Void) {
        guard mayFollow(request.ledger, in: request.term) else { return }
        receivedAt[request.ledger] = request.isLast ? nil : node.now
        let response = updateReplica(request.ledger, forTerm: request.term) { $0.handle(request, into: &$1) }
        if case .held = response { markReconciled(request.ledger, in: request.term) }
        whenDurable(response, reply)
    }

    /// The copy has what the primary has, which counts on it from now on: there is nothing to offer, and nothing to be dropped.
    private func markReconciled(_ id: LedgerID, in term: Term) {
        closed[id] = nil
        pendingOffers.remove(id)
        reconciled[id] = term
    }

    /// A disk that does not keep up: silence, so that the primary looks for another backup. So it does while others are to
    /// have what the copy here holds.
    private func mayFollow(_ id: LedgerID, in term: Term) -> Bool {
        guard orphans[id] == nil, !awaitsView(id, from: term) else { return false }
        guard node.ledgerWriter.isCongested else { return true }
        node.ignore(
            "the disk of \(node.name) cannot keep up with writes", at: .replica,
            "other nodes will store their replicas on a different node")
        return false
    }

    private func whenDurable(_ response: ReplicaReply, _ reply: @escaping @Sendable (ReplicaReply) -> Void) {
        switch response {
        case .held, .sealed, .mismatch:
            node.ledgerWriter.whenDurable { reply(response) }
        case .copying:
            // Nothing counts before the last part: the primary may go on sending, but not faster than the disk writes. What
            // this node acknowledges to other primaries would wait behind it, and they would release it.
            let isBehind = node.ledgerWriter.isBehind
            if isBehind { node.ledgerWriter.whenDurable { reply(response) } } else { reply(response) }
        }
    }

    /// - Parameter term: of who asks.
    private func updateReplica(
        _ id: LedgerID, forTerm term: Term, _ change: (inout Replica, inout [JournalRecord]) -> ReplicaReply
    ) -> ReplicaReply {
        // The primary of a ledger does not follow another one: a view makes it step down first.
        if let own = node.components.queue.onLoop({ $0.term(of: id) }) { return .sealed(own) }
        // A ledger that the view does not list any more is gone for good, and so is a node that still serves it.
        if let view, view.ledger(id) == nil, id < view.nextLedger { return .sealed(term.next) }
        // A copy that begins here is bound by the view like one that was there when it was installed: a late primary must
        // not commit by it.
        // In place: a second reference would copy the whole ledger at every append.
        var records: [JournalRecord] = []
        defer { write(records) }
        if replicas[id] == nil {
            replicas[id] = Replica(id: id)
            if let ledger = view?.ledger(id) { replicas[id]?.seal(ledger.term, into: &records) }
        }
        let response = change(&replicas[id, default: Replica(id: id)], &records)
        for record in records { node.history.observe(record) { replicas[id]?.copy.state[$0] } }
        node.history.commit(id, upTo: replicas[id]?.copy.committed ?? 0)
        if replicas[id]?.hasSuperseded == true { node.discard(DeferredRelease(replicas[id]?.takeSuperseded())) }
        return response
    }

    func drop(_ id: LedgerID) {
        closed[id] = nil
        pendingOffers.remove(id)
        orphans[id] = nil
        guard replicas[id] != nil else { return }
        write([.dropped(id)])
        node.history.observe(.dropped(id)) { _ in nil }
        node.discard(DeferredRelease(replicas.removeValue(forKey: id)))
    }

    // MARK: Views

    /// The view of the process before this one, maybe long out of date: what it bound the copies to still binds them, and
    /// what was not there any more then is not there now. A late primary of before must not commit by a copy here. What the
    /// copies are good for the present view will tell.
    func restoreView(_ view: View) {
        self.view = view
        seal(by: view)
    }

    func sealReplica(_ id: LedgerID, _ term: Term, _ records: inout [JournalRecord]) {
        replicas[id]?.seal(term, into: &records)
    }

    private func seal(by view: View) {
        var records: [JournalRecord] = []
        for id in replicas.keys.sorted() {
            if let ledger = view.ledger(id) { replicas[id]?.seal(ledger.term, into: &records) }
        }
        write(records)
    }

    /// Seals what the view gives a higher term, and forgets what it does not list any more once it was offered.
    func install(_ view: View) {
        markUnlisted(by: view, after: self.view)
        self.view = view
        reconciled = reconciled.filter { view.ledger($0.key) != nil }
        for ledger in view.ledgers where ledger.isHeld(by: node.name) { reconciled[ledger.id] = ledger.term }
        seal(by: view)
        recoverStrandedReplicas(view)
        for id in replicas.keys.sorted() where view.ledger(id) == nil && id < view.nextLedger && orphans[id] == nil {
            drop(id)
        }
        // Once others have enough copies nobody misses what cannot be read here.
        closed = closed.filter { id, _ in view.ledger(id).map { mayBeNeeded($0, view) } ?? (id >= view.nextLedger) }
        // A new primary may not have adopted what the old one took.
        offeredUpTo.removeAll()
        for id in pendingOffers.sorted() { offerTail(id) }
        dropUnlisted(view)
    }

    /// A copy that no view lists, and that has nothing to offer, is of no use once there are enough others.
    private func dropUnlisted(_ view: View) {
        for id in replicas.keys.sorted() where !pendingOffers.contains(id) && orphans[id] == nil {
            guard let ledger = view.ledger(id), !mayBeNeeded(ledger, view) else { continue }
            drop(id)
        }
    }

    /// Whether somebody counts on the copy here, or soon may.
    func mayBeNeeded(_ ledger: LedgerAssignment, _ view: View) -> Bool {
        if ledger.isHeld(by: node.name) || isSpare(ledger, view) { return true }
        // A learner in transit is not listed yet: its primary may count on what it was told in this term.
        // Or in a later one, if this view is late.
        return replicas[ledger.id].map { $0.followedTerm >= ledger.term } ?? false
    }

    /// Whether the copy here, which no view lists any more, may be the last one soon: the ledger has fewer than it should have.
    /// As a learner this node would lack little.
    private func isSpare(_ ledger: LedgerAssignment, _ view: View) -> Bool {
        ledger.replicas.count < Int(view.settings.copies)
    }

    /// This node's copy of a ledger that it is primary of from now on; an empty one if it has none.
    func takeCopy(of id: LedgerID) -> LedgerCopy {
        pendingOffers.remove(id)
        orphans[id] = nil
        return replicas.removeValue(forKey: id)?.copy ?? LedgerCopy(id: id)
    }

    /// A ledger that this node served has another primary.
    func handleDeposed(_ copy: LedgerCopy) {
        replicas[copy.id] = Replica(copy)
        pendingOffers.insert(copy.id)
        if let view { recoverStrandedReplicas(view) }
        offerTail(copy.id)
    }

    /// Offers what may be known here only to the ledger's primary, until it says that it has it.
    private func offerTail(_ id: LedgerID) {
        guard let replica = replicas[id], orphans[id] == nil, let ledger = view?.ledger(id),
            ledger.primary.name != node.name
        else { return }
        if ledger.isHeld(by: node.name) {
            // Listed as a backup: the primary's own requests find the difference, and take the tail.
            pendingOffers.remove(id)
            return
        }
        let tail = replica.tail(after: offeredUpTo[id] ?? 0)
        guard let end = tail.entries.last?.position.sequence else { return finishOffer(id) }
        guard let primary = node.peers[ledger.primary.name] else { return retryOffer(id) }
        let request = OfferRequest(ledger: id, tail: tail.entries)
        node.call(.offerEntries, request, at: primary, within: .seconds(2)) { [self] result in
            handleOfferResponse(id, upTo: end, isComplete: tail.isWhole, result)
        }
    }

    /// A long tail takes several rounds.
    private func handleOfferResponse(
        _ id: LedgerID, upTo end: UInt64, isComplete: Bool, _ result: Result<Bool, PeerError>
    ) {
        guard pendingOffers.contains(id) else { return }
        guard case .success(true) = result else { return retryOffer(id) }
        if isComplete {
            finishOffer(id)
        } else {
            offeredUpTo[id] = end
            offerTail(id)
        }
    }

    private func finishOffer(_ id: LedgerID) {
        pendingOffers.remove(id)
        guard let view, let ledger = view.ledger(id), isSpare(ledger, view) else { return drop(id) }
    }

    private func retryOffer(_ id: LedgerID) {
        _ = node.scheduler.schedule(after: .milliseconds(500)) { [self] in
            if pendingOffers.contains(id) { offerTail(id) }
        }
    }

    /// How long the copies are, for a takeover.
    func positions(of ledgers: [LedgerID]) -> [ReplicaPosition] {
        let me = StoreHolder(name: node.name, store: node.profile.store)
        return ledgers.compactMap { id in
            guard let copy = replicas[id]?.copy else { return nil }
            return ReplicaPosition(ledger: id, replica: me, term: copy.last.term, sequence: copy.last.sequence)
        }
    }
}

extension Limits {
    /// A whole copy of which no part has come for so long will not be finished.
    static let incomingCopyTimeout = Duration.seconds(60)
}
