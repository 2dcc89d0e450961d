import ApusEventLoop
import ApusMembership
import ApusPrimitives
import ApusViews
import ApusWire
import Glibc

/// Keeps the view: carries out what the agreement machine wants, tells it what the planner wishes
/// (`ViewKeeper+Planning`), and tells the others what was installed (`+Installing`): rule R1. Asks the registry where
/// two voters need it (`+TieBreaker`), lets an operator go on without what is missing (`+Recovery`), and has the settings
/// changed (`+Settings`).
///
/// Also founds a cluster, if the registry (or, without one, the list of seeds) says that this node should; and returns
/// under a new generation when this one was removed.
///
/// The planner is asked when something has changed that it looks at. There is a timer for what the machines are waiting
/// for, and a slow tick in case that something was missed.
///
/// `@unchecked`: only touched on the loop.
final class ViewDriver: @unchecked Sendable {
    let node: NodeContext

    var agreement: ViewAgreement
    var tieBreaker: TieBreaker
    /// The number of a view that the other one of two has claimed, as was logged.
    var lastLoggedLostClaim: UInt64?
    var isStopped = false
    var random: SeededGenerator

    private let alarm: Alarm<Instant>
    private var nextCheck = Instant.zero

    /// What has been said about the view that is installed.
    var evidence: [ViewChangeRequest] = []
    var positions: [ReplicaPosition] = []
    /// How often there were new ones.
    var positionUpdates = 0
    var positionSurvey = PositionSurvey()
    /// What the newest wish was made of.
    var lastPlan: PlanInputs?
    /// Of the views that this process may force.
    var salt: UInt64

    /// When the view was installed, or the process started: a member that was never heard of since then for long is
    /// gone.
    var installedAt: Instant
    let startedAt: Instant
    /// The cluster was down when this process started.
    var wasCold = false
    var lastInstalled: View?
    var isRejoining = false
    /// Who has this node's name is being asked whether it is there.
    var isProbingReplacement = false
    /// Counts the machines that there have been: the disk's answer to an earlier one means nothing to this one.
    var epoch = 0
    var isRegistryConnected = false
    /// Of the last record that was written, or is being written.
    private var newestTicket: UInt64 = 0
    /// There was no room for it.
    private(set) var isDiskFull = false
    var forcedRecovery: ForcedRecovery?
    /// What this node wants changed in the settings, by the ids of the changes.
    var pendingChanges: [UInt64: PendingChange] = [:]  // Bound: `Limits.pendingChanges`.
    var viewWaiters: [ViewWaiter] = []
    /// Who was a member until lately, and when it was seen that it is none.
    var former: [NodeName: Instant] = [:]  // Bound: members of the last seconds.
    /// The last generation that the folder knew of before this start, and that of this start; nil: the folder was new.
    let starts: (former: Generation, present: Generation)?
    /// When views may have come and gone that this process has not seen, and members with them.
    var lastViewGapAt: Instant

    init(_ node: NodeContext, record: VoterRecord, former: Generation?, seed: UInt64) {
        self.node = node
        alarm = Alarm(on: node.scheduler)
        starts = former.map { ($0, record.generation) }
        random = SeededGenerator(seed: seed)
        startedAt = node.now
        installedAt = startedAt
        lastViewGapAt = startedAt
        salt = random.next()
        tieBreaker = TieBreaker(node.name, seed: random.next())
        agreement = ViewAgreement(
            myself: Member(id: node.identity, profile: node.profile), record: record,
            settings: Self.settings(node.configuration), seed: random.next())
        node.view = view
    }

    /// A node installs no view of a cluster that has not listed it: it would be bound to a cluster that may be gone.
    static func settings(_ configuration: NodeConfiguration) -> ViewAgreement.Settings {
        ViewAgreement.Settings(joinsFirstView: false, allowsLocalProof: configuration.onPartition == .survive)
    }

    /// The view that is installed.
    var view: View? { agreement.installed }
    /// Whether the view has a member of that name. A process that has just started again is no stranger, though it is listed anew
    /// only by the next view.
    func isListed(_ process: NodeID) -> Bool { agreement.installed?.member(process.name) != nil }
    /// Whether this process may run anything: its view is current as far as a majority knows, and lists it.
    var isConfirmed: Bool { agreement.isConfirmed && view?.member(node.identity) != nil }

