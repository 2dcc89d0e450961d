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
final class PermitKeeper: @unchecked Sendable {
    let node: NodeContext

    /// For other threads.
    let gate = PermitWindow()

    private var permit = StartPermit()
    private var rests: LedgerRests
    private var view: View?
    private var wasValid = false
    private var period: (any ScheduledAction)?
    /// By `clock`.
    private let expiry: Alarm<Instant>
    private var isStopped = false
    private var isDraining = false
    /// What processes of voters have said of that. See `SuccessionKnowledge`.
    private var knowsSuccessions: [NodeName: (process: NodeID, isSo: Bool)] = [:]  // Bound: members.

    private(set) var clocks = WrongClocks()

    init(_ node: NodeContext, known view: View?) {
        self.node = node
        expiry = Alarm(on: node.scheduler)
        rests = LedgerRests(known: view, at: node.now)
    }

    private var clock: Instant { node.scheduler.boottime }
    var isValid: Bool { permit.isValid(at: clock) }

    func start() { ask() }

    func stop() {
        isStopped = true
        period?.cancel()
        expiry.cancel()
        gate.open(until: nil)
    }

    // MARK: The permit

    private func ask() {
        guard !isStopped else { return }
        period?.cancel()
        period = node.scheduler.schedule(after: Limits.fencePeriod) { [self] in ask() }
        guard let view, view.member(node.identity) != nil else { return }
        let asked = node.now
        let voters = view.voters.map(\.name)
        let request = PermitRequest(asker: node.identity, view: view.number, number: permit.ask(at: clock))
        for voter in view.voters {
            guard let process = node.process(voter.name) else { continue }
            node.call(.permit, request, at: process, within: Limits.fence) { [self] result in
                guard let reply = node.value(of: result, at: .question, "the quorum check will be retried") else {
                    return
                }
                learn(reply.knowsSuccessions, of: process)
                if let time = reply.time, process != node.identity {
                    clocks.heard(
                        time, from: process.name, mine: node.timestamp, after: node.now - asked, voters: voters)
                }
                receive(reply, from: voter.name)
            }
        }
    }

    private func receive(_ reply: PermitReply, from name: NodeName) {
        switch reply.verdict {
        case .granted:
            permit.granted(reply.number, by: StoreHolder(name: name, store: reply.disk))
            reconsider()
        case .withheld:
            break
        case .outdated(let newest):
            guard let address = view?.member(name)?.profile.peer else { return }
            node.views.heard(newest, from: name, address: address)
        }
    }

    /// A member of the view asks this voter.
    func asked(_ request: PermitRequest, by peer: NodeID) -> PermitReply {
        var reply = node.views.answer(request)
        if request.asker != peer { reply.verdict = .withheld }
        reply.knowsSuccessions = true
        reply.time = node.timestamp
        return reply
    }

    private func learn(_ isSo: Bool, of process: NodeID) {
        if let known = knowsSuccessions[process.name], known.process == process, known.isSo == isSo { return }
        // Nodes may have a new name each time that they start.
        knowsSuccessions = knowsSuccessions.filter { node.peers[$0.key] != nil }
        knowsSuccessions[process.name] = (process, isSo)
        node.views.reconsider()
    }

    func successions(of view: View) -> SuccessionKnowledge {
        let answers = view.voters.compactMap { voter in
            voter.name == node.name
                ? true : knowsSuccessions[voter.name].flatMap { $0.process == node.peers[voter.name] ? $0.isSo : nil }
        }
        return answers.contains(false) ? .refused : answers.count == view.voters.count ? .known : .unsure
    }

    /// Tells the others if the permit has come or gone, and wakes when it ends.
    private func reconsider() {
        let end = permit.expiresAt
        gate.open(until: isDraining ? nil : end)
        node.permit.open(until: end)
        let isValid = isValid
        if let end, isValid { expiry.set(for: end, after: end - clock) { [self] in reconsider() } }
        guard isValid != wasValid else { return }
        wasValid = isValid
        if !isValid, end != nil {
            node.logger.warning(
                "quorum lost; this node does not accept or start tasks until a majority of voters responds")
        }
        node.colleagues.slots.onLoop { $0.permitChanged(isValid: isValid) }
        node.colleagues.queue.onLoop { $0.standingChanged() }
    }

    /// The loop stood still: who knows what was decided meanwhile.
    func paused(for gap: Duration) {
        node.logger.warning(
            "this node's process was paused; it starts no tasks until a majority of voters responds",
            metadata: ["for": "\(gap)"])
        permit.paused()
        reconsider()
        ask()
    }

    /// What has not begun by now will not begin here. For good: before anybody hears that this node drains.
    func drain() {
        isDraining = true
        reconsider()
    }

    /// A voter may be within reach again.
    func linkUp() { if !isValid { ask() } }

    /// The process goes on under another generation.
    func returned() {
        gate.voidPasses()
        permit.revoke()
        reconsider()
    }

    // MARK: Views

    /// Before the queue installs it, which asks what rests.
    func install(_ view: View) {
        let members = node.colleagues.membership.onLoop { $0.members }
        rests.install(view, at: node.now) { process in
            members.contains { $0.id == process && ($0.isExitProven || $0.load.isDraining) }
        }
    }

    /// The queue and the slots have given up what the view takes from this node.
    func viewInstalled(_ view: View) {
        self.view = view
        permit.install(view, as: node.identity)
        reconsider()
        if !isValid { ask() }
    }

    /// When the ledger may be touched; nil: now.
    func restsUntil(_ ledger: LedgerID) -> Instant? { rests.restsUntil(ledger) }
    func restsUntil(leaseOf holder: NodeID) -> Instant? { rests.restsUntil(leaseOf: holder) }
    func restsUntil(leaseOfFormer name: NodeName) -> Instant { rests.restsUntil(leaseOfFormer: name) }

    /// Gossip has news of who is gone.
    func membershipChanged() {
        stopped(node.colleagues.membership.onLoop { $0.members }.filter(\.isExitProven).map(\.id))
    }

    /// These start nothing any more: they have ended, or say that they drain.
    func stopped(_ processes: [NodeID]) {
        var hasChanged = false
        for process in processes where rests.stopped(process, at: node.now) { hasChanged = true }
        if hasChanged { node.colleagues.queue.onLoop { $0.restsChanged() } }
    }
}
