import ApusEventLoop
import ApusMembership
import ApusPrimitives
import ApusViews

/// Manages this node's permit: the short-lived permission from a majority of voters to start tasks. The manager renews
/// the permit, and revokes it after a process pause. It also tracks the fencing delays: the waits after a failover
/// during which a replaced node's permit may still be valid (rules R3 and R4).
///
/// Without a permit, the node starts, grants and accepts no tasks. The queue and the slot pool are notified when the
/// permit is gained or lost, and `gate` is checked again right before each handler call.
///
/// A permit request names the view that the node acts on, so it is sent only after the queue and the slot pool have
/// installed that view (`updatePermit(forInstalledView:)`). Permits use the clock that keeps running while the machine
/// sleeps. Fencing delays do not need that clock, because a stopped clock only lengthens them.
///
/// Once the node drains, `gate` stays closed, because peers take over its ledgers without a fencing delay
/// (`FencingDelays`).
actor PermitManager: NodeActor {
    nonisolated let node: NodeContext

    /// A thread-safe copy of whether this node may start tasks. A thread checks it right before calling a handler.
    let gate = PermitWindow()

    private var permit = StartPermit()
    private var fencingDelays: FencingDelays
    private var view: View?
    private var wasValid = false
    /// When the last permit that became valid was requested, as measured by `clock`.
    private var confirmedAt: Instant
    private var renewalTimer: (any ScheduledAction)?
    /// Fires when the permit expires, as measured by `clock`.
    private let expiryAlarm: Alarm<Instant>
    private var isStopped = false
    private var isDraining = false

    private(set) var clockSkew = ClockSkew()

    init(_ node: NodeContext, storedView view: View?) {
        self.node = node
        confirmedAt = node.scheduler.boottime
        expiryAlarm = Alarm(on: node.scheduler)
        fencingDelays = FencingDelays(known: view, at: node.now)
    }

    private var clock: Instant { node.scheduler.boottime }
    var isValid: Bool { permit.isValid(at: clock) }
    var timeSinceConfirmation: Duration { clock - confirmedAt }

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
            requester: node.identity, view: view.number, number: permit.issueRequestNumber(at: clock))
        for voter in view.voters {
            guard let process = node.nodeID(named: voter.name) else { continue }
            node.rpc.call(.permit, request, at: process, within: Limits.permitLifetime) { [self] result in
                guard let reply = node.valueOrLogError(result, at: .request, effect: "the quorum check will be retried")
                else {
                    return
                }
                if let time = reply.time, process != node.identity {
                    clockSkew.recordSample(
                        peerTime: time, from: process.name, localTime: node.timestamp, roundTrip: node.now - sentAt,
                        voters: voters)
                }
                if reply.disk == voter.store, let path = reply.directory {
                    node.views.onLoop { $0.voterDirectories.paths[voter] = path }
                }
                handlePermitReply(reply, from: voter.name)
            }
        }
    }

    private func handlePermitReply(_ reply: PermitReply, from name: NodeName) {
        switch reply.verdict {
        case .granted:
            permit.recordGrant(forRequest: reply.number, by: StoreHolder(name: name, store: reply.disk))
            updatePermitValidity()
        case .withheld:
            break
        case .outdated(let newest):
            guard let address = view?.member(name)?.profile.peer else { return }
            node.views.onLoop { $0.handleAdvertisedViewNumber(newest, from: name, address: address) }
        }
    }

    /// Returns this voter's reply to a member's permit request.
    func handlePermitRequest(_ request: PermitRequest, from peer: NodeID) -> PermitReply {
        var reply = node.views.onLoop { $0.permitReply(to: request) }
        if request.requester != peer { reply.verdict = .withheld }
        reply.supportsSuccession = true
        reply.time = node.timestamp
        if node.isNameListedInView(peer) { reply.directory = node.platform.directories.ownPath }
        return reply
    }

    /// Updates the gate, sets the expiry alarm, and notifies the queue and the slot pool if the permit was gained or
    /// lost.
    private func updatePermitValidity() {
        let end = permit.expiresAt
        gate.open(until: isDraining ? nil : end)
        node.permitWindow.open(until: end)
        let isValid = isValid
        if let end, isValid {
            confirmedAt = end - Limits.permitLifetime
            expiryAlarm.set(for: end, after: end - clock) { [self] in updatePermitValidity() }
        }
        guard isValid != wasValid else { return }
        wasValid = isValid
        if !isValid, end != nil {
            node.logger.warning(
                "quorum lost; this node does not accept or start tasks until a majority of voters responds")
        }
        node.slots.onLoop { $0.handlePermitChange(isValid: isValid) }
        node.queue.onLoop { $0.handleReadinessChange() }
    }

    /// Revokes this node's permit to start tasks after the event loop stalled, and requests a new one. The cluster may
    /// have replaced this node during the stall.
    func revokePermitAfterProcessPause(lasting duration: Duration) {
        node.logger.warning(
            "this node's process was paused; it starts no tasks until a majority of voters responds",
            metadata: ["for": "\(duration)"])
        permit.revokeAfterProcessPause()
        updatePermitValidity()
        requestPermit()
    }

    /// Permanently prevents this node from starting tasks. Must be called before any peer learns that this node is
    /// draining.
    func stopTaskStartsForDrain() {
        isDraining = true
        updatePermitValidity()
    }

    /// Requests a permit immediately if this node has no valid one. Called when a peer connects, because that peer may
    /// be a voter.
    func requestPermitIfInvalid() { if !isValid { requestPermit() } }

    /// Revokes this node's permit to start tasks. Attempts that are still waiting for a thread will not start. Called
    /// when this node rejoins the cluster under a new generation number.
    func revokePermitForRejoin() {
        gate.invalidatePasses()
        permit.revoke()
        updatePermitValidity()
    }

    // MARK: Views

    /// Computes the fencing delays for a new view: how long this node must wait before it uses the ledgers and leases
    /// that the view takes away from other nodes. Call this before `OwnedQueue` installs the view, because `OwnedQueue`
    /// reads these delays.
    func install(_ view: View) {
        let members = node.membership.onLoop { $0.members }
        fencingDelays.install(view, at: node.now) { process in
            members.contains { $0.id == process && ($0.isExitProven || $0.load.isDraining) }
        }
    }

    /// Makes this node's future permit requests name `view` as its current view. Call this only after `OwnedQueue` and
    /// `SlotPool` have given up the work that the view reassigns to other nodes.
    func updatePermit(forInstalledView view: View) {
        // Ask new voters at once, to learn their data directories before they can exit.
        let hasNewVoters = self.view?.voters != view.voters
        self.view = view
        permit.install(view, as: node.identity)
        updatePermitValidity()
        if !isValid || hasNewVoters { requestPermit() }
        for ledger in view.ledgers where ledger.primary.name == node.name { awaitFormerPrimaries(of: ledger, in: view) }
    }

    /// Ends a ledger's fencing delay for each former primary that is still a member, once it has installed `view`.
    private func awaitFormerPrimaries(of ledger: LedgerAssignment, in view: View) {
        for process in fencingDelays.deposedMembers(of: ledger.id) {
            node.rpc.call(.awaitView, view.number, at: process, within: Limits.fencingDelay) { [self] result in
                // Dropped: the error, because the delay then ends by itself.
                guard case .success(let delayed) = result, !isStopped else { return }
                fencingDelays.clearDelay(
                    of: ledger.id, inTerm: ledger.term, for: process, isOnlyCause: delayed?.contains(ledger.id) == false
                )
                node.queue.onLoop { $0.applyShortenedFencingDelays() }
            }
        }
    }

    /// The ledgers whose tasks a former primary other than this process may still start.
    var ledgersDelayedByOthers: [LedgerID] { fencingDelays.ledgersDelayed(byOthersThan: node.identity, at: node.now) }

    /// Returns the time until which the ledger must stay unused because its previous primary may still be starting
    /// tasks. Nil if the ledger is usable now.
    func fencingDeadline(ofLedger ledger: LedgerID) -> Instant? { fencingDelays.fencingDelayEnd(of: ledger) }
    func fencingDeadline(forLeaseHeldBy holder: NodeID) -> Instant? {
        fencingDelays.fencingDelayEnd(forLeasesOf: holder)
    }
    func fencingDeadline(forLeaseHeldByFormerMember name: NodeName) -> Instant {
        fencingDelays.fencingDelayEnd(forLeasesOfFormerMember: name)
    }

    /// Ends the post-failover waits (fencing delays) for members that gossip has proven to have exited.
    func endFencingDelaysOfExitedMembers() {
        endFencingDelays(
            ofStoppedProcesses: node.membership.onLoop { $0.members }.filter(\.isExitProven).map(\.id))
    }

    /// Ends the post-failover waits (fencing delays) for processes that can no longer start tasks, because they exited
    /// or are draining.
    func endFencingDelays(ofStoppedProcesses processes: [NodeID]) {
        var hasChanged = false
        for process in processes where fencingDelays.clearDelaysIfAny(for: process, at: node.now) { hasChanged = true }
        if hasChanged { node.queue.onLoop { $0.applyShortenedFencingDelays() } }
    }
}