    /// Whether the view can change if it has to: enough voters are there, as far as gossip knows.
    var canDecide: Bool {
        guard let view else { return false }
        let members = node.components.membership.onLoop { $0.members }
        let living = view.voters.count { voter in
            members.contains {
                $0.id.name == voter.name && $0.profile.disk == voter.store && $0.state.isLiving
            }
        }
        return living >= view.majority || agreement.mayDecideAlone
    }

    /// Whether another member of the view lives.
    var hasLivePeer: Bool {
        node.components.membership.onLoop { $0.members }.contains { record in
            record.state == .alive && record.id.name != node.name && view?.member(record.id) != nil
        }
    }

    /// Whether the view still counts on this node, though there is somebody to take its place: as primary of a ledger,
    /// or as a backup; or to tell those who vote from now on that they do. A node that leaves waits until it does not.
    var isNeeded: Bool {
        guard let view else { return false }
        let members = node.components.membership.onLoop { $0.members }
        let others = members.count { record in
            record.state == .alive && !record.load.isDraining && view.member(record.id) != nil
                && record.id.name != node.name
        }
        // An empty one, too: if its only replica left it behind it would be unavailable for ever. A voter that has not
        // heard of the drain yet gives this node a new one as soon as the old one is handed over.
        let isPrimary = view.ledgers.contains {
            $0.primary == StoreHolder(name: node.name, store: node.profile.store)
        }
        let isBackup = view.ledgers.contains { $0.backups.contains { $0.name == node.name } }
        let informed = view.voters.count { voter in
            members.contains { $0.id.name == voter.name && $0.state == .alive && $0.viewNumber >= view.number }
        }
        if others > 0, informed < view.majority { return true }
        return others > 0 && isPrimary || others >= Int(view.settings.copies) && (isBackup || isPrimary)
    }

    /// This node's answer as a voter.
    func permitReply(to request: PermitRequest) -> PermitReply { agreement.permitReply(to: request) }

    // MARK: Time

    func start() {
        if let view {
            handleTieBreakerEvent(.installed(view, isVoter: agreement.isVoter))
            // Even before it is known to be current: a node with an empty folder must not begin a cluster beside this one.
            node.components.registry.onLoop { $0.handleClusterJoined(view.cluster) }
            if replacement != nil { checkForReplacement() }
        }
        handleMembershipChange()
        tick()
    }

    func stop() {
        isStopped = true
        alarm.cancel()
        finishForcedRecovery(.failure(.stopped))
        failPendingChanges()
    }

    private func tick() {
        guard !isStopped else { return }
        handle(.tick)
        handleTieBreakerEvent(.tick)
        let isCheckDue = node.now >= nextCheck
        if isCheckDue {
            nextCheck = node.now + Limits.viewTick
            syncRegistryState()
            fetchMissedView()
            node.maintainClusterKeys()
        }
        if positionSurvey.isOver(at: node.now) {
            positionSurvey.end()
            replan()
            continueForcedRecovery()
        } else if isCheckDue {
            replan()
        }
        setTimer()
    }

    /// After anything that may have brought the next deadline nearer.
    func setTimer() {
        guard !isStopped else { return }
        var due = nextCheck
        for deadline in [agreement.nextDeadline, tieBreaker.nextDeadline, positionSurvey.due] {
            if let deadline { due = min(due, deadline) }
        }
        alarm.set(for: due, after: due - node.now) { [self] in tick() }
    }

    /// A view that was decided without this node, and whose news was lost, is fetched from a node that says to have it.
    private func fetchMissedView() {
        let members = node.components.membership.onLoop { $0.members }
        guard let best = members.filter({ $0.state.isLiving }).max(by: { $0.viewNumber < $1.viewNumber }) else {
            return
        }
        fetchView(best.viewNumber, from: best.id.name, address: best.profile.peer)
    }

    // MARK: The agreement machine

    func handle(_ event: ViewAgreement.Event) {
        guard !isStopped else { return }
        var effects: [ViewAgreement.Effect] = []
        agreement.handle(event, at: node.now, into: &effects)
        if !effects.isEmpty { node.view = view }
        for effect in effects { perform(effect) }
        setTimer()
    }

