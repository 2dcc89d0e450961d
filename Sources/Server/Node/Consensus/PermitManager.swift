import ApusEventLoop
import ApusMembership
import ApusPrimitives
import ApusViews

/// Renews this node's permit to start tasks, gives it up after a pause, and tracks the fencing delays during which
/// deposed nodes may still start tasks (rules R3 and R4).
///
/// Without a permit, the node starts, grants and accepts no tasks. The queue and the slot pool are notified when the
/// permit is gained or lost, and `gate` is checked again right before each handler call.
///
/// A permit request names the view that the node acts on, so it is sent only after the queue and the slot pool have
/// installed that view (`handleViewInstalled`). Permits use the clock that keeps running while the machine sleeps.
/// Fencing delays do not need that clock, because a stopped clock only lengthens them.
///
/// Once the node drains, the gate stays closed, because peers take over its ledgers without a fencing delay
/// (`FencingDelays`).
///
/// `@unchecked`: accessed only on the event loop.
final class PermitManager: @unchecked Sendable {
    let node: NodeContext

    /// The permit state that handler threads check.
    let gate = PermitWindow()

    private var permit = StartPermit()
    private var fencingDelays: FencingDelays
    private var view: View?
    private var wasValid = false
    private var renewalTimer: (any ScheduledAction)?
    /// Fires when the permit expires, as measured by `clock`.
    private let expiryAlarm: Alarm<Instant>
    private var isStopped = false
    private var isDraining = false
    /// Whether each voter's process reported support for ledger successions. See `SuccessionSupport`.
    private var knowsSuccessions: [NodeName: (process: NodeID, isSo: Bool)] = [:]  // Bound: one entry per member.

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

    // MARK: Permit renewal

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
            node.rpc.call(.permit, request, at: process, within: Limits.permitLifetime) { [self] result in
                guard let reply = node.valueOrLog(result, at: .request, "the quorum check will be retried") else {
                    return
                }
                recordSuccessionSupport(reply.supportsSuccession, of: process)
                if let time = reply.time, process != node.identity {
                    clockSkew.recordSample(
                        peerTime: time, from: process.name, localTime: node.timestamp, roundTrip: node.now - sentAt,
                        voters: voters)
                }
                handlePermitReply(reply, from: voter.name)
            }
        }
    }

    private func handlePermitReply(_ reply: PermitReply, from name: NodeName) {
        switch reply.verdict {
        case .granted:
            permit.recordGrant(reply.number, by: StoreHolder(name: name, store: reply.disk))
            updatePermitValidity()
        case .withheld:
            break
        case .outdated(let newest):
            guard let address = view?.member(name)?.profile.peer else { return }
            node.views.handleViewNumber(newest, from: name, address: address)
        }
    }

    /// Returns this voter's reply to a member's permit request.
    func handlePermitRequest(_ request: PermitRequest, from peer: NodeID) -> PermitReply {
        var reply = node.views.permitReply(to: request)
        if request.requester != peer { reply.verdict = .withheld }
        reply.supportsSuccession = true
        reply.time = node.timestamp
        return reply
    }

    private func recordSuccessionSupport(_ isSo: Bool, of process: NodeID) {
        if let known = knowsSuccessions[process.name], known.process == process, known.isSo == isSo { return }
        // Nodes may use a new name on each start, so drop the entries of former peers.
        knowsSuccessions = knowsSuccessions.filter { node.links.peers[$0.key] != nil }
        knowsSuccessions[process.name] = (process, isSo)
        node.views.replan()
    }

    func successionSupport(in view: View) -> SuccessionSupport {
        let responses = view.voters.compactMap { voter in
            voter.name == node.name
                ? true
                : knowsSuccessions[voter.name].flatMap { $0.process == node.links.peers[voter.name] ? $0.isSo : nil }
        }
        return responses.contains(false) ? .unsupported : responses.count == view.voters.count ? .supported : .unknown
    }

    /// Updates the gate, sets the expiry alarm, and notifies the queue and the slot pool if the permit was gained or
    /// lost.
    private func updatePermitValidity() {
        let end = permit.expiresAt
        gate.open(until: isDraining ? nil : end)
        node.permit.open(until: end)
        let isValid = isValid
        if let end, isValid { expiryAlarm.set(for: end, after: end - clock) { [self] in updatePermitValidity() } }
        guard isValid != wasValid else { return }
        wasValid = isValid
        if !isValid, end != nil {
            node.logger.warning(
                "quorum lost; this node does not accept or start tasks until a majority of voters responds")
        }
        node.components.slots.onLoop { $0.handlePermitChange(isValid: isValid) }
        node.components.queue.onLoop { $0.handleReadinessChange() }
    }

    /// Gives up the permit after the event loop stalled, because the cluster may have replaced this node in the
    /// meantime.
    func handlePause(lasting gap: Duration) {
        node.logger.warning(
            "this node's process was paused; it starts no tasks until a majority of voters responds",
            metadata: ["for": "\(gap)"])
        permit.handlePause()
        updatePermitValidity()
        requestPermit()
    }

    /// Closes the gate permanently. Must be called before any peer learns that this node is draining.
    func stopTaskStartsForDrain() {
        isDraining = true
        updatePermitValidity()
    }

    /// Requests a permit immediately if the node has none, because a voter may be reachable again.
    func handleLinkUp() { if !isValid { requestPermit() } }

    /// Revokes the permit and all passes when the process continues under a new generation.
    func handleRejoin() {
        gate.invalidatePasses()
        permit.revoke()
        updatePermitValidity()
    }

    // MARK: Views

    /// Computes the fencing delays for a new view. Must be called before the queue installs the view, because the queue
    /// reads them.
    func install(_ view: View) {
        let members = node.components.membership.onLoop { $0.members }
        fencingDelays.install(view, at: node.now) { process in
            members.contains { $0.id == process && ($0.isExitProven || $0.load.isDraining) }
        }
    }

    /// Bases the permit on `view`. Called after the queue and the slot pool have released everything that the view
    /// takes from this node.
    func handleViewInstalled(_ view: View) {
        self.view = view
        permit.install(view, as: node.identity)
        updatePermitValidity()
        if !isValid { requestPermit() }
    }

    /// Returns when the ledger's fencing delay ends, or nil if the ledger is usable now.
    func fencedUntil(_ ledger: LedgerID) -> Instant? { fencingDelays.fencedUntil(ledger) }
    func fencedUntil(leaseOf holder: NodeID) -> Instant? { fencingDelays.fencedUntil(leaseOf: holder) }
    func fencedUntil(leaseOfFormer name: NodeName) -> Instant { fencingDelays.fencedUntil(leaseOfFormer: name) }

    /// Ends the fencing delays for members that gossip has proven to have exited.
    func handleMembershipChange() {
        handleStoppedProcesses(node.components.membership.onLoop { $0.members }.filter(\.isExitProven).map(\.id))
    }

    /// Ends the fencing delays for processes that can no longer start tasks because they exited or are draining.
    func handleStoppedProcesses(_ processes: [NodeID]) {
        var hasChanged = false
        for process in processes where fencingDelays.clearDelays(for: process, at: node.now) { hasChanged = true }
        if hasChanged { node.components.queue.onLoop { $0.handleFencingDelayChange() } }
    }
}
