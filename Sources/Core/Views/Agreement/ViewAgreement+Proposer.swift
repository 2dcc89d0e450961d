import ApusPrimitives

extension ViewAgreement {
    /// The state of a ballot that this node is running.
    struct Attempt: Sendable {
        enum Phase: Sendable {
            case preparing(best: AcceptedView?)
            case proposing(View)
        }

        var ballot: Ballot
        var phase: Phase
        /// The distinct voters that have voted in the current phase.
        var votes: [StoreHolder] = []
        /// When the current phase times out.
        var deadline: Instant
        /// When the request of the current phase is sent again.
        var resendAt = Instant.distantFuture

        var request: ViewMessage.Body {
            switch phase {
            case .preparing: .prepare(ballot)
            case .proposing(let view): .propose(ballot, view)
            }
        }
    }

    /// Sets the view that this node should propose, and schedules a ballot. Nil withdraws the proposal. A ballot reads
    /// this value only after Paxos phase 1, so all calls until then share one ballot.
    mutating func setDesiredView(_ view: View?, at now: Instant) {
        guard let current = record.view, let view,
            view.number == current.number &+ 1 || view.isForced(after: current)
        else {
            desired = nil
            if record.accepted == nil { proposeAt = nil }
            return
        }
        desired = view
        guard isVoter, mayPropose, attempt == nil else { return }
        if proposeAt == nil { proposeAt = now + rankDelay * rank }
    }

    /// Abandons the current ballot and schedules a new one without backoff. Called when the required quorum has
    /// changed.
    mutating func restartBallot(at now: Instant) {
        guard isVoter, mayPropose else { return }
        attempt = nil
        failures = 0
        proposeAt = now + rankDelay * rank
    }

    /// This node's position in the order of proposers: the number of living voters whose names sort before this node's
    /// name.
    var rank: Int {
        guard let voters = record.view?.voters else { return 0 }
        return voters.count { $0.name < myself.id.name && peers[$0.name]?.isAlive ?? true }
    }

    /// Delays this node's next ballot so that another voter's ballot can finish.
    ///
    /// If the other ballot stalls after this node has accepted its view, this node proposes that view itself, because a
    /// majority may already have chosen it. This happens even if this node has no change of its own to propose.
    mutating func postponeOwnProposal(inFavorOf ballot: Ballot, at now: Instant) {
        guard ballot.name != myself.id.name, attempt == nil, isVoter else { return }
        guard desired != nil || record.accepted != nil else { return }
        proposeAt = now + decisionTimeout + rankDelay * rank
    }

    mutating func beginBallot(at now: Instant, into effects: inout [Effect]) {
        proposeAt = nil
        guard isVoter, attempt == nil, mayPropose else { return }
        highestRound = max(highestRound, record.promised?.round ?? 0)
        guard highestRound < .max else { return }
        highestRound += 1
        let ballot = Ballot(round: highestRound, generation: myself.id.generation, name: myself.id.name)
        invariant(record.promised.map { $0 < ballot } ?? true, "the new ballot \(ballot) does not exceed the promise")
        attempt = Attempt(ballot: ballot, phase: .preparing(best: nil), deadline: now + phaseTimeout)
        pace.recordVoteRequest(ballot, isProposal: false, at: now)
        requestMissingVotes(at: now, into: &effects)
        let sender = makeMessage(.prepare(ballot), viewNumber: 0).sender
        handlePrepare(ballot, from: sender, at: now, into: &effects)
    }

