import ApusEventLoop
import ApusMembership
import ApusPrimitives
import ApusViews

/// Asks the voters for the permit to start tasks, and keeps what others may still start (rules R3 and R4).
///
/// Nothing is started, granted or accepted while there is no permit: the queue and the slots are told when it comes and
/// goes, and each handler's call asks `gate` once more.
///
/// A request names the view that the node acts by: it is sent only when the queue and the slots have installed that view
/// (`viewInstalled`). The permit's times are of the clock that goes on while the machine sleeps; those of the rests need not
/// be, since a clock that stands still makes them longer.
///
/// Once the node drains, the gate stays closed: others take its ledgers over without waiting when they hear of it
/// (`LedgerRests`).
///
/// `@unchecked`: only touched on the loop.
final class PermitManager: @unchecked Sendable {
    let node: NodeContext

    /// For other threads.
    let gate = PermitWindow()

    private var permit = StartPermit()
    private var fencingDelays: FencingDelays
    private var view: View?
    private var wasValid = false
    private var renewalTimer: (any ScheduledAction)?
    /// By `clock`.
    private let expiryAlarm: Alarm<Instant>
    private var isStopped = false
    private var isDraining = false
    /// What processes of voters have said of that. See `SuccessionKnowledge`.
    private var knowsSuccessions: [NodeName: (process: NodeID, isSo: Bool)] = [:]  // Bound: members.

    private(set) var clockSkew = ClockSkew()

    init(_ node: NodeContext, known view: View?) {
        self.node = node
        expiryAlarm = Alarm(on: node.scheduler)
        fencingDelays = FencingDelays(known: view, at: node.now)
    }

    private var clock: Instant { node.scheduler.boottime }
    var isValid: Bool { permit.isValid(at: clock) }

    func start() { requestPermit() }

    func stop() {
        isStopped = true
        renewalTimer?.cancel()
        expiryAlarm.cancel()
        gate.open(until: nil)
    }

    // MARK: The permit

    private func requestPermit() {
        guard !isStopped else { return }
        renewalTimer?.cancel()
        renewalTimer = node.scheduler.schedule(after: Limits.permitRenewalInterval) { [self] in requestPermit() }
        guard let view, view.member(node.identity) != nil else { return }
        let sentAt = node.now
        let voters = view.voters.map(\.name)
        let request = PermitRequest(
            requester: node.identity, view: view.number, number: permit.registerRequest(at: clock))
        for voter in view.voters {
            guard let process = node.nodeID(named: voter.name) else { continue }
            node.call(.permit, request, at: process, within: Limits.permitLifetime) { [self] result in
                guard let reply = node.valueOrLog(result, at: .request, "the quorum check will be retried") else {
                    return
                }
                recordSuccessionSupport(reply.supportsSuccession, of: process)
                if let time = reply.time, process != node.identity {
                    clockSkew.record(
                        time, from: process.name, mine: node.timestamp, after: node.now - sentAt, voters: voters)
                }
                handlePermitReply(reply, from: voter.name)
            }
        }
    }

    private func handlePermitReply(_ reply: PermitReply, from name: NodeName) {
        switch reply.verdict {
        case .granted:
            permit.recordGrant(reply.number, by: StoreHolder(name: name, store: reply.disk))
            updateValidity()
        case .withheld:
            break
        case .outdated(let newest):
            guard let address = view?.member(name)?.profile.peer else { return }
            node.views.handleViewNumber(newest, from: name, address: address)
        }
    }

    /// A member of the view asks this voter.
    func handlePermitRequest(_ request: PermitRequest, from peer: NodeID) -> PermitReply {
        var reply = node.views.permitReply(to: request)
        if request.requester != peer { reply.verdict = .withheld }
        reply.supportsSuccession = true
        reply.time = node.timestamp
        return reply
    }

    private func recordSuccessionSupport(_ isSo: Bool, of process: NodeID) {
        if let known = knowsSuccessions[process.name], known.process == process, known.isSo == isSo { return }
        // Nodes may have a new name each time that they start.
        knowsSuccessions = knowsSuccessions.filter { node.peers[$0.key] != nil }
        knowsSuccessions[process.name] = (process, isSo)
        node.views.replan()
    }

    func successionSupport(in view: View) -> SuccessionSupport {
        let responses = view.voters.compactMap { voter in
            voter.name == node.name
                ? true : knowsSuccessions[voter.name].flatMap { $0.process == node.peers[voter.name] ? $0.isSo : nil }
        }
        return responses.contains(false) ? .unsupported : responses.count == view.voters.count ? .supported : .unknown
    }

    /// Tells the others if the permit has come or gone, and wakes when it ends.
    private func updateValidity() {
        let end = permit.expiresAt
        gate.open(until: isDraining ? nil : end)
        node.permit.open(until: end)
        let isValid = isValid
        if let end, isValid { expiryAlarm.set(for: end, after: end - clock) { [self] in updateValidity() } }
        guard isValid != wasValid else { return }
        wasValid = isValid
        if !isValid, end != nil {
            node.logger.warning(
                "quorum lost; this node does not accept or start tasks until a majority of voters responds")
        }
        node.components.slots.onLoop { $0.handlePermitChange(isValid: isValid) }
        node.components.queue.onLoop { $0.handleReadinessChange() }
    }

    /// The loop stood still: who knows what was decided meanwhile.
    func handlePause(lasting gap: Duration) {
        node.logger.warning(
            "this node's process was paused; it starts no tasks until a majority of voters responds",
            metadata: ["for": "\(gap)"])
        permit.handlePause()
        updateValidity()
        requestPermit()
    }

    /// What has not begun by now will not begin here. For good: before anybody hears that this node drains.
    func drain() {
        isDraining = true
        updateValidity()
    }

    /// A voter may be within reach again.
    func handleLinkUp() { if !isValid { requestPermit() } }

    /// The process goes on under another generation.
    func handleRejoin() {
        gate.invalidatePasses()
        permit.revoke()
        updateValidity()
    }

    // MARK: Views

    /// Before the queue installs it, which asks what rests.
    func install(_ view: View) {
        let members = node.components.membership.onLoop { $0.members }
        fencingDelays.install(view, at: node.now) { process in
            members.contains { $0.id == process && ($0.isExitProven || $0.load.isDraining) }
        }
    }

    /// The queue and the slots have given up what the view takes from this node.
    func handleViewInstalled(_ view: View) {
        self.view = view
        permit.install(view, as: node.identity)
        updateValidity()
        if !isValid { requestPermit() }
    }

    /// When the ledger may be touched; nil: now.
    func fencedUntil(_ ledger: LedgerID) -> Instant? { fencingDelays.fencedUntil(ledger) }
    func fencedUntil(leaseOf holder: NodeID) -> Instant? { fencingDelays.fencedUntil(leaseOf: holder) }
    func fencedUntil(leaseOfFormer name: NodeName) -> Instant { fencingDelays.fencedUntil(leaseOfFormer: name) }

    /// Gossip has news of who is gone.
    func handleMembershipChange() {
        handleStoppedProcesses(node.components.membership.onLoop { $0.members }.filter(\.isExitProven).map(\.id))
    }

    /// These start nothing any more: they have ended, or say that they drain.
    func handleStoppedProcesses(_ processes: [NodeID]) {
        var hasChanged = false
        for process in processes where fencingDelays.clearDelays(for: process, at: node.now) { hasChanged = true }
        if hasChanged { node.components.queue.onLoop { $0.handleFencingDelayChange() } }
    }
}
