import ApusMembership
import ApusPrimitives
import ApusTaskLedger
import ApusViews
import ApusWire

/// Drives the `ViewAgreement` state machine, which chooses the view that defines the cluster's members and primaries
/// (rule R1).
///
/// The extensions plan the next view (`+Planning`), install views in the other components (`+Installation`), force a view
/// for an operator (`+Recovery`), change settings (`+Settings`) and raise the feature level (`+FeatureLevel`). The driver
/// also bootstraps a cluster if the registry or the seed list selects this node, and rejoins under a new generation after
/// this node is removed.
///
/// The planner runs when one of its inputs changes. One alarm covers the deadlines of the state machines, and a slow
/// periodic check catches missed events.
actor ViewDriver: NodeActor {
    nonisolated let node: NodeContext

    var agreement: ViewAgreement
    let tieBreaker: RegistryTieBreaker
    let recordWriter: VoterRecordWriter
    private(set) var isStopped = false
    var random: SeededGenerator

    private let alarm: Alarm<Instant>
    private var nextCheck = Instant.zero

    var planning: PlanningState
    var positionSurvey = PositionSurvey()
    var unusedLedgers = UnusedLedgers()
    var voterDirectories = VoterDirectories()
    var absence: AbsencePolicy
    let propagation: ViewPropagation

    /// The view that this process last installed in the other components, or nil if it has installed none.
    var lastInstalled: View?
    /// Whether any view has listed this process, under any of its generations.
    var hasBeenMember = false
    /// Since when this node has rejected a forced view without having a quorum itself. Nil if it rejects none.
    var overridingSince: Instant?
    var isRejoining = false
    /// Whether this node is waiting for a probe response from another node that has taken its name.
    var isProbingReplacement = false
    var forcedRecovery: ForcedRecovery?
    /// The settings changes that this node has proposed, by change ID.
    var pendingChanges: [UInt64: PendingChange] = [:]  // Bound: at most `Limits.pendingChanges` entries.
    /// The node's generation numbers, which identify its starts. `former` is the last generation that the data
    /// directory held before this process started, and `present` is the generation of this start. Nil if the data
    /// directory was new.
    let starts: (former: Generation, present: Generation)?

    init(_ node: NodeContext, record: VoterRecord, previousGeneration: Generation?, seed: UInt64) {
        self.node = node
        alarm = Alarm(on: node.scheduler)
        starts = previousGeneration.map { ($0, record.generation) }
        random = SeededGenerator(seed: seed)
        recordWriter = VoterRecordWriter(node)
        absence = AbsencePolicy(startedAt: node.now)
        propagation = ViewPropagation(node)
        planning = PlanningState(salt: random.next())
        tieBreaker = RegistryTieBreaker(node, seed: random.next())
        agreement = ViewAgreement(
            myself: Member(id: node.identity, profile: node.profile), record: record,
            settings: Self.agreementSettings(for: node.configuration), seed: random.next())
        node.view = agreement.installed
    }

    /// Returns the settings for `ViewAgreement`. With `joinsFirstView` set to false, a new node installs only a view
    /// that lists it as a member. If the node installed the first view that it received, it could bind itself to a
    /// cluster that no longer exists.
    static func agreementSettings(for configuration: NodeConfiguration) -> ViewAgreement.Settings {
        ViewAgreement.Settings(joinsFirstView: false, allowsLocalProof: configuration.onPartition == .survive)
    }

    /// The installed view, or nil if this node has not joined a cluster.
    var view: View? { agreement.installed }
    /// Whether a majority has confirmed that this node's view is current, and that view lets this process serve: it lists
    /// the process, and has at least the base feature level.
    var isConfirmed: Bool {
        guard agreement.isConfirmed, let view else { return false }
        return view.member(node.identity) != nil && view.settings.featureLevel >= Limits.baseFeatureLevel
    }

    /// Whether enough voters are alive, according to gossip, to choose a new view.
    var canDecide: Bool {
        guard let view else { return false }
        let members = node.membership.onLoop { $0.members }
        let living = view.voters.count { voter in
            members.contains {
                $0.id.name == voter.name && $0.profile.disk == voter.store && $0.state.isLiving
            }
        }
        return living >= view.majority || agreement.mayDecideWithoutLivingMajority
    }

    /// Whether another member of the view is alive.
    var hasLivePeer: Bool {
        node.membership.onLoop { $0.members }.contains { record in
            record.state == .alive && record.id.name != node.name && view?.member(record.id) != nil
        }
    }

    /// Whether the cluster still needs this node, so that a graceful leave must wait. True in either of these cases:
    /// - This node holds a ledger replica that another node could take over.
    /// - A majority of the voters has not installed the current view yet.
    var isNeeded: Bool {
        guard let view = node.uninstalledView ?? view else { return false }
        let members = node.membership.onLoop { $0.members }
        let others = members.count { record in
            record.state == .alive && !record.load.isDraining && view.member(record.id)?.isImpaired == false
                && record.id.name != node.name
        }
        // Count ledgers without tasks too, because a ledger whose only replica leaves is unavailable forever. A
        // draining node can still receive a new, empty ledger: a voter that does not know of the drain yet assigns one
        // as soon as the node has handed over its old ledger.
        let isPrimary = view.ledgers.contains {
            $0.primary == StoreHolder(name: node.name, store: node.profile.store)
        }
        let isSecondary = view.ledgers.contains { $0.secondaries.contains { $0.name == node.name } }
        let informed = view.voters.count { voter in
            members.contains { $0.id.name == voter.name && $0.state == .alive && $0.viewNumber >= view.number }
        }
        if others > 0, informed < view.majority { return true }
        return others > 0 && isPrimary || others >= Int(view.settings.copies) && (isSecondary || isPrimary)
    }

    /// Returns this voter's reply to a permit request.
    func permitReply(to request: PermitRequest) -> PermitReply { agreement.permitReply(to: request) }

    // MARK: Lifecycle and timers

    func start() {
        if let view {
            tieBreaker.handle(.installed(view, isVoter: agreement.isVoter))
            // Register this node in Redis as a cluster member right away, before a majority has confirmed its view. A
            // node with an empty data directory then sees that the cluster exists, and does not bootstrap a second one.
            node.registryActor.onLoop { $0.registerAsMember(of: view.cluster) }
            if replacement != nil { stopIfReplacedByLiveNode() }
        }
        handleMembershipChange()
        runDueTimersAndChecks()
    }

    func stop() {
        isStopped = true
        tieBreaker.stop()
        recordWriter.stop()
        alarm.cancel()
        finishForcedRecovery(.failure(.stopped))
        failPendingSettingsChanges()
    }

    private func runDueTimersAndChecks() {
        guard !isStopped else { return }
        handle(.tick)
        tieBreaker.handle(.tick)
        let isCheckDue = node.now >= nextCheck
        if isCheckDue {
            nextCheck = node.now + Limits.viewTick
            tieBreaker.pollRegistryConnectionState()
            positionSurvey.startNextRound()
            fetchMissedView()
            requireBaseFeatureLevel()
            node.retireOldKeysAndRenewLinks()
        }
        if positionSurvey.hasTimedOut(at: node.now) {
            positionSurvey.stopAwaitingResponses()
            planNextViewIfNeeded()
            continueForcedRecovery()
        } else if isCheckDue {
            planNextViewIfNeeded()
        }
        setAlarmForNextDeadline()
    }

    /// Sets the alarm for the earliest deadline. Call this after any change that may have made a deadline earlier.
    func setAlarmForNextDeadline() {
        guard !isStopped else { return }
        var due = nextCheck
        for deadline in [agreement.nextDeadline, tieBreaker.nextDeadline, positionSurvey.due] {
            if let deadline { due = min(due, deadline) }
        }
        alarm.set(for: due, after: due - node.now) { [self] in runDueTimersAndChecks() }
    }

    /// Fetches the newest view that gossip advertises, in case its announcement was lost.
    private func fetchMissedView() {
        let members = node.membership.onLoop { $0.members }
        guard let best = members.filter({ $0.state.isLiving }).max(by: { $0.viewNumber < $1.viewNumber }) else {
            return
        }
        fetchViewIfNewer(number: best.viewNumber, from: best.id.name, address: best.profile.peer)
    }

    // MARK: Agreement state machine

    func handle(_ event: ViewAgreement.Event) {
        guard !isStopped else { return }
        var effects: [ViewAgreement.Effect] = []
        agreement.handle(event, at: node.now, into: &effects)
        if !effects.isEmpty { node.view = view }
        for effect in effects { perform(effect) }
        setAlarmForNextDeadline()
    }

    private func perform(_ effect: ViewAgreement.Effect) {
        switch effect {
        case .persist(let record, let ticket):
            recordWriter.write(record, ticket: ticket) { [self] in handle(.persisted(ticket: ticket)) }
        case .send(let message, let name, let address):
            send(message, to: name, at: address)
        case .deliverToExitedVoter(let voter, let message):
            deliver(message, to: voter)
        case .install(let view):
            install(view)
        case .confirmed:
            node.logger.info("a quorum confirmed the cluster configuration", metadata: ["view": "\(view?.number ?? 0)"])
            if let coldUntil = agreement.coldStartUntil {
                node.logger.info(
                    "the whole cluster was down; waiting for the other voters to start",
                    metadata: ["atMost": "\(coldUntil - node.now)"])
            }
            node.queue.onLoop { $0.handleReadinessChange() }
            planNextViewIfNeeded()
        case .coldStartEnded:
            absence.recordColdStart()
            planNextViewIfNeeded()
        case .claim(let number, let mark):
            tieBreaker.pollRegistryConnectionState()
            tieBreaker.handle(.claim(number: number, marker: mark))
        case .rejected(let rejection, let name):
            node.logger.warning(
                "rejected a cluster configuration message", metadata: ["from": "\(name)", "reason": "\(rejection)"])
        }
    }

    private func send(_ message: ViewMessage, to name: NodeName, at address: Address) {
        node.logger.debug(
            "view message", metadata: ["to": "\(name)", "about": "\(message.number)", "what": "\(message.body.brief)"])
        // Use the existing connection to `name` only if gossip still shows that name at `address`. A process at another
        // address may have taken over the name.
        let isAtAddress = node.membership.onLoop { $0.members }.contains {
            $0.id.name == name && $0.profile.peer == address
        }
        if isAtAddress, let id = node.links.peers[name], node.rpc.isReachable(id) {
            node.rpc.notify(.view, message, to: id)
        } else {
            // Send to whichever process now listens at the address. A restarted process is an acceptable recipient,
            // because Paxos does not depend on a node's generation.
            node.rpc.notify(.view, message, at: address)
        }
    }

    func handleViewMessage(_ message: ViewMessage) {
        if case .decided(let view) = message.body, shouldOverride(view, from: message.sender) {
            return overrideForcedView(view)
        }
        handle(.received(message))
        if case .current = message.body { stopIfReplacedByLiveNode() }
    }

    /// Handles the view number in a member's gossip: fetches a newer view, and replans if the member's draining flag
    /// changed.
    func handleAdvertisedViewNumber(_ number: UInt64, from name: NodeName, address: Address) {
        fetchViewIfNewer(number: number, from: name, address: address)
        if hasDrainStateChanged(of: name) { planNextViewIfNeeded() }
    }

    private func fetchViewIfNewer(number: UInt64, from name: NodeName, address: Address) {
        guard number > view?.number ?? 0 else { return }
        handle(.viewNumberSeen(viewNumber: number, from: name, address: address))
    }

    func bootstrapCluster(_ cluster: ClusterID) {
        var settings = ClusterSettings(copies: node.configuration.copies)
        settings.featureLevel = node.configuration.initialFeatureLevel ?? Limits.baseFeatureLevel
        settings.requiresClusterKey = node.configuration.keys != nil
        settings.requiresTokens = settings.requiresClusterKey
        // The journal holds ledgers only if an operator has reset the file `view`.
        let stored = node.replicas.onLoop { $0.copies }.indexSorted {
            ($1.state.keys.cost, $0.id) < ($0.state.keys.cost, $1.id)
        }
        if stored.isEmpty, node.configuration.initialFeatureLevel == nil {
            node.queue.onLoop { $0.rollbackPeriod.recordNewCluster() }
        }
        handle(.found(cluster, settings, storedLedgers: stored.map { ($0.id, $0.highestTerm) }))
    }
}

extension NodeContext {
    /// Returns whether the installed view has a member with the name of `process`. The generation is not compared,
    /// because after a restart the view still lists the node's old generation until the next view change.
    func isNameListedInView(_ process: NodeID) -> Bool {
        views.onLoop { $0.agreement.installed?.members.contains { $0.id.name == process.name } == true }
    }
}

extension Limits {
    /// The interval of the periodic check for missed events.
    static let viewTick = Duration.milliseconds(500)
}
