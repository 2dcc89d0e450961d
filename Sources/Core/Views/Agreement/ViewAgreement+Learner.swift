import ApusPrimitives

extension ViewAgreement {
    mutating func bootstrapCluster(
        _ cluster: ClusterID, settings: ClusterSettings, with storedLedgers: [(id: LedgerID, term: Term)]
    ) {
        guard record.view == nil else { return }
        let home = storedLedgers.first ?? (id: LedgerID(1), term: Term(0))
        // Stored ledgers stem from a cluster whose views are lost, and other nodes may hold more of its tasks. The jumps
        // of a forced view make those nodes merge their replicas instead of deleting them.
        let jump = storedLedgers.isEmpty ? nil : ForcedJump(salt: cluster.low)
        // The other ledgers get a founder that no longer exists, so that they only finish their tasks.
        let ledgers = ([home] + storedLedgers.dropFirst()).sorted { $0.id < $1.id }.map { id, term in
            LedgerAssignment(
                id: id, term: Term(term.rawValue &+ (jump?.jump ?? 1)), primary: myself.replica, secondaries: [],
                founder: id == home.id ? myself.replica : StoreHolder(name: myself.id.name, store: StoreID(0)))
        }
        adoptDecidedView(
            View(
                number: jump?.jump ?? 1, cluster: cluster, members: [myself], voters: [myself.voter], ledgers: ledgers,
                nextLedger: LedgerID((ledgers.last?.id ?? home.id).rawValue &+ 1 &+ (jump?.ledgerJump ?? 0)),
                shards: Array(repeating: home.id, count: Limits.keyShards), settings: settings),
            at: .zero)
    }

    /// Handles a view that a peer reports as decided.
    mutating func handleDecidedView(_ view: View, from name: NodeName, at now: Instant, into effects: inout [Effect]) {
        do throws(ViewError) {
            try view.validate()
        } catch {
            effects.append(.rejected(.invalidView(error), from: name))
            return
        }
        guard let known = record.view else {
            // This node has no view yet, so check whether the received view lists its disk. If so, an earlier process
            // of this node was admitted, but exited before it received the view. This node must then use the view,
            // because the majority may need its vote.
            let isListed = view.members.contains { $0.voter == myself.voter }
            guard settings.joinsFirstView || isListed else { return }
            adoptDecidedView(view, at: now)
            return
        }
        guard view.cluster == known.cluster else {
            effects.append(.rejected(.foreignCluster(view.cluster), from: name))
            return
        }
        if view.number > known.number {
            adoptDecidedView(view, at: now)
        } else if view.number == known.number, view != known {
            effects.append(.rejected(.conflictingView(number: view.number, digest: view.digest), from: name))
        }
    }

    /// Records a decided view in the voter record. Voting on the following view can start immediately, but the
    /// `.install` effect is emitted only once the record is on disk.
    mutating func adoptDecidedView(_ view: View, at now: Instant) {
        record.view = view
        record.promised = nil
        record.accepted = nil
        writes.markDirty()
        // Drop the Paxos replies that are waiting for a disk write. The view is decided, so the replies are no longer
        // needed, and the votes that they report may never be written.
        writes.dropDeferredVotes()
        attempt = nil
        desired = nil
        proposeAt = nil
        failures = 0
        highestRound = 0
        confirmation.discardVoterReports()
        claimed = nil
        claimAt = nil
        peers.removeGenerations(exceptFor: view.voters)
        confirmation.scheduleConfirmationRequest(at: view.member(myself.id) != nil ? nil : now)
        writes.deferUntilDurable(.install(view))
    }

    mutating func install(_ view: View, at now: Instant, into effects: inout [Effect]) {
        installed = view
        effects.append(.install(view))
        let isNewest = record.view?.number == view.number
        if view.member(myself.id) != nil {
            if confirmation.markConfirmedIfNeeded() { effects.append(.confirmed) }
            endColdStart(at: now, into: &effects)
            scheduleProposalIfNeeded(at: now)
        } else if isNewest, isMajority(confirmation.voters) {
            confirmRestartByMajority(at: now, into: &effects)
        }
    }

    func replyToViewRequest(_ message: ViewMessage, into effects: inout [Effect]) {
        let known = record.view?.number ?? 0
        let reply: ViewMessage
        if let view = record.view, message.isRequestFromNode(lackingViewNumber: view.number) {
            reply = makeMessage(.decided(view), viewNumber: view.number)
        } else {
            let requester = message.sender.id.generation
            reply = makeMessage(.current(requester: requester, isRunning: confirmation.isRunning), viewNumber: known)
        }
        effects.append(.send(reply, to: message.sender.id.name, address: message.sender.address))
    }

