public import ApusPrimitives

/// The state machine that agrees on views, so that each view number identifies exactly one view (rule R1). Runs one
/// instance of single-decree Paxos (Lamport, "Paxos Made Simple", 2001) per view number.
///
/// The voters of view n choose view n + 1. Each voter is a proposer, an acceptor and a learner, while other nodes are
/// only learners. `ViewPlanner` computes the content of a proposal, which the caller passes in as `.desired`. Paxos may
/// choose a proposal that is stale by then.
///
/// Every event enters through `handle`. A successful ballot takes these steps:
///
/// | Phase | Proposer sends | Receiver | Proposer counts |
/// | --- | --- | --- | --- |
/// | 1: prepare | `beginBallot` | `handlePrepare` | `countPromise` |
/// | 2: propose | `countPromise` | `handleProposal` | `countAcceptance` |
/// | decision | `announceDecidedView` | `handleDecidedView`, then `install` | |
///
/// ## Invariants
///
/// 1. The number of `record.view` only increases. `installed` is that view or an earlier one, and is on disk.
/// 2. The promise, the accepted view, the running ballot and the tiebreak claim all concern the successor of
///    `record.view`. `adoptDecidedView` discards them together.
/// 3. Until then, the promised ballot never decreases, and a view is accepted only in the promised ballot. A proposer
///    has promised its own ballot or a higher one.
/// 4. A vote is sent or counted only when it is on disk. Only voters of `record.view` count, each once per phase.
/// 5. A proposer proposes the view of the highest ballot that its quorum has accepted, and `desired` only if there is
///    no such view.
///
/// ## Behavior
///
/// - **Durability.** `record` changes in memory immediately, and `.persist` requests that it be written. Votes and
///   `.install` effects that depend on the record are deferred until `.persisted` reports that ticket or a later one.
///   This includes a voter's vote in its own ballot. Tickets increase, and several writes may be in flight, but an
///   older record must never replace a newer one on disk.
/// - **Identity.** Votes count by name and disk, regardless of generation. A node with a wiped disk neither proposes
///   nor votes until a view lists the new disk.
/// - **Proposer order.** If it has a desired view, the living voter of rank r (by name) starts a ballot after r times
///   `rankDelay`, unless a view is decided first. A voter that votes in another node's ballot gives that ballot time to
///   finish. Failed ballots back off exponentially with jitter. A voter that has accepted a view which remains
///   undecided eventually proposes that view, even without a desired view.
/// - **Slow networks and disks.** All delays and timeouts scale with the measured voting latency (`VotingPace`).
///   Unanswered vote requests are repeated at the unscaled timeout.
/// - **Lagging nodes.** A request about an older view gets the newer view in response, and a node that learns of a
///   newer view fetches it. A node installs any later view, even one that is already obsolete.
/// - **Restart.** `isConfirmed` is false until a majority of the voters of the node's last view have reported to *this
///   process* that they know no later view, or an installed view lists this generation. Until then, the node must run
///   no tasks, but it votes immediately. If none of the responding voters was running, the whole cluster was down. In
///   such a *cold start*, the node's own proposals wait until all voters of the view are present or
///   `Settings.coldStartTimeout` has passed. The wait lets the longest replicas become primaries, and prevents the
///   removal of nodes that are only slow to start.
/// - **Tiebreaks, exited voters and forced views.** See `ViewAgreement+WithoutMajority.swift`.
/// - **Deviations from Paxos.** A proposer that gets no majority in time starts a higher ballot, even if no voter has
///   rejected it. A voter accepts only a legal successor of its own view (`View.validate(after:)`).
public struct ViewAgreement: Sendable {
    /// The state of a ballot that this node is running.
    private struct Attempt: Sendable {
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

    public let myself: Member
    let settings: Settings
    /// The current voter record, which may not be on disk yet.
    public private(set) var record: VoterRecord
    /// The newest view that is both decided and on disk. Nil if the node has not joined a cluster.
    public private(set) var installed: View?
    /// Whether this process has confirmed that its view is current, and so may run tasks. See "Restart" in the type's
    /// documentation.
    public var isConfirmed: Bool { confirmation.isConfirmed }
    /// The time until which this node's proposals wait for all voters after a full cluster restart (a cold start). Nil
    /// if no cold start is in progress.
    public var coldStartUntil: Instant? { confirmation.coldStartUntil }

