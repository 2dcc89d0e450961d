public import ApusPrimitives

/// The state machine that agrees on views, so that each view number identifies exactly one view (rule R1). Runs one
/// instance of single-decree Paxos (Lamport, "Paxos Made Simple", 2001) per view number.
///
/// The voters of view n choose view n + 1. Each voter is an acceptor (`ViewAgreement+Acceptor`), a proposer
/// (`+Proposer`) and a learner (`+Learner`), while other nodes are only learners. `ViewPlanner` computes the content of
/// a proposal, which the caller passes in as `.desired`. Paxos may choose a proposal that is stale by then.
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
/// - **Deviations from Paxos.** A proposer that gets no majority in time starts a higher ballot instead of resending
///   its messages. A voter accepts only a legal successor of its own view (`View.validate(after:)`).
public struct ViewAgreement: Sendable {
    public enum Event: Sendable {
        /// Bootstraps a cluster that contains only this node. Ignored if the node already has a view.
        ///
        /// `storedLedgers` are the ledgers that the node's journal already holds, each with the highest term that it
        /// has seen. The first of them gets the key shards.
        case found(ClusterID, ClusterSettings, storedLedgers: [(id: LedgerID, term: Term)] = [])
        case received(ViewMessage)
        /// The disk write that `.persist` requested with this ticket number, or a later write, has completed.
        case persisted(ticket: UInt64)
        /// A node of the same cluster reported the number of its view.
        case viewNumberSeen(viewNumber: UInt64, from: NodeName, address: Address)
        /// The current list of all nodes that gossip knows.
        case peers([Peer])
        /// The view that `ViewPlanner` has computed to follow the installed view, or nil if no change is needed. The
        /// view has the next number, or outbids a forced view (`ForcedViews.swift`). The caller must send this event again after every
        /// `.install`, because a view with an outdated number is dropped.
        case desired(View?)
        /// The response to `.claim`: this node has reserved the next view number in the registry, and may decide that
        /// view alone. The registry still has the view's marker key, so it has lost no earlier reservation.
        case claimGranted(number: UInt64)
        /// An operator declared that the missing voters will not return, so this view takes effect without a vote. The
        /// view must come from `ViewPlanner.recoveryView`.
        case force(View)
        /// The time in `nextDeadline` has passed. Sending this event early is harmless.
        case tick
    }

    public enum Effect: Hashable, Sendable {
        /// Requests that the record be written and synced. The caller then sends `.persisted(ticket:)`.
        case persist(VoterRecord, ticket: UInt64)
        case send(ViewMessage, to: NodeName, address: Address)
        /// Requests that the message be applied to the record in the voter's data directory (`ExitedVoter.handle`). The
        /// caller passes the reply to `.received`, or drops the message if it cannot lock that directory.
        case deliverToExitedVoter(ExitedVoter, ViewMessage)
        /// The view is decided and stored on this node's disk. View numbers increase, but may skip values.
        case install(View)
        /// This process has confirmed that its view is current, so `isConfirmed` is now true.
        case confirmed
        /// The wait for all voters after a full cluster restart is over, so voters that are still missing may be
        /// removed.
        case coldStartEnded
        /// Requests that this view number be claimed in the registry to break a tie between two voters
        /// (`TieBreaker.Event.claim`). The effect repeats until the claim is granted or no longer needed.
        case claim(number: UInt64, marker: UInt64)
        /// A peer's message was invalid and was ignored. The caller should log the reason.
        case rejected(Rejection, from: NodeName)
    }

    /// The newest generation of a node, according to gossip.
    public struct Peer: Hashable, Sendable {
        public var id: NodeID
        public var disk: StoreID
        public var address: Address
        /// Whether gossip considers the node alive. Suspects count as alive.
        public var isAlive: Bool
        /// Whether this node's own machine confirmed the peer's exit, or the peer announced that it left. Evidence from
        /// another machine does not count, because a firewall can make a process there appear to have exited.
        public var hasLocalExitProof: Bool

        public init(id: NodeID, disk: StoreID, address: Address, isAlive: Bool, hasLocalExitProof: Bool = false) {
            self.id = id
            self.disk = disk
            self.address = address
            self.isAlive = isAlive
            self.hasLocalExitProof = hasLocalExitProof
        }

        var name: NodeName { id.name }
        var voter: StoreHolder { StoreHolder(name: id.name, store: disk) }
    }

    public enum Rejection: Hashable, Sendable {
        /// The sender belongs to another cluster.
        case foreignCluster(ClusterID)
        case invalidView(ViewError)
        /// A peer has a different view with the same number as this node's view. Either consensus failed, or one of the
        /// views was forced without a majority.
        case conflictingView(number: UInt64, digest: UInt64)
        /// Two different views were proposed in one ballot.
        case conflictingProposal(Ballot)
    }

    public struct Settings: Hashable, Sendable {
        /// The interval that staggers the voters' ballots: voters are ordered by name, and each starts this much later
        /// than the previous one. The default suits a data center, as do the default timeouts and backoff. `VotingPace`
        /// scales the delays for slower networks.
        public var rankDelay: Duration
        /// How long a voter waits for another node's ballot to be decided after voting in that ballot.
        public var decisionTimeout: Duration
        /// How long a proposer waits for a majority in each phase.
        public var phaseTimeout: Duration
        /// The base delay after a failed ballot, which doubles with each failure up to `maximumBackoff`. Jitter reduces
        /// each delay to a random value between 50% and 100%.
        public var backoff: Duration
        public var maximumBackoff: Duration
        /// The interval at which a restarted node repeats its request for the current view.
        public var confirmationInterval: Duration
        /// The minimum interval between two requests to fetch the same view from peers.
        public var fetchInterval: Duration
        /// The interval between attempts to reserve the next view number in the registry, which breaks a tie between
        /// two voters.
        public var claimInterval: Duration
        /// How long a starting process waits for the remaining voters after a full cluster restart. The wait begins
        /// once a majority of the voters has responded and none of them was already running.
        public var coldStartTimeout: Duration
        /// Whether a node without a view installs the first view that it receives, even if that view does not list the
        /// node.
        public var joinsFirstView: Bool
        /// Whether this node may continue without a majority when its own machine confirms that the missing voters have
        /// exited.
        public var allowsLocalProof: Bool