    private func perform(_ effect: ViewAgreement.Effect) {
        switch effect {
        case .persist(let record, let ticket):
            persist(record, ticket)
        case .send(let message, let name, let address):
            send(message, to: name, at: address)
        case .install(let view):
            install(view)
        case .confirmed:
            node.logger.info("a quorum confirmed the cluster configuration", metadata: ["view": "\(view?.number ?? 0)"])
            if let coldUntil = agreement.coldStartUntil {
                node.logger.info(
                    "the whole cluster was down; waiting for the other voters to start",
                    metadata: ["atMost": "\(coldUntil - node.now)"])
            }
            node.components.queue.onLoop { $0.handleReadinessChange() }
            replan()
        case .coldStartEnded:
            wasCold = true
            replan()
        case .claim(let number, let mark):
            syncRegistryState()
            handleTieBreakerEvent(.claim(number: number, marker: mark))
        case .rejected(let rejection, let name):
            node.logger.warning(
                "rejected a cluster configuration message", metadata: ["from": "\(name)", "reason": "\(rejection)"])
        }
    }

    private func persist(_ record: VoterRecord, _ ticket: UInt64) {
        newestTicket = ticket
        node.volume.replace(StoredNode.viewFile, with: record.fileBytes()) { [self, epoch] result in
            if self.epoch == epoch { handlePersistResult(record, ticket, result) }
        }
    }

    private func handlePersistResult(_ record: VoterRecord, _ ticket: UInt64, _ result: Result<Void, SystemError>) {
        switch result {
        case .success:
            isDiskFull = false
            handle(.persisted(ticket: ticket))
        case .failure(let error) where error.code == ENOSPC || error.code == EDQUOT:
            // More than was set aside: the node goes on with the view that it has, until there is room.
            if !isDiskFull {
                node.logger.error(
                    "cannot save the new cluster configuration: the disk is full", metadata: ["error": "\(error)"])
            }
            isDiskFull = true
            _ = node.scheduler.schedule(after: Limits.viewWriteRetryDelay) { [self, epoch] in
                // A later record has this one in it.
                if self.epoch == epoch, !isStopped, newestTicket == ticket { persist(record, ticket) }
            }
        case .failure(let error):
            // Nothing that rests on this record is said: the node neither votes nor installs. It cannot go on like
            // this.
            node.logger.critical("cannot write the cluster configuration to disk", metadata: ["error": "\(error)"])
            node.components.node.requestStop("\(error)")
        }
    }

    private func send(_ message: ViewMessage, to name: NodeName, at address: Address) {
        node.logger.debug(
            "view message", metadata: ["to": "\(name)", "about": "\(message.number)", "what": "\(message.body.brief)"])
        // Who asks may have lost the name to another process.
        let isAtAddress = node.components.membership.onLoop { $0.members }.contains {
            $0.id.name == name && $0.profile.peer == address
        }
        if isAtAddress, let id = node.peers[name], node.isReachable(id) {
            node.notify(.view, message, to: id)
        } else {
            // Paxos does not mind the generation: the process at the address now is asked.
            node.notify(.view, message, at: address)
        }
    }

    func handleViewMessage(_ message: ViewMessage) {
        if case .decided(let view) = message.body, shouldOverride(view, from: message.sender) {
            return overrideForcedView(view)
        }
        handle(.received(message))
        if case .current = message.body { checkForReplacement() }
    }

    /// A member says with its gossip which view it has; what else it says may be of interest as well.
    func handleViewNumber(_ number: UInt64, from name: NodeName, address: Address) {
        fetchView(number, from: name, address: address)
        if hasDrainStateChanged(of: name) { replan() }
    }

    private func fetchView(_ number: UInt64, from name: NodeName, address: Address) {
        guard number > view?.number ?? 0 else { return }
        handle(.viewNumberSeen(viewNumber: number, from: name, address: address))
    }

    func bootstrapCluster(_ cluster: ClusterID) {
        var settings = ClusterSettings(copies: node.configuration.copies)
        settings.requiresClusterKey = node.configuration.keys != nil
        settings.requiresTokens = settings.requiresClusterKey
        handle(.found(cluster, settings))
    }
}

extension Limits {
    /// How often it is looked whether anything was missed.
    static let viewTick = Duration.milliseconds(500)
    /// How long a record waits for room on the disk before it is written again.
    static let viewWriteRetryDelay = Duration.seconds(1)
    /// Statements of primaries about one view.
    static let evidence = 4096
}
