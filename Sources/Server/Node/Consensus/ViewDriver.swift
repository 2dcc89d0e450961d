import ApusEventLoop
import ApusMembership
import ApusPrimitives
import ApusViews
import ApusWire
import Glibc

/// Drives the `ViewAgreement` state machine, which chooses the view that defines the cluster's members and primaries
/// (rule R1).
///
/// The extensions plan the next view (`+Planning`), install views in the other components (`+Installation`), break ties
/// between two voters through the registry (`+TieBreaker`), force a view for an operator (`+Recovery`) and change
/// settings (`+Settings`). The driver also bootstraps a cluster if the registry or the seed list selects this node, and
/// rejoins under a new generation after this node is removed.
///
/// The planner runs when one of its inputs changes. One alarm covers the deadlines of the state machines, and a slow
/// periodic check catches missed events.
///
/// `@unchecked`: accessed only on the event loop.
final class ViewDriver: @unchecked Sendable {
    let node: NodeContext

    var agreement: ViewAgreement
    var tieBreaker: TieBreaker
    /// The number of the last view for which a lost tiebreak was logged.
    var lastLoggedLostClaim: UInt64?
    var isStopped = false
    var random: SeededGenerator

    private let alarm: Alarm<Instant>
    private var nextCheck = Instant.zero

    /// The evidence received about the installed view.
    var evidence: [ViewChangeRequest] = []
    var positions: [ReplicaPosition] = []
    /// The number of updates to `positions`.
    var positionUpdates = 0
    var positionSurvey = PositionSurvey()
    /// The inputs of the latest plan.
    var lastPlan: PlanInputs?
    /// A random value that distinguishes the views that this process forces.
    var salt: UInt64

    /// The time at which the view was installed or the process started. A member that stays unknown to gossip for long
    /// after this time counts as gone.
    var installedAt: Instant
    let startedAt: Instant
    /// Whether the whole cluster was down when this process started.
    var wasCold = false
    var lastInstalled: View?
    var isRejoining = false
    /// Whether a probe of the node that holds this node's name is in flight.
    var isProbingReplacement = false
    /// Incremented whenever `agreement` is replaced, so that disk completions for an earlier instance are ignored.
    var epoch = 0
    var isRegistryConnected = false
    /// The ticket of the latest voter record that was written or is being written.
    private var newestTicket: UInt64 = 0
    /// Whether the latest voter record could not be written because the disk is full.
    private(set) var isDiskFull = false
    var forcedRecovery: ForcedRecovery?
    /// The settings changes that this node has proposed, by change ID.
    var pendingChanges: [UInt64: PendingChange] = [:]  // Bound: `Limits.pendingChanges`.
    var viewWaiters: [ViewWaiter] = []
    /// Recently removed members, with the time at which this node saw the removal.
    var former: [NodeName: Instant] = [:]  // Bound: the members removed in the last few seconds.
    /// The last generation stored in the data directory before this start, and the generation of this start. Nil if the
    /// directory was new.
    let starts: (former: Generation, present: Generation)?
    /// The last time at which this process may have missed views, and with them members that joined and left.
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

    /// Returns the agreement settings. A node never installs a view of a cluster that has not listed it, because that
    /// would bind it to a cluster that may no longer exist.
    static func settings(_ configuration: NodeConfiguration) -> ViewAgreement.Settings {
        ViewAgreement.Settings(joinsFirstView: false, allowsLocalProof: configuration.onPartition == .survive)
    }

    /// The installed view.
    var view: View? { agreement.installed }
    /// Returns whether the view has a member with this name. The generation is ignored, because a restarted process is
    /// listed only by the next view.
    func isListed(_ process: NodeID) -> Bool { agreement.installed?.member(process.name) != nil }
    /// Whether a majority has confirmed that this node's view is current, and that view lists this process.
    var isConfirmed: Bool { agreement.isConfirmed && view?.member(node.identity) != nil }

    /// Whether enough voters are alive, according to gossip, to choose a new view.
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

    /// Whether another member of the view is alive.
    var hasLivePeer: Bool {
        node.components.membership.onLoop { $0.members }.contains { record in
            record.state == .alive && record.id.name != node.name && view?.member(record.id) != nil
        }
    }

