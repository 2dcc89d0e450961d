import ApusPeers
import ApusPrimitives
import ApusTaskLedger
import ApusViews
import ApusWire

/// Manages the secondaries of ledgers that this node stores. These include the local copies of ledgers for which
/// this node used to be the primary.
actor Replicas: NodeActor {
    nonisolated let node: NodeContext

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
    /// For each ledger, the latest term in which the ledger's primary is known to have held every entry of this node's
    /// replica.
    var reconciled: [LedgerID: Term] = [:]  // Bound: at most one entry per ledger of the view.
    /// The ledgers whose local replica has an unreadable journal record. Such a replica stays offline until a primary
    /// sends a full copy. See `StoredJournal`.
    private var closed: [LedgerID: StoredLedgers.Unreadable]  // Bound: at most one entry per ledger in the journal.
    private(set) var view: View?
    private(set) var verification = ReplicaVerification()
    /// The number of requests that each replica has handled.
    private(set) var requestCounts: [LedgerID: UInt64] = [:]  // Bound: at most one entry per key of `replicas`.
    /// For each ledger whose full copy is being received, the arrival time of the latest part.
    private var receivedAt: [LedgerID: Instant] = [:]  // Bound: at most one entry per key of `replicas`.

    /// Creates this node's set of secondaries.
    ///
    /// - Parameter recovered: The replicas recovered from the journal. This node may have been the primary of some of
    ///   these ledgers before it restarted, so it sends their uncommitted entries to the current primaries.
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
        closed.keys.indexSorted().compactMap { id in
            closed[id].map {
                "\(node.name) has taken its replica of some tasks (ledger \(id)) offline, because \($0.description); it is waiting for another replica. If none exists, "
                    + "stop \(node.name) and run `apus journal repair` to continue without that record"
            }
        }
    }

    var ledgers: [LedgerID] { replicas.keys.indexSorted() }
    var copies: [LedgerCopy] { ledgers.compactMap { replicas[$0]?.copy } }
    func ledgerCopy(of id: LedgerID) -> LedgerCopy? { replicas[id]?.copy }
    /// Whether a primary is sending a full copy. Reading this property also abandons transfers that have timed out.
    var isReceiving: Bool {
        for id in receivedAt.keys.indexSorted() {
            guard let at = receivedAt[id], node.now - at > Limits.incomingCopyTimeout else { continue }
            receivedAt[id] = nil
            replicas[id]?.discardIncomingCopy()
        }
        return replicas.values.contains(where: \.isReceiving)
    }

    func writeToJournal(_ records: [JournalRecord]) {
        if !records.isEmpty { node.ledgerWriter.onLoop { $0.write(records) } }
    }

    func updatePayload(of task: TaskID, in ledger: LedgerID, _ update: TaskPayload.Update) {
        replicas[ledger]?.updatePayload(of: task, update)
    }

    /// Frees old entries and expired keys. A replica otherwise frees keys only when it gets new ones, which a full node
    /// does not.
    func freeMemory(keepingRecentBytes bytes: Int) {
        for id in ledgers {
            replicas[id]?.limitRecentEntries(toBytes: bytes)
            replicas[id]?.removeExpiredKeys(at: node.now, upTo: node.configuration.tasksPerSlice)
        }
    }

    // MARK: Requests from primaries

    /// Appends entries to a replica, and calls `reply` once the acknowledged state is durable.
    func handle(_ request: AppendRequest, _ reply: @escaping @Sendable (ReplicaReply) -> Void) {
        guard mayAcceptPrimaryRequest(request.ledger, in: request.term),
            !startRecoveryIfEntriesAreMissing(of: request.ledger, at: request.gaps, inTerm: request.term),
            view?.ledger(request.ledger)?.hasReplica(on: node.name) == true || admitsPart(ofCopy: request.ledger)
        else { return }
        let response = applyPrimaryRequest(toReplica: request.ledger, term: request.term) {
            $0.handle(request, into: &$1)
        }
        verification.recordReply(response, to: request)
        if case .held = response { markReplicaInSync(request.ledger, in: request.term) }
        replyWhenDurable(response, reply)
    }

    func handle(_ request: CopyRequest, _ reply: @escaping @Sendable (ReplicaReply) -> Void) {
        guard mayAcceptPrimaryRequest(request.ledger, in: request.term) else { return }
        guard admitsPart(ofCopy: request.ledger) else { return }
        receivedAt[request.ledger] = request.isLast ? nil : node.now
        let response = applyPrimaryRequest(toReplica: request.ledger, term: request.term) {
            $0.handle(request, into: &$1)
        }
        if case .held = response {
            verification.markVerified(request.ledger)
            markReplicaInSync(request.ledger, in: request.term)
        }
        replyWhenDurable(response, reply)
    }

    /// Returns whether a new replica may keep growing. If not, discards the incomplete copy.
    private func admitsPart(ofCopy id: LedgerID) -> Bool {
        if node.queue.onLoop({ $0.capacity.admitsPart(ofCopy: id, on: $0) }) { return true }
        node.platform.discard(DeferredRelease(replicas[id]?.incoming))
        replicas[id]?.discardIncomingCopy()
        return false
    }

    /// Records that this node's replica of ledger `id` matches the primary's log. Such a replica has no entries that
    /// the primary lacks. It must not be dropped, because the primary counts it as one of the ledger's copies.
    private func markReplicaInSync(_ id: LedgerID, in term: Term) {
        closed[id] = nil
        pendingOffers.remove(id)
        reconciled[id] = term
    }

    /// Returns whether this node should process a replication request from a ledger's primary. Returns false if the
    /// disk is congested, if the ledger does not fit, or if the tasks in the local replica must be recovered first. The request then gets no
    /// response, so the primary picks another secondary.
    private func mayAcceptPrimaryRequest(_ id: LedgerID, in term: Term) -> Bool {
        guard orphans[id] == nil, !mustAwaitView(forLedger: id, beforeFollowing: term) else { return false }
        guard !node.queue.onLoop({ $0.capacity.refusesLedger(id) }) else { return false }
        guard node.isDiskCongested else { return true }
        node.ignore(
            "the disk of \(node.name) cannot keep up with writes", at: .replica,
            effect: "other nodes will store their replicas on a different node")
        return false
    }

    private func replyWhenDurable(_ response: ReplicaReply, _ reply: @escaping @Sendable (ReplicaReply) -> Void) {
        switch response {
        case .held, .sealed, .mismatch:
            node.ledgerWriter.onLoop { $0.whenDurable { reply(response) } }
        case .copying:
            // An intermediate part of a full copy does not need to be durable before the reply. If the disk has a write
            // backlog, wait anyway, to slow the sender down. A growing backlog would delay this node's acknowledgements
            // to other primaries, and they would move their replicas to another node.
            let isBehind = node.ledgerWriter.onLoop { $0.isBehind }
            if isBehind { node.ledgerWriter.onLoop { $0.whenDurable { reply(response) } } } else { reply(response) }
        }
    }

    /// Applies a primary's request to a replica, creating the replica if needed, and journals the resulting records.
    ///
    /// - Parameter term: The term of the requesting primary.
    private func applyPrimaryRequest(
        toReplica id: LedgerID, term: Term, using applyRequest: (inout Replica, inout [JournalRecord]) -> ReplicaReply
    ) -> ReplicaReply {
        // Reject the request if this node is itself the ledger's primary. A request from another node cannot make this
        // node give up that role; only a new cluster view can.
        if let own = node.queue.onLoop({ $0.owner.term(of: id) }) { return .sealed(own) }
        // Reject the request if the ledger has been removed from the cluster view. The removal is permanent, so the
        // sender is an outdated primary.
        if let view, view.ledger(id) == nil, id < view.nextLedger { return .sealed(term.next) }
        // A newly created replica starts at the term that the view lists for the ledger, so that it rejects primaries
        // of earlier terms. The replica is mutated in place, because a second reference to it would make every append
        // copy the whole ledger.
        var records: [JournalRecord] = []
        defer { writeToJournal(records) }
        if !replicas.keys.contains(id) {
            replicas[id] = Replica(id: id)
            if let ledger = view?.ledger(id) { replicas[id]?.sealTerms(below: ledger.term, into: &records) }
        }
        requestCounts[id, default: 0] += 1
        var committed: UInt64 = 0
        func apply(to replica: inout Replica) -> ReplicaReply {
            let response = applyRequest(&replica, &records)
            let tasks = replica.copy.state.tasks
            for record in records { node.history.bufferUntilCommitted(record) { tasks[$0] } }
            if replica.hasSuperseded { node.platform.discard(DeferredRelease(replica.takeSupersededCopy())) }
            committed = replica.copy.committed
            return response
        }
        let response = apply(to: &replicas[id, default: Replica(id: id)])
        node.history.onLoop { $0.applyCommittedEntries(of: id, upTo: committed) }
        return response
    }

    func dropReplica(_ id: LedgerID) {
        closed[id] = nil
        pendingOffers.remove(id)
        orphans[id] = nil
        requestCounts[id] = nil
        guard replicas[id] != nil else { return }
        writeToJournal([.dropped(id)])
        node.history.bufferUntilCommitted(.dropped(id)) { _ in nil }
        node.platform.discard(DeferredRelease(replicas.removeValue(forKey: id)))
    }

    // MARK: Views

    /// Restores the cluster view that this node saved before it restarted. The view may be outdated, but the failovers
    /// and ledger removals that it records are still valid. The local replicas use them to reject primaries that have
    /// been replaced. No replica is dropped until the current view arrives.
    func restoreView(_ view: View) {
        self.view = view
        sealReplicas(withTermsOf: view)
    }

    func sealReplica(_ id: LedgerID, withTerm term: Term, appendingTo records: inout [JournalRecord]) {
        replicas[id]?.sealTerms(below: term, into: &records)
    }

    private func sealReplicas(withTermsOf view: View) {
        var records: [JournalRecord] = []
        for id in replicas.keys.indexSorted() {
            if let ledger = view.ledger(id) { replicas[id]?.sealTerms(below: ledger.term, into: &records) }
        }
        writeToJournal(records)
    }

    /// Applies a new view. The replicas start rejecting primaries of earlier terms. Replicas that the view no longer
    /// lists are dropped, once any entries that exist only here have been sent to a primary.
    func install(_ view: View) {
        markUnlistedReplicasOrphaned(by: view, after: self.view)
        self.view = view
        if let member = view.member(node.identity) { verification.install(view, as: member) }
        reconciled = reconciled.filter { view.ledger($0.key) != nil }
        for ledger in view.ledgers where ledger.hasReplica(on: node.name) { reconciled[ledger.id] = ledger.term }
        sealReplicas(withTermsOf: view)
        startRecoveringOrphanedReplicas(in: view)
        for id in replicas.keys.indexSorted() where view.ledger(id) == nil && id < view.nextLedger && orphans[id] == nil
        {
            dropReplica(id)
        }
        // Stop tracking an unreadable replica once the ledger has enough replicas on other nodes.
        closed = closed.filter { id, _ in
            view.ledger(id).map { isListedOrSpare($0, in: view) } ?? (id >= view.nextLedger)
        }
        // Send uncommitted entries from the start again, because a new primary may lack the entries that the old
        // primary received.
        offeredUpTo.removeAll()
        for id in pendingOffers.indexSorted() { sendLogTailToPrimary(of: id) }
    }

    /// Removes and returns the local replica of a ledger, because this node is becoming that ledger's primary. Returns
    /// an empty copy if there is no local replica.
    func takeReplicaForPromotion(of id: LedgerID) -> LedgerCopy {
        pendingOffers.remove(id)
        orphans[id] = nil
        requestCounts[id] = nil
        verification.markVerified(id)
        return replicas.removeValue(forKey: id)?.copy ?? LedgerCopy(id: id)
    }

    /// Keeps a ledger that this node no longer owns as a secondary, and sends its uncommitted entries to the new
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
            // The view lists this node as a secondary, so there is no need to send the entries. During normal
            // replication, the primary notices any entries that it lacks and fetches them.
            pendingOffers.remove(id)
            return
        }
        let tail = replica.uncommittedEntries(after: offeredUpTo[id] ?? 0)
        guard let lastSentSequence = tail.entries.last?.position.sequence else {
            pendingOffers.remove(id)
            return
        }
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
            pendingOffers.remove(id)
        } else {
            offeredUpTo[id] = lastSentSequence
            sendLogTailToPrimary(of: id)
        }
    }

    private func retrySendingLogTail(of id: LedgerID) {
        _ = node.scheduler.schedule(after: .milliseconds(500)) { [self] in
            if pendingOffers.contains(id) { sendLogTailToPrimary(of: id) }
        }
    }

    /// Returns this node's state of the ledgers, whether it is their primary or holds a replica.
    func report(on ledgers: [LedgerID], for caller: NodeName) -> ReplicaReport {
        var report = ReplicaReport(positions: [], primaries: [])
        for id in ledgers {
            let (owned, term, isFollower) = node.queue.onLoop {
                ($0.owner.ledgerCopy(of: id), $0.owner.term(of: id), $0.owner.isReplicating(id, to: caller))
            }
            let last = (owned ?? replicas[id]?.copy)?.last ?? .start
            report.positions.append(
                ReplicaPosition(
                    ledger: id, replica: StoreHolder(name: node.name, store: node.profile.store), term: last.term,
                    sequence: last.sequence, isVerified: verification.isVerified(id) && closed[id] == nil))
            guard let owned, let term else { continue }
            report.primaries?.append(
                ReplicaReport.Primary(ledger: id, term: term, isCallerFollower: isFollower, gaps: owned.gaps))
        }
        return report
    }
}

extension Limits {
    /// How long an incoming full copy may stall before it is abandoned.
    static let incomingCopyTimeout = Duration.seconds(60)
}