    /// The number of a view that a minority of the nodes forced on its own, or 0 if there is none. While this node's
    /// view number is lower, its majority may skip ahead to a higher number to override the forced view.
    public var numberToOutbid: UInt64 = 0

    private var random: SeededGenerator
    private(set) var peers = VoterLiveness()
    private var writes = VoterRecordWrites()
    /// The view that this node proposes, unless Paxos requires it to propose one that was already accepted.
    private var desired: View?

    private var attempt: Attempt?
    private var pace = VotingPace()
    /// When this node starts its next ballot. Nil if none is scheduled.
    private var proposeAt: Instant?
    /// The number of consecutive failed ballots, which determines the backoff.
    private var failures = 0
    /// The highest ballot round seen in the current Paxos instance.
    private var highestRound: UInt64 = 0

    private var confirmation = RestartConfirmation()
    private var lastFetch: (number: UInt64, at: Instant)?

    /// The view number that this process has claimed in the registry to break a two-voter tie. Nil if it holds no
    /// claim.
    var claimed: UInt64?
    /// The time of the next attempt to reserve the next view number in the registry, which breaks a tie between two
    /// voters. Nil if no attempt is needed.
    var claimAt: Instant?

    /// Creates the state machine from a node's stored voter record.
    ///
    /// - Parameters:
    ///   - myself: This process. Its generation must already be in `record` and on disk.
    ///   - record: The voter record from the data directory, which may be empty only for a new directory. The in-memory
    ///     record of a replaced state machine in the same process is also safe to pass, because the record is written
    ///     again before anything depends on it.
    ///   - installed: The view that the replaced state machine had installed, which may be older than the record's
    ///     view. If nil, the record's view is used.
    public init(
        myself: Member, record: VoterRecord, installed: View? = nil, settings: Settings = Settings(), seed: UInt64
    ) {
        self.myself = myself
        self.record = record
        self.record.generation = myself.id.generation
        self.settings = settings
        random = SeededGenerator(seed: seed)
        self.installed = installed ?? record.view
        guard let view = record.view else { return }
        confirmation.scheduleConfirmationRequest(at: .zero)
        if view.number > self.installed?.number ?? 0 { writes.deferUntilDurable(.install(view)) }
    }

    // MARK: Events

    /// The latest time at which the caller must send `.tick`. Nil if nothing is scheduled.
    public var nextDeadline: Instant? {
        [proposeAt, attempt?.deadline, attempt?.resendAt, confirmation.nextRequest, claimAt, coldStartUntil]
            .compactMap { $0 }.min()
    }

    public mutating func handle(_ event: Event, at now: Instant, into effects: inout [Effect]) {
        switch event {
        case .found(let cluster, let settings, let stored): bootstrapCluster(cluster, settings: settings, with: stored)
        case .received(let message): receive(message, at: now, into: &effects)
        case .persisted(let ticket): writes.markDurable(upTo: ticket)
        case .viewNumberSeen(let number, let name, let address):
            fetchViewIfNewer(number: number, from: name, address: address, at: now, into: &effects)
        case .peers(let all): updatePeers(all, at: now, into: &effects)
        case .desired(let view): setDesiredView(view, at: now)
        case .claimGranted(let number): recordGrantedTieBreakClaim(viewNumber: number, at: now)
        case .force(let view): forceView(view, at: now, into: &effects)
        case .tick: break
        }
        scheduleOrCancelTieBreakClaim(at: now)
        runActionsWhoseRecordIsDurable(at: now, into: &effects)
        performDueActions(at: now, into: &effects)
        runActionsWhoseRecordIsDurable(at: now, into: &effects)
        if let ticket = writes.nextWriteTicketIfDirty() { effects.append(.persist(record, ticket: ticket)) }
        if InvariantChecks.isEnabled { assertInvariants() }
    }

    /// Runs the actions whose deadlines have passed.
    private mutating func performDueActions(at now: Instant, into effects: inout [Effect]) {
        if let due = confirmation.nextRequest, now >= due { requestRestartConfirmation(at: now, into: &effects) }
        if let coldStartUntil, now >= coldStartUntil { endColdStart(at: now, into: &effects) }
        if let claimAt, now >= claimAt { requestTieBreakClaim(at: now, into: &effects) }
        if let attempt, now >= attempt.deadline { abandonBallot(at: now) }
        if let attempt, now >= attempt.resendAt { requestMissingVotes(at: now, into: &effects) }
        if let proposeAt, now >= proposeAt { beginBallot(at: now, into: &effects) }
    }