        public init(
            rankDelay: Duration = .milliseconds(50), decisionTimeout: Duration = .milliseconds(250),
            phaseTimeout: Duration = .milliseconds(250), backoff: Duration = .milliseconds(50),
            maximumBackoff: Duration = .seconds(2), confirmationInterval: Duration = .milliseconds(500),
            fetchInterval: Duration = .milliseconds(100), claimInterval: Duration = .milliseconds(500),
            coldStartTimeout: Duration = Limits.coldStartTimeout, joinsFirstView: Bool = true,
            allowsLocalProof: Bool = true
        ) {
            self.rankDelay = rankDelay
            self.decisionTimeout = decisionTimeout
            self.phaseTimeout = phaseTimeout
            self.backoff = backoff
            self.maximumBackoff = maximumBackoff
            self.confirmationInterval = confirmationInterval
            self.fetchInterval = fetchInterval
            self.claimInterval = claimInterval
            self.coldStartTimeout = coldStartTimeout
            self.joinsFirstView = joinsFirstView
            self.allowsLocalProof = allowsLocalProof
        }
    }

    public let myself: Member
    let settings: Settings
    /// The current voter record, which may not be on disk yet.
    public internal(set) var record: VoterRecord
    /// The newest view that is both decided and on disk. Nil if the node has not joined a cluster.
    public internal(set) var installed: View?
    /// Whether this process has confirmed that its view is current, and so may run tasks. See "Restart" in the type's
    /// documentation.
    public var isConfirmed: Bool { confirmation.isConfirmed }
    /// The time until which this node's proposals wait for all voters after a full cluster restart (a cold start). Nil
    /// if no cold start is in progress.
    public var coldStartUntil: Instant? { confirmation.coldStartUntil }

    /// The number of a view that a minority of the nodes forced on its own, or 0 if there is none. While this node's
    /// view number is lower, its majority may skip ahead to a higher number to override the forced view.
    public var numberToOutbid: UInt64 = 0

    var random: SeededGenerator
    var peers = VoterLiveness()
    var writes = VoterRecordWrites()
    var desired: View?

    var attempt: Attempt?
    var pace = VotingPace()
    var proposeAt: Instant?
    /// The number of consecutive failed ballots, which determines the backoff.
    var failures = 0
    /// The highest ballot round seen in the current Paxos instance.
    var highestRound: UInt64 = 0

    var confirmation = RestartConfirmation()
    var lastFetch: (number: UInt64, at: Instant)?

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

    /// Runs the actions whose deadlines have passed.
    private mutating func performDueActions(at now: Instant, into effects: inout [Effect]) {
        if let due = confirmation.nextRequest, now >= due { requestRestartConfirmation(at: now, into: &effects) }
        if let coldStartUntil, now >= coldStartUntil { endColdStart(at: now, into: &effects) }
        if let claimAt, now >= claimAt { requestTieBreakClaim(at: now, into: &effects) }
        if let attempt, now >= attempt.deadline { abandonBallot(at: now) }
        if let attempt, now >= attempt.resendAt { requestMissingVotes(at: now, into: &effects) }
        if let proposeAt, now >= proposeAt { beginBallot(at: now, into: &effects) }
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
        case .prepare(let ballot): handlePrepare(ballot, from: message.sender, at: now, into: &effects)
        case .propose(let ballot, let view):
            handleProposal(view, in: ballot, from: message.sender, at: now, into: &effects)
        case .promise(let ballot, let accepted):
            countPromise(for: ballot, acceptedView: accepted, from: message.sender.voter, at: now, into: &effects)
        case .accepted(let ballot): countAcceptance(of: ballot, from: message.sender.voter, at: now, into: &effects)
        case .reject(let ballot, let promised): handleBallotRejected(ballot, inFavorOf: promised, at: now)
        case .decided, .wantView, .current: break
        }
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
}

// MARK: - Helpers shared by all roles

extension ViewAgreement {
    /// The interval by which each voter starts its ballot later than the previous voter in name order, scaled to the
    /// measured voting latency.
    var rankDelay: Duration { settings.rankDelay * pace.factor }
    var decisionTimeout: Duration { settings.decisionTimeout * pace.factor }
    var phaseTimeout: Duration { settings.phaseTimeout * pace.factor }

    /// Whether this node, identified by name and disk, votes on the next view.
    public var isVoter: Bool { record.view?.voters.contains(myself.voter) ?? false }

    /// Returns whether `votes` are a majority of the voters of `record.view`.
    func isMajority(_ votes: [StoreHolder]) -> Bool {
        guard let view = record.view else { return false }
        return votes.count >= view.majority
    }

    func makeMessage(_ body: ViewMessage.Body, viewNumber number: UInt64) -> ViewMessage {
        let sender = ViewMessage.Sender(id: myself.id, disk: myself.profile.disk, address: myself.profile.peer)
        return ViewMessage(cluster: record.view?.cluster, sender: sender, number: number, body: body)
    }

    func address(of name: NodeName) -> Address? {
        peers[name]?.address ?? record.view?.member(name)?.profile.peer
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
}