    /// Requests view `number` from a peer if it is newer than the known view. Requests for one number are rate-limited.
    /// A lost request is repeated when a peer mentions the number again.
    mutating func fetchViewIfNewer(
        number: UInt64, from name: NodeName, address: Address, at now: Instant, into effects: inout [Effect]
    ) {
        let known = record.view?.number ?? 0
        guard number > known, name != myself.id.name else { return }
        if let lastFetch, lastFetch.number >= number, now - lastFetch.at < settings.fetchInterval { return }
        lastFetch = (number, now)
        effects.append(.send(makeMessage(.wantView, viewNumber: known), to: name, address: address))
    }

    // MARK: Confirmation after a restart

    mutating func requestRestartConfirmation(at now: Instant, into effects: inout [Effect]) {
        guard !isConfirmed, let view = record.view else { return confirmation.scheduleConfirmationRequest(at: nil) }
        confirmation.scheduleConfirmationRequest(at: now + settings.confirmationInterval)
        // If this voter accepted a proposal before it restarted, schedule a ballot to finish that decision. A majority
        // may already have chosen the proposed view.
        if record.accepted != nil, proposeAt == nil, attempt == nil {
            proposeAt = now + decisionTimeout + rankDelay * rank
        }
        for voter in view.voters where voter.name != myself.id.name {
            guard let address = address(of: voter.name) else { continue }
            effects.append(.send(makeMessage(.wantView, viewNumber: view.number), to: voter.name, address: address))
        }
        countRestartConfirmation(from: myself.voter, at: now, into: &effects)
    }

    mutating func handleRestartConfirmation(
        _ message: ViewMessage, requester: Generation, isSenderRunning: Bool, at now: Instant,
        into effects: inout [Effect]
    ) {
        guard let view = record.view, requester == myself.id.generation else { return }
        guard (1...view.number).contains(message.number) else {
            let sender = message.sender
            fetchViewIfNewer(
                number: message.number, from: sender.id.name, address: sender.address, at: now, into: &effects)
            return
        }
        let isVoter = view.voters.contains(message.sender.voter)
        if isVoter, isSenderRunning {
            confirmation.recordRunningVoter()
            if isConfirmed { endColdStart(at: now, into: &effects) }
        }
        countRestartConfirmation(from: message.sender.voter, at: now, into: &effects)
    }

    private mutating func countRestartConfirmation(
        from voter: StoreHolder, at now: Instant, into effects: inout [Effect]
    ) {
        guard let view = record.view, view.voters.contains(voter), confirmation.addReportIfNew(from: voter) else {
            return
        }
        guard isMajority(confirmation.voters), installed?.number == view.number else { return }
        confirmRestartByMajority(at: now, into: &effects)
    }

    /// Confirms that this process's view is current, after a majority of the voters has reported no later view. If none
    /// of those voters was running, the whole cluster was down, and the cold start wait for all voters begins.
    private mutating func confirmRestartByMajority(at now: Instant, into effects: inout [Effect]) {
        guard confirmation.markConfirmedIfNeeded() else { return }
        effects.append(.confirmed)
        guard confirmation.beginColdStartIfNeeded(until: now + settings.coldStartTimeout) else {
            return scheduleProposalIfNeeded(at: now)
        }
        endColdStartIfAllVotersPresent(at: now, into: &effects)
    }

    /// Ends the wait for all voters after a full cluster restart, if every voter has responded or is alive according to
    /// gossip. A voter that lost its disk counts as present, because waiting cannot restore the disk.
    mutating func endColdStartIfAllVotersPresent(at now: Instant, into effects: inout [Effect]) {
        guard coldStartUntil != nil, let view = record.view else { return }
        let areAllPresent = view.voters.allSatisfy { voter in
            voter.name == myself.id.name || confirmation.voters.contains(voter) || peers[voter.name]?.isAlive ?? false
        }
        if areAllPresent { endColdStart(at: now, into: &effects) }
    }

    mutating func endColdStart(at now: Instant, into effects: inout [Effect]) {
        guard confirmation.endColdStartIfActive() else { return }
        effects.append(.coldStartEnded)
        scheduleProposalIfNeeded(at: now)
    }

    private mutating func scheduleProposalIfNeeded(at now: Instant) {
        if desired != nil, isVoter, attempt == nil, proposeAt == nil { proposeAt = now + rankDelay * rank }
    }
}

extension ViewMessage {
    /// Returns whether this message is a request whose sender does not have view number `known` yet. A Paxos request
    /// for view n + 1 shows that its sender has view n.
    fileprivate func isRequestFromNode(lackingViewNumber known: UInt64) -> Bool {
        switch body {
        case .prepare, .propose: number <= known
        case .wantView: number < known
        case .promise, .accepted, .reject, .decided, .current: false
        }
    }
}