    mutating func countPromise(
        for ballot: Ballot, acceptedView accepted: AcceptedView?, from voter: StoreHolder, at now: Instant,
        into effects: inout [Effect]
    ) {
        guard var attempt, attempt.ballot == ballot, case .preparing(var best) = attempt.phase,
            !attempt.votes.contains(voter), let current = record.view
        else { return }
        do throws(ViewError) {
            // This node may have to propose the view, and no voter would accept an illegal one.
            try accepted?.view.validate(after: current)
        } catch {
            return effects.append(.rejected(.invalidView(error), from: voter.name))
        }
        if let accepted, best.map({ $0.ballot < accepted.ballot }) ?? true { best = accepted }
        attempt.votes.append(voter)
        attempt.phase = .preparing(best: best)
        self.attempt = attempt
        guard isQuorum(attempt.votes) else { return }

        // Paxos requires proposing any view that a lower ballot may have chosen.
        guard let view = best?.view ?? desired else {
            // There is nothing to propose, because the caller withdrew its view during phase 1. If this node accepted
            // another view after sending its own phase 1 response, a later ballot proposes that view.
            abandonBallot(at: now)
            return
        }
        attempt.phase = .proposing(view)
        attempt.votes = []
        attempt.deadline = now + phaseTimeout
        pace.recordVoteRequest(ballot, isProposal: true, at: now)
        self.attempt = attempt
        requestMissingVotes(at: now, into: &effects)
        let sender = makeMessage(.propose(ballot, view), viewNumber: 0).sender
        handleProposal(view, in: ballot, from: sender, at: now, into: &effects)
    }

    mutating func countAcceptance(
        of ballot: Ballot, from voter: StoreHolder, at now: Instant, into effects: inout [Effect]
    ) {
        guard var attempt, attempt.ballot == ballot, case .proposing(let view) = attempt.phase,
            !attempt.votes.contains(voter)
        else { return }
        attempt.votes.append(voter)
        self.attempt = attempt
        guard isQuorum(attempt.votes) else { return }
        announceDecidedView(view, into: &effects)
        adoptDecidedView(view, at: now)
    }

    mutating func handleBallotRejected(_ ballot: Ballot, inFavorOf promised: Ballot, at now: Instant) {
        highestRound = max(highestRound, promised.round)
        guard attempt?.ballot == ballot else { return }
        abandonBallot(at: now)
    }

    mutating func abandonBallot(at now: Instant) {
        attempt = nil
        let doublings = min(failures, 16)
        failures += 1
        let pause = min(settings.backoff * pace.factor * (1 << doublings), settings.maximumBackoff).nanoseconds
        guard pause > 0 else {
            proposeAt = now
            return
        }
        proposeAt = now + .nanoseconds(Int64.random(in: pause / 2...pause, using: &random)) + rankDelay * rank
    }

    /// Sends the request of the current phase to the other voters that have not responded to it.
    ///
    /// The request is repeated at the unscaled phase timeout. One slow vote can raise the timeout to 10 s, and a lost
    /// message would then leave a primary that has accepted its own replacement without a permit for that long.
    mutating func requestMissingVotes(at now: Instant, into effects: inout [Effect]) {
        guard let view = record.view, let attempt else { return }
        self.attempt?.resendAt = now + settings.phaseTimeout
        let message = makeMessage(attempt.request, viewNumber: view.number &+ 1)
        for voter in view.voters where voter.name != myself.id.name && !attempt.votes.contains(voter) {
            guard let address = address(of: voter.name) else { continue }
            effects.append(.send(message, to: voter.name, address: address))
        }
        sendToExitedVoters(message, except: attempt.votes, into: &effects)
    }

    /// Sends a decided view to all members of the old and the new view. Other nodes learn its number by gossip.
    func announceDecidedView(_ view: View, into effects: inout [Effect]) {
        let old = record.view?.members.map(\.id.name) ?? []
        let names = Set(old).union(view.members.map(\.id.name)).subtracting([myself.id.name])
        for name in names.sorted() {
            guard let address = peers[name]?.address ?? view.member(name)?.profile.peer ?? address(of: name) else {
                continue
            }
            effects.append(.send(makeMessage(.decided(view), viewNumber: view.number), to: name, address: address))
        }
        sendToExitedVoters(makeMessage(.decided(view), viewNumber: view.number), into: &effects)
    }
}