    private mutating func runActionsWhoseRecordIsDurable(at now: Instant, into effects: inout [Effect]) {
        while let action = writes.takeActionWhoseRecordIsDurable() {
            switch action {
            case .send(let message, let name, let address): effects.append(.send(message, to: name, address: address))
            case .count(let message): handlePaxosMessage(message, at: now, into: &effects)
            case .install(let view): install(view, at: now, into: &effects)
            }
        }
    }

    private mutating func receive(_ message: ViewMessage, at now: Instant, into effects: inout [Effect]) {
        if let mine = record.view?.cluster, let theirs = message.cluster, mine != theirs {
            effects.append(.rejected(.foreignCluster(theirs), from: message.sender.id.name))
            return
        }
        recordGeneration(of: message.sender)
        switch message.body {
        case .decided(let view): handleDecidedView(view, from: message.sender.id.name, at: now, into: &effects)
        case .wantView: replyToViewRequest(message, into: &effects)
        case .current(let requester, let isRunning):
            handleRestartConfirmation(
                message, requester: requester, isSenderRunning: isRunning, at: now, into: &effects)
        case .prepare, .promise, .propose, .accepted, .reject: handlePaxosMessage(message, at: now, into: &effects)
        }
    }

    /// Handles a Paxos message. The message counts toward the vote only if it is about the next view, and both its
    /// sender and this node are voters.
    private mutating func handlePaxosMessage(_ message: ViewMessage, at now: Instant, into effects: inout [Effect]) {
        guard let view = record.view, message.number == view.number &+ 1 else {
            handlePaxosMessageForOtherView(message, at: now, into: &effects)
            return
        }
        guard isVoter, view.voters.contains(message.sender.voter) else { return }
        recordVoteLatency(message, of: view, at: now)
        switch message.body {
        case .prepare(let ballot): handlePrepare(ballot, from: message.sender, at: now)
        case .propose(let ballot, let view):
            handleProposal(view, in: ballot, from: message.sender, at: now, into: &effects)
        case .promise(let ballot, let accepted):
            countPromise(for: ballot, acceptedView: accepted, from: message.sender.voter, at: now, into: &effects)
        case .accepted(let ballot): countAcceptance(of: ballot, from: message.sender.voter, at: now, into: &effects)
        case .reject(let ballot, let promised): handleBallotRejected(ballot, inFavorOf: promised, at: now)
        case .decided, .wantView, .current: break
        }
    }

    private mutating func handlePaxosMessageForOtherView(
        _ message: ViewMessage, at now: Instant, into effects: inout [Effect]
    ) {
        let known = record.view?.number ?? 0
        if message.number > known {
            // The sender is voting on view `message.number`, so it must have the view before that. Fetch that view if
            // this node lacks it.
            let sender = message.sender
            fetchViewIfNewer(
                number: message.number &- 1, from: sender.id.name, address: sender.address, at: now, into: &effects)
            return
        }
        switch message.body {
        case .prepare, .propose: replyToViewRequest(message, into: &effects)
        // Late votes are normal, because a majority decides without waiting for the remaining voters.
        case .promise, .accepted, .reject, .decided, .wantView, .current: break
        }
    }

    // MARK: Proposer