    /// Whether a leaving node must keep waiting. True while it is the primary or a backup replica of a ledger that
    /// another node could take over, or while a majority of the voters has not installed the view.
    var isNeeded: Bool {
        guard let view else { return false }
        let members = node.components.membership.onLoop { $0.members }
        let others = members.count { record in
            record.state == .alive && !record.load.isDraining && view.member(record.id) != nil
                && record.id.name != node.name
        }
        // Empty ledgers count too, because a ledger whose only replica leaves is unavailable forever. A voter that has
        // not yet learned of the drain assigns this node a new ledger as soon as the old one is handed over.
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

    /// Returns this voter's reply to a permit request.
    func permitReply(to request: PermitRequest) -> PermitReply { agreement.permitReply(to: request) }

    // MARK: Lifecycle and timers

    func start() {
        if let view {
            handleTieBreakerEvent(.installed(view, isVoter: agreement.isVoter))
            // Register the cluster even before the view is confirmed, so that a node with an empty data directory does
            // not bootstrap a second cluster.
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

    /// Sets the alarm for the earliest deadline. Call this after any change that may have moved a deadline forward.
    func setTimer() {
        guard !isStopped else { return }
        var due = nextCheck
        for deadline in [agreement.nextDeadline, tieBreaker.nextDeadline, positionSurvey.due] {
            if let deadline { due = min(due, deadline) }
        }
        alarm.set(for: due, after: due - node.now) { [self] in tick() }
    }

    /// Fetches the newest view that gossip advertises, in case its announcement was lost.
    private func fetchMissedView() {
        let members = node.components.membership.onLoop { $0.members }
        guard let best = members.filter({ $0.state.isLiving }).max(by: { $0.viewNumber < $1.viewNumber }) else {
            return
        }
        fetchView(best.viewNumber, from: best.id.name, address: best.profile.peer)
    }

    // MARK: Agreement state machine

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
        node.platform.volume.replace(StoredNode.viewFile, with: record.fileBytes()) { [self, epoch] result in
            if self.epoch == epoch { handlePersistResult(record, ticket, result) }
        }
    }

    private func handlePersistResult(_ record: VoterRecord, _ ticket: UInt64, _ result: Result<Void, SystemError>) {
        switch result {
        case .success:
            isDiskFull = false
            handle(.persisted(ticket: ticket))
        case .failure(let error) where error.code == ENOSPC || error.code == EDQUOT:
            // The record exceeds the reserved space. The node keeps its current view and retries until space is
            // available.
            if !isDiskFull {
                node.logger.error(
                    "cannot save the new cluster configuration: the disk is full", metadata: ["error": "\(error)"])
            }
            isDiskFull = true
            _ = node.scheduler.schedule(after: Limits.viewWriteRetryDelay) { [self, epoch] in
                // A later record supersedes this one.
                if self.epoch == epoch, !isStopped, newestTicket == ticket { persist(record, ticket) }
            }
        case .failure(let error):
            // Without a durable record, the node can neither vote nor install views, so it must stop.
            node.logger.critical("cannot write the cluster configuration to disk", metadata: ["error": "\(error)"])
            node.components.node.requestStop("\(error)")
        }
    }

    private func send(_ message: ViewMessage, to name: NodeName, at address: Address) {
        node.logger.debug(
            "view message", metadata: ["to": "\(name)", "about": "\(message.number)", "what": "\(message.body.brief)"])
        // The recipient may have lost its name to another process.
        let isAtAddress = node.components.membership.onLoop { $0.members }.contains {
            $0.id.name == name && $0.profile.peer == address
        }
        if isAtAddress, let id = node.links.peers[name], node.rpc.isReachable(id) {
            node.rpc.notify(.view, message, to: id)
        } else {
            // Paxos does not depend on the generation, so send to whichever process has the address now.
            node.rpc.notify(.view, message, at: address)
        }
    }

    func handleViewMessage(_ message: ViewMessage) {
        if case .decided(let view) = message.body, shouldOverride(view, from: message.sender) {
            return overrideForcedView(view)
        }
        handle(.received(message))
        if case .current = message.body { checkForReplacement() }
    }

    /// Handles the view number in a member's gossip: fetches a newer view, and replans if the member's draining flag
    /// changed.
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
    /// The interval of the periodic check for missed events.
    static let viewTick = Duration.milliseconds(500)
    /// The delay before a voter record is written again when the disk is full.
    static let viewWriteRetryDelay = Duration.seconds(1)
    /// The maximum number of evidence items for one view.
    static let evidence = 4096
}