    /// Sets the view that this node should propose, and schedules a ballot. Nil withdraws the proposal. A ballot reads
    /// this value only after Paxos phase 1, so all calls until then share one ballot.
    private mutating func setDesiredView(_ view: View?, at now: Instant) {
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

    private mutating func beginBallot(at now: Instant, into effects: inout [Effect]) {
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
        handlePrepare(ballot, from: sender, at: now)
    }

    /// Sends the request of the current phase to the other voters that have not responded to it.
    ///
    /// The request is repeated at the unscaled phase timeout. One slow vote can raise the timeout to 10 s, and a lost
    /// message would then leave a primary that has accepted its own replacement without a permit for that long.
    private mutating func requestMissingVotes(at now: Instant, into effects: inout [Effect]) {
        guard let view = record.view, let attempt else { return }
        self.attempt?.resendAt = now + settings.phaseTimeout
        let message = makeMessage(attempt.request, viewNumber: view.number &+ 1)
        for voter in view.voters where voter.name != myself.id.name && !attempt.votes.contains(voter) {
            guard let address = address(of: voter.name) else { continue }
            effects.append(.send(message, to: voter.name, address: address))
        }
        sendToExitedVoters(message, except: attempt.votes, into: &effects)
    }

    private mutating func countPromise(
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

    private mutating func countAcceptance(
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

    /// Sends a decided view to all members of the old and the new view. Other nodes learn its number by gossip.
    func announceDecidedView(_ view: View, into effects: inout [Effect]) {
        let old = record.view?.members.map(\.id.name) ?? []
        let names = Set(old).union(view.members.map(\.id.name)).subtracting([myself.id.name])
        for name in names.indexSorted() {
            guard let address = peers[name]?.address ?? view.member(name)?.profile.peer ?? address(of: name) else {
                continue
            }
            effects.append(.send(makeMessage(.decided(view), viewNumber: view.number), to: name, address: address))
        }
        sendToExitedVoters(makeMessage(.decided(view), viewNumber: view.number), into: &effects)
    }

    private mutating func handleBallotRejected(_ ballot: Ballot, inFavorOf promised: Ballot, at now: Instant) {
        highestRound = max(highestRound, promised.round)
        guard attempt?.ballot == ballot else { return }
        abandonBallot(at: now)
    }

    // MARK: Acceptor

    /// Handles a prepare request (Paxos phase 1). A repeated request gets another response, because the first response
    /// may have been lost.
    private mutating func handlePrepare(_ ballot: Ballot, from sender: ViewMessage.Sender, at now: Instant) {
        guard ballot.name == sender.id.name else { return }
        if let promised = record.promised, ballot < promised {
            replyWhenDurable(to: sender, with: .reject(ballot, promised: promised))
            return
        }
        recordPromise(ballot)
        replyWhenDurable(to: sender, with: .promise(ballot, accepted: record.accepted))
        postponeOwnProposal(inFavorOf: ballot, at: now)
    }

    /// Handles a proposal (Paxos phase 2), and accepts the view if it is valid and no higher ballot was promised.
    private mutating func handleProposal(
        _ view: View, in ballot: Ballot, from sender: ViewMessage.Sender, at now: Instant, into effects: inout [Effect]
    ) {
        guard ballot.name == sender.id.name, let current = record.view else { return }
        if let promised = record.promised, ballot < promised {
            replyWhenDurable(to: sender, with: .reject(ballot, promised: promised))
            return
        }
        if let accepted = record.accepted, accepted.ballot == ballot {
            guard accepted.view == view else {
                effects.append(.rejected(.conflictingProposal(ballot), from: sender.id.name))
                return
            }
        } else {
            do throws(ViewError) {
                try view.validate(after: current)
            } catch {
                effects.append(.rejected(.invalidView(error), from: sender.id.name))
                return
            }
            recordPromise(ballot)
            invariant(
                record.promised == ballot, "a view is accepted in ballot \(ballot), which is not the promised one")
            record.accepted = AcceptedView(ballot: ballot, view: view)
            writes.markDirty()
        }
        replyWhenDurable(to: sender, with: .accepted(ballot))
        postponeOwnProposal(inFavorOf: ballot, at: now)
    }

    private mutating func recordPromise(_ ballot: Ballot) {
        invariant(record.promised.map { $0 <= ballot } ?? true, "the promise would go back to ballot \(ballot)")
        highestRound = max(highestRound, ballot.round)
        guard record.promised != ballot else { return }
        record.promised = ballot
        writes.markDirty()
    }

    /// Sends a reply to a proposer once the current voter record is on disk. If the proposer is this node, the reply is
    /// counted locally instead.
    private mutating func replyWhenDurable(to proposer: ViewMessage.Sender, with body: ViewMessage.Body) {
        guard let view = record.view else { return }
        let message = makeMessage(body, viewNumber: view.number &+ 1)
        if proposer.id == myself.id {
            writes.deferUntilDurable(.count(message))
        } else {
            writes.deferUntilDurable(.send(message, to: proposer.id.name, address: proposer.address))
        }
    }

    /// Returns this voter's reply to a node's request for the permit to start tasks.
    ///
    /// The reply uses the in-memory voter record. A view that this voter has accepted therefore affects permits at
    /// once, before the vote is written to disk and sent.
    public func permitReply(to request: PermitRequest) -> PermitReply {
        PermitReply(
            number: request.number, disk: myself.profile.disk, verdict: PermitPolicy.verdict(on: request, given: record)
        )
    }

    // MARK: Learner

    /// Handles a view that a peer reports as decided.
    private mutating func handleDecidedView(
        _ view: View, from name: NodeName, at now: Instant, into effects: inout [Effect]
    ) {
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

    private mutating func install(_ view: View, at now: Instant, into effects: inout [Effect]) {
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

    private func replyToViewRequest(_ message: ViewMessage, into effects: inout [Effect]) {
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
    private mutating func fetchViewIfNewer(
        number: UInt64, from name: NodeName, address: Address, at now: Instant, into effects: inout [Effect]
    ) {
        let known = record.view?.number ?? 0
        guard number > known, name != myself.id.name else { return }
        if let lastFetch, lastFetch.number >= number, now - lastFetch.at < settings.fetchInterval { return }
        lastFetch = (number, now)
        effects.append(.send(makeMessage(.wantView, viewNumber: known), to: name, address: address))
    }

    private mutating func bootstrapCluster(
        _ cluster: ClusterID, settings: ClusterSettings, with storedLedgers: [(id: LedgerID, term: Term)]
    ) {
        guard record.view == nil else { return }
        let home = storedLedgers.first ?? (id: LedgerID(1), term: Term(0))
        // Stored ledgers stem from a cluster whose views are lost, and other nodes may hold more of its tasks. The jumps
        // of a forced view make those nodes merge their replicas instead of deleting them.
        let jump = storedLedgers.isEmpty ? nil : ForcedJump(salt: cluster.low)
        // The other ledgers get a founder that no longer exists, so that they only finish their tasks.
        let ledgers = ([home] + storedLedgers.dropFirst()).indexSorted { $0.id < $1.id }.map { id, term in
            LedgerAssignment(
                id: id, term: Term(term.rawValue &+ (jump?.jump ?? 1)), primary: myself.replica, secondaries: [],
                founder: id == home.id ? myself.replica : StoreHolder(name: myself.id.name, store: StoreID(0)))
        }
        // The terms may have jumped before, and no term may exceed the view number (`LedgerPlan.foundingTerm`).
        adoptDecidedView(
            View(
                number: ledgers.map(\.term.rawValue).max() ?? 1, cluster: cluster, members: [myself],
                voters: [myself.voter], ledgers: ledgers,
                nextLedger: LedgerID((ledgers.last?.id ?? home.id).rawValue &+ 1 &+ (jump?.ledgerJump ?? 0)),
                shards: Array(repeating: home.id, count: Limits.keyShards), settings: settings),
            at: .zero)
    }

    // MARK: Ballot timing

    /// Whether this node may start a ballot. The node may always propose a view that it has already accepted. To
    /// propose a new view, the node must have confirmed that its view is current, and must not be waiting for voters
    /// after a full cluster restart.
    var mayPropose: Bool { record.accepted != nil || desired != nil && confirmation.isRunning }

    /// This node's position in the order of proposers: the number of living voters whose names sort before this node's
    /// name.
    private var rank: Int {
        guard let voters = record.view?.voters else { return 0 }
        return voters.count { $0.name < myself.id.name && peers[$0.name]?.isAlive ?? true }
    }

    /// The interval by which each voter starts its ballot later than the previous voter in name order, scaled to the
    /// measured voting latency.
    private var rankDelay: Duration { settings.rankDelay * pace.factor }
    private var decisionTimeout: Duration { settings.decisionTimeout * pace.factor }
    private var phaseTimeout: Duration { settings.phaseTimeout * pace.factor }

    private mutating func scheduleProposalIfNeeded(at now: Instant) {
        if desired != nil, isVoter, attempt == nil, proposeAt == nil { proposeAt = now + rankDelay * rank }
    }

    /// Delays this node's next ballot so that another voter's ballot can finish.
    ///
    /// If the other ballot stalls after this node has accepted its view, this node proposes that view itself, because a
    /// majority may already have chosen it. This happens even if this node has no change of its own to propose.
    private mutating func postponeOwnProposal(inFavorOf ballot: Ballot, at now: Instant) {
        guard ballot.name != myself.id.name, attempt == nil, isVoter else { return }
        guard desired != nil || record.accepted != nil else { return }
        proposeAt = now + decisionTimeout + rankDelay * rank
    }

    private mutating func abandonBallot(at now: Instant) {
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

    /// Abandons the current ballot and schedules a new one without backoff. Called when the required quorum has
    /// changed.
    mutating func restartBallot(at now: Instant) {
        guard isVoter, mayPropose else { return }
        attempt = nil
        failures = 0
        proposeAt = now + rankDelay * rank
    }

    private mutating func recordVoteLatency(_ message: ViewMessage, of view: View, at now: Instant) {
        let (ballot, isProposal): (Ballot, Bool)
        switch message.body {
        case .promise(let voted, _): (ballot, isProposal) = (voted, false)
        case .accepted(let voted): (ballot, isProposal) = (voted, true)
        case .reject, .prepare, .propose, .decided, .wantView, .current: return
        }
        pace.recordVote(
            ballot, isProposal: isProposal, by: message.sender.voter, majoritySize: view.majority,
            baseTimeout: settings.phaseTimeout, at: now)
    }

    // MARK: Confirmation after a restart

    private mutating func requestRestartConfirmation(at now: Instant, into effects: inout [Effect]) {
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

    private mutating func handleRestartConfirmation(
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
    private mutating func endColdStartIfAllVotersPresent(at now: Instant, into effects: inout [Effect]) {
        guard coldStartUntil != nil, let view = record.view else { return }
        let areAllPresent = view.voters.allSatisfy { voter in
            voter.name == myself.id.name || confirmation.voters.contains(voter) || peers[voter.name]?.isAlive ?? false
        }
        if areAllPresent { endColdStart(at: now, into: &effects) }
    }

    private mutating func endColdStart(at now: Instant, into effects: inout [Effect]) {
        guard confirmation.endColdStartIfActive() else { return }
        effects.append(.coldStartEnded)
        scheduleProposalIfNeeded(at: now)
    }

    // MARK: Voters and quorums

    /// Whether this node, identified by name and disk, votes on the next view.
    public var isVoter: Bool { record.view?.voters.contains(myself.voter) ?? false }

    /// Returns whether `votes` are a majority of the voters of `record.view`.
    private func isMajority(_ votes: [StoreHolder]) -> Bool {
        guard let view = record.view else { return false }
        return votes.count >= view.majority
    }

    /// Returns whether `votes` decide a view: they are a majority, or the vote of one of two voters that may decide
    /// alone.
    private func isQuorum(_ votes: [StoreHolder]) -> Bool {
        isMajority(votes) || votes == [myself.voter] && mayDecideAlone
    }

    private mutating func updatePeers(_ knownPeers: [Peer], at now: Instant, into effects: inout [Effect]) {
        let couldBefore = mayDecideWithoutLivingMajority
        peers.updatePeers(knownPeers, voters: record.view?.voters ?? [])
        endColdStartIfAllVotersPresent(at: now, into: &effects)
        if !couldBefore, mayDecideWithoutLivingMajority { restartBallot(at: now) }
    }

    private mutating func recordGeneration(of sender: ViewMessage.Sender) {
        guard record.view?.voters.contains(sender.voter) ?? false else { return }
        peers.recordGeneration(sender.id.generation, of: sender.voter)
    }

    private func makeMessage(_ body: ViewMessage.Body, viewNumber number: UInt64) -> ViewMessage {
        let sender = ViewMessage.Sender(id: myself.id, disk: myself.profile.disk, address: myself.profile.peer)
        return ViewMessage(cluster: record.view?.cluster, sender: sender, number: number, body: body)
    }

    private func address(of name: NodeName) -> Address? {
        peers[name]?.address ?? record.view?.member(name)?.profile.peer
    }

    // MARK: Invariants

    /// Asserts that the current ballot, the restart confirmations and the tiebreak claim are consistent with
    /// `record.view`.
    private func assertInvariants() {
        let voters = record.view?.voters ?? []
        func areDistinctVoters(_ votes: [StoreHolder]) -> Bool {
            Set(votes).count == votes.count && votes.allSatisfy(voters.contains)
        }
        invariant(areDistinctVoters(confirmation.voters), "\(confirmation.voters) confirm a view with voters \(voters)")
        invariant(
            claimed == nil || claimed == record.view.map { $0.number &+ 1 }, "the claim is not for the next view number"
        )
        guard let attempt else { return }
        invariant(areDistinctVoters(attempt.votes), "\(attempt.votes) vote in a view with voters \(voters)")
        invariant(
            record.promised.map { $0 >= attempt.ballot } ?? false,
            "this voter has not promised its own ballot \(attempt.ballot)")
    }
}
