import ApusPrimitives
import ApusViews

/// Bugs that can be injected around the state machines to break fencing (rule R3) or pause detection (rule R4). The
/// simulation must detect each one.
enum FenceFlaw: String, CaseIterable {
    /// The permit's lifetime starts when the reply arrives instead of when the request was sent.
    case countFromReceipt
    /// A voter keeps granting permits to a node that it voted to depose, until it installs the new view.
    case grantAfterAccept
    /// A voter ignores that the requester's view is outdated.
    case grantToOutdatedRequester
    /// A voter keeps granting permits after accepting a view with different voters.
    case grantDuringVoterChange
    /// A voter whose disk was wiped grants permits under its old disk ID.
    case wipedVoterGrants
    /// A restarted process that becomes the primary skips the fencing delay.
    case noDelayAfterRestart
    /// A node keeps its permit after a pause, even if its clock stopped while the machine slept.
    case ignorePause
    /// A new primary skips the fencing delay.
    case noFencingDelay
    /// A new primary waits for only 75% of the permit lifetime.
    case shortFencingDelay
    /// The fencing delay covers only the most recent primary.
    case waitForLastOnly
    /// Tasks leased to a removed member are reassigned immediately.
    case noDelayForLeases
    /// A node that missed views keeps its leases, although it may have been removed and added again in those views.
    case keepLeasesAcrossViewGap
}

/// Simulates a few nodes and one ledger under random faults, using the production `ViewAgreement`, `StartPermit`,
/// `PermitPolicy` and `FencingDelays`.
///
/// Clock rates differ by up to 2%. Processes are stopped, machines sleep with their clocks halted, and nodes crash and
/// restart with or without their disk. The network partitions, and messages are lost or delayed. Views move the ledger
/// between nodes, remove partitioned nodes and change the voters.
///
/// At every step, each node that is allowed to start a task does so. The simulation checks two invariants:
/// - After a task has started in some term, no node starts a task in an earlier term.
/// - After the leases of a removed process have been reassigned, that process starts no more tasks.
struct FenceCluster {
    enum PauseState { case running, stopped, asleep }

    struct Node {
        let name: NodeName
        /// The speed of the node's clock relative to simulated time.
        let rate: Double
        var disk: StoreID
        var formerDisk: StoreID
        var store: StoreID
        var durable = VoterRecord(generation: Generation(0))
        var machine: ViewAgreement?
        var process = 0
        var permit = StartPermit()
        var fencingDelays = FencingDelays(known: nil, at: .zero)
        /// The installed view, which may be older than the decided view.
        var view: View?
        var isDraining = false
        var group = 0
        /// Whether the node drops announcements of decided views.
        var dropsDecisions = false
        /// Whether the node drops all view agreement messages.
        var dropsViewMessages = false
        var writes: [(ticket: UInt64, record: VoterRecord)] = []
        var pauseState = PauseState.running
        var pausedSince = Instant.zero
        /// The total time for which the node's clock was halted by sleep.
        var slept = Duration.zero
        /// Events that arrived while the process was paused.
        var backlog: [Event] = []
        /// The view in which the node last released all its unstarted leases. The node rejects grants from earlier
        /// views.
        var lastReleaseView: UInt64 = 0
        /// For each member of any view that the node has installed, the number of the last such view.
        var knownMembers: [NodeID: UInt64] = [:]

        var id: NodeID { NodeID(name: name, generation: durable.generation) }
        var isUp: Bool { machine != nil }
        var isAwake: Bool { isUp && pauseState == .running }
        var address: Address { Address(host: name.rawValue, port: 1) }
        var member: Member {
            Member(
                id: id,
                profile: MemberProfile(
                    gossip: address, peer: address, http: address, disk: disk, store: store, slots: 1))
        }
    }

    /// A second fault that occurs while a primary is being deposed.
    enum FollowUpFault {
        /// The successor of the given primary crashes and restarts.
        case crashSuccessor(of: NodeName)
        /// A voter loses its disk.
        case wipeVoterDisk
        /// The voters start to remove the given primary, after a delay.
        case removePrimary(NodeName)
    }

    enum Event {
        case deliver(ViewMessage, to: Int)
        case viewNumberSeen(UInt64, from: Int, to: Int)
        case permitRequest(PermitRequest, from: Int, to: Int)
        case permitReply(PermitReply, from: Int, to: Int, process: Int)
        case written(Int, process: Int)
        case turn(Int)
        case renewPermit(Int, process: Int)
        case wake(Int)
        case restart(Int)
        case followUpFault(FollowUpFault)
        case restoreNetwork
        case proposeView
        case fault
    }

    static let ledger = LedgerID(1)
    static let faultsStartAt = Instant(nanoseconds: 3_000_000_000)
    static let settings = ViewAgreement.Settings(coldStartTimeout: .milliseconds(500), joinsFirstView: false)

    let seed: UInt64
    let flaw: FenceFlaw?
    var random: SeededGenerator
    var nodes: [Node] = []
    var now = Instant(nanoseconds: 1_000_000_000)
    var queue = EventQueue<Event>()
    var isHealed = false
    /// Whether faults are disabled, because they have either ended or not yet started.
    var isQuiet: Bool { isHealed || now < Self.faultsStartAt }
    var lossPercent = 0
    var hasWiped = false
    /// Members that proposed views should remove.
    var nodesToRemove: Set<NodeName> = []
    /// Whether permit replies are delayed.
    var isSlow = false
    /// Whether proposed views replace the voters with nodes that still receive decisions.
    var isReplacingVoters = false
    /// The node that proposed views make the only voter. The former voters never learn that such a view was decided.
    var soleVoter: NodeName?
    var trace: ((String) -> Void)?

    /// The latest term in which a task was started.
    private(set) var startedTerm = Term(0)
    /// Removed processes whose leases have been reassigned.
    private var revoked: Set<NodeID> = []
    /// The number of terms in which a task started.
    private(set) var terms = 0

    init(seed: UInt64, flaw: FenceFlaw? = nil) {
        self.seed = seed
        self.flaw = flaw
        random = SeededGenerator(seed: seed)
        let count = Int.random(in: 2...6, using: &random)
        lossPercent = Int.random(in: 0...30, using: &random)
        for (index, letter) in "abcdef".prefix(count).enumerated() {
            guard let name = NodeName(String(letter)) else { continue }
            // The fastest and slowest clocks differ by 1.99%.
            let rate = Double.random(in: 1...1.0199, using: &random)
            let disk = StoreID(UInt64(index) * 100 + 1)
            nodes.append(
                Node(
                    name: name, rate: index == 0 ? 1 : index == 1 ? 1.0199 : rate, disk: disk, formerDisk: disk,
                    store: StoreID(UInt64(index) * 100 + 50)))
        }
    }

    mutating func chance(_ percent: Int) -> Bool { Int.random(in: 0..<100, using: &random) < percent }

    mutating func randomMilliseconds(_ range: ClosedRange<Int>) -> Duration {
        .microseconds(Int.random(in: range.lowerBound * 1000...range.upperBound * 1000, using: &random))
    }

    func log(_ text: @autoclosure () -> String) { trace?("\(now.nanoseconds / 1_000_000) ms: \(text())") }

    /// Returns the current time on the node's own clock.
    func localTime(_ index: Int) -> Instant {
        let node = nodes[index]
        let sleepTime = node.slept + (node.pauseState == .asleep ? now - node.pausedSince : .zero)
        let awake = (now - .zero) - sleepTime
        return Instant(nanoseconds: Int64(Double(awake.nanoseconds) * node.rate)) + .seconds(1000 * index)
    }

    // MARK: Event loop

    mutating func run() throws(Violation) {
        for index in nodes.indices {
            startNode(index)
            queue.add(.turn(index), at: now + randomMilliseconds(1...10))
        }
        try handle(.found(ClusterID(high: 1, low: seed), ClusterSettings(copies: 5)), by: 0)
        queue.add(.proposeView, at: now + .milliseconds(50))
        queue.add(.fault, at: Self.faultsStartAt)
        let healAt = now + randomMilliseconds(12_000...18_000)
        let end = healAt + .seconds(12)
        while let (at, event) = queue.removeFirst() {
            now = at
            if !isHealed, now >= healAt { try healAllFaults() }
            if now >= end { return try checkFinalState() }
            try processEvent(event)
        }
    }

    private mutating func processEvent(_ event: Event) throws(Violation) {
        switch event {
        case .deliver(_, let index), .viewNumberSeen(_, _, let index), .permitRequest(_, _, let index),
            .permitReply(_, _, let index, _),
            .written(let index, _), .renewPermit(let index, _), .turn(let index):
            guard nodes[index].pauseState == .running else {
                nodes[index].backlog.append(event)
                return
            }
            try processNodeEvent(event)
            try startTasksAndCheckFencing(index)
        case .wake(let index): try resumeNode(index)
        case .restart(let index): if !nodes[index].isUp { startNode(index) }
        case .followUpFault(let fault): if !isHealed { self.injectFollowUpFault(fault) }
        case .restoreNetwork: restoreNetwork()
        case .proposeView:
            queue.add(.proposeView, at: now + (isQuiet ? randomMilliseconds(50...100) : randomMilliseconds(20...400)))
            try proposeRandomView()
        case .fault:
            guard !isHealed else { return }
            queue.add(.fault, at: now + randomMilliseconds(50...2500))
            try injectRandomFault()
        }
    }

    private mutating func processNodeEvent(_ event: Event) throws(Violation) {
        switch event {
        case .deliver(let message, let index):
            if nodes[index].dropsDecisions, case .decided = message.body { return }
            if nodes[index].dropsViewMessages { return }
            try handle(.received(message), by: index)
        case .viewNumberSeen(let number, let from, let index):
            guard !nodes[index].dropsDecisions else { return }
            let (name, address) = (nodes[from].name, nodes[from].address)
            try handle(.viewNumberSeen(viewNumber: number, from: name, address: address), by: index)
        case .permitRequest(let request, let from, let index):
            guard nodes[index].isUp else { return }
            let reply = makePermitReply(request, by: index)
            log("\(nodes[index].name) sends \(reply.verdict) to \(request.requester) in \(request.view)")
            send(.permitReply(reply, from: index, to: from, process: nodes[from].process), from: index, to: from)
        case .permitReply(let reply, let from, let index, let process):
            guard nodes[index].process == process else { return }
            try handlePermitReply(reply, from: from, at: index)
        case .written(let index, let process):
            guard nodes[index].process == process, !nodes[index].writes.isEmpty else { return }
            let (ticket, record) = nodes[index].writes.removeFirst()
            nodes[index].durable = record
            try handle(.persisted(ticket: ticket), by: index)
        case .renewPermit(let index, let process):
            guard nodes[index].process == process else { return }
            try requestPermit(index)
            let period = Double(Limits.permitRenewalInterval.nanoseconds) / nodes[index].rate
            queue.add(.renewPermit(index, process: process), at: now + .nanoseconds(Int64(period)))
        case .turn(let index):
            queue.add(.turn(index), at: now + randomMilliseconds(5...60))
            try handle(.tick, by: index)
            if chance(10) { try handle(.peers(peers(of: index)), by: index) }
            if chance(10), let number = nodes[index].view?.number {
                for other in nodes.indices where other != index {
                    send(.viewNumberSeen(number, from: index, to: other), from: index, to: other)
                }
            }
        case .wake, .restart, .followUpFault, .restoreNetwork, .proposeView, .fault: break
        }
    }

    /// Returns the peers as gossip reports them to the node. Paused and partitioned nodes appear dead.
    private func peers(of index: Int) -> [ViewAgreement.Peer] {
        nodes.map { node in
            ViewAgreement.Peer(
                id: node.id, disk: node.disk, address: node.address,
                isAlive: node.isAwake && node.group == nodes[index].group)
        }
    }

    /// Schedules the delivery of a message after a random delay, unless the message is lost or the two nodes are in
    /// different partitions.
    mutating func send(_ event: Event, from: Int, to: Int) {
        guard nodes[from].group == nodes[to].group, isQuiet || !chance(lossPercent) else { return }
        var isLate = !isQuiet && chance(5)
        if isSlow, case .permitReply = event { isLate = true }
        let delay =
            isQuiet ? randomMilliseconds(1...5) : isLate ? randomMilliseconds(100...1950) : randomMilliseconds(1...40)
        queue.add(event, at: now + delay)
    }

    mutating func handle(_ event: ViewAgreement.Event, by index: Int) throws(Violation) {
        guard var machine = nodes[index].machine else { return }
        var effects: [ViewAgreement.Effect] = []
        machine.handle(event, at: localTime(index), into: &effects)
        nodes[index].machine = machine
        for effect in effects {
            switch effect {
            case .persist(let record, let ticket):
                nodes[index].writes.append((ticket, record))
                queue.add(.written(index, process: nodes[index].process), at: now + randomMilliseconds(1...15))
            case .send(let message, let name, _):
                guard let to = nodes.firstIndex(where: { $0.name == name }) else { continue }
                send(.deliver(message, to: to), from: index, to: to)
            case .install(let view): try install(view, at: index)
            case .confirmed, .coldStartEnded, .claim, .deliverToExitedVoter: break
            case .rejected(let rejection, let name):
                throw Violation(seed: seed, message: "\(nodes[index].name) rejects \(rejection) from \(name)")
            }
        }
    }

    // MARK: Permits

    private func makePermitReply(_ request: PermitRequest, by index: Int) -> PermitReply {
        guard let machine = nodes[index].machine else { preconditionFailure("the node must be up") }
        var request = request
        var record = machine.record
        if flaw == .grantAfterAccept { record.accepted = nil }
        if flaw == .grantToOutdatedRequester, let number = record.view?.number {
            request.view = max(request.view, number)
        }
        if flaw == .grantDuringVoterChange, let voters = record.view?.voters { record.accepted?.view.voters = voters }
        var reply = machine.permitReply(to: request)
        reply.verdict = PermitPolicy.verdict(on: request, given: record)
        if flaw == .wipedVoterGrants { reply.disk = nodes[index].formerDisk }
        return reply
    }

    private mutating func requestPermit(_ index: Int) throws(Violation) {
        guard let view = nodes[index].view, view.member(nodes[index].id) != nil else { return }
        let number = nodes[index].permit.issueRequestNumber(at: localTime(index))
        let request = PermitRequest(requester: nodes[index].id, view: view.number, number: number)
        for voter in view.voters {
            guard let to = nodes.firstIndex(where: { $0.name == voter.name }) else { continue }
            if to == index {
                try handlePermitReply(makePermitReply(request, by: index), from: index, at: index)
            } else {
                send(.permitRequest(request, from: index, to: to), from: index, to: to)
            }
        }
    }

    private mutating func handlePermitReply(_ reply: PermitReply, from: Int, at index: Int) throws(Violation) {
        switch reply.verdict {
        case .granted:
            let number =
                flaw == .countFromReceipt ? nodes[index].permit.issueRequestNumber(at: localTime(index)) : reply.number
            nodes[index].permit.recordGrant(
                forRequest: number, by: StoreHolder(name: nodes[from].name, store: reply.disk))
        case .outdated(let newest):
            guard from != index else { return }
            let (name, address) = (nodes[from].name, nodes[from].address)
            try handle(.viewNumberSeen(viewNumber: newest, from: name, address: address), by: index)
        case .withheld: break
        }
    }

    // MARK: Views

    private mutating func install(_ view: View, at index: Int) throws(Violation) {
        let wasListed = nodes[index].view?.member(nodes[index].id) != nil
        log("\(nodes[index].id) installs \(view.fenceSummary)")
        if let soleVoter, view.voters.map(\.name) == [soleVoter] {
            // Otherwise a former voter would finish the ballot, and decide the view itself.
            for other in nodes.indices where nodes[other].name != soleVoter { nodes[other].dropsViewMessages = true }
        }
        // In 70% of cases, the node knows which processes are down, draining, or replaced by a later generation.
        let present = chance(70) ? nodes.map { (id: $0.id, isStopped: !$0.isUp || $0.isDraining) } : []
        if flaw == .waitForLastOnly, let before = nodes[index].view {
            nodes[index].fencingDelays = FencingDelays(known: before, at: .zero)
        }
        nodes[index].fencingDelays.install(view, at: localTime(index)) { id in
            present.contains { $0.id == id ? $0.isStopped : $0.id.name == id.name && $0.id > id }
        }
        if view.number > (nodes[index].view?.number ?? 0) + 1, flaw != .keepLeasesAcrossViewGap {
            // A node that missed views releases its unstarted leases.
            nodes[index].lastReleaseView = view.number
            revoked.remove(nodes[index].id)
        }
        nodes[index].view = view
        for member in view.members { nodes[index].knownMembers[member.id] = view.number }
        nodes[index].permit.install(view, as: nodes[index].id)
        if wasListed, view.member(nodes[index].id) == nil { rejoinAsNewGeneration(index) }
        try requestPermit(index)
    }

    /// Rejoins a node that was removed while alive. The process continues under a new generation.
    private mutating func rejoinAsNewGeneration(_ index: Int) {
        guard let machine = nodes[index].machine, !nodes[index].isDraining else { return }
        var record = machine.record
        record.generation = record.nextGeneration
        nodes[index].durable.generation = record.generation
        nodes[index].process += 1
        nodes[index].writes = []
        nodes[index].permit.revoke()
        nodes[index].machine = ViewAgreement(
            myself: nodes[index].member, record: record, installed: machine.installed,
            settings: Self.settings, seed: random.next())
        log("\(nodes[index].id) restarts")
        queue.add(.renewPermit(index, process: nodes[index].process), at: now)
    }

    mutating func startNode(_ index: Int) {
        var node = nodes[index]
        node.durable.generation = node.durable.startGeneration(at: UInt64(now.nanoseconds / 1_000_000), using: &random)
        node.process += 1
        node.writes = []
        node.backlog = []
        node.isDraining = false
        node.pauseState = .running
        node.permit = StartPermit()
        node.knownMembers = [:]
        node.lastReleaseView = 0
        node.view = node.durable.view
        node.fencingDelays = FencingDelays(
            known: node.durable.view, at: flaw == .noDelayAfterRestart ? .zero : localTime(index))
        node.machine = ViewAgreement(
            myself: node.member, record: node.durable, settings: Self.settings,
            seed: random.next())
        if let view = node.view { node.permit.install(view, as: node.id) }
        nodes[index] = node
        log("\(node.id) starts in view \(node.durable.view?.number ?? 0)")
        queue.add(.renewPermit(index, process: node.process), at: now)
    }

    // MARK: Invariants

    /// Returns whether the process may start tasks that it holds.
    private func isPermitted(_ index: Int) -> Bool {
        let node = nodes[index]
        return node.isAwake && !node.isDraining && node.machine?.isConfirmed == true
            && node.view?.member(node.id) != nil && node.permit.isValid(at: localTime(index))
    }

    private func hasElapsed(_ deadline: Instant?, _ index: Int) -> Bool {
        let margin: Duration = flaw == .shortFencingDelay ? Limits.fencingDelay - Limits.permitLifetime * 3 / 4 : .zero
        return deadline.map { $0 - margin <= localTime(index) } ?? true
    }

    /// Returns the term in which the node may start the ledger's tasks, or nil if it may not start them.
    private func term(servedBy index: Int) -> Term? {
        let node = nodes[index]
        guard isPermitted(index), let ledger = node.view?.ledger(Self.ledger), ledger.primary == node.member.replica
        else { return nil }
        let hasDelayElapsed =
            flaw == .noFencingDelay || hasElapsed(node.fencingDelays.fencingDelayEnd(of: Self.ledger), index)
        return hasDelayElapsed ? ledger.term : nil
    }

    private mutating func startTasksAndCheckFencing(_ index: Int) throws(Violation) {
        guard isPermitted(index) else { return }
        if revoked.contains(nodes[index].id) {
            throw Violation(seed: seed, message: "\(nodes[index].id) starts a task at \(now) that was reassigned")
        }
        guard let term = term(servedBy: index) else { return }
        if term < startedTerm {
            throw Violation(
                seed: seed,
                message: "\(nodes[index].id) starts in term \(term) at \(now), after a start in \(startedTerm)"
            )
        }
        if term > startedTerm {
            log("\(nodes[index].id) starts in term \(term)")
            startedTerm = term
            terms += 1
        }
        for (id, last) in nodes[index].knownMembers where nodes[index].view?.member(id) == nil {
            // The member has since released the leases that it held in that view.
            if nodes.contains(where: { $0.id == id && $0.lastReleaseView > last }) { continue }
            if flaw == .noDelayForLeases
                || hasElapsed(nodes[index].fencingDelays.fencingDelayEnd(forLeasesOf: id), index)
            {
                revoked.insert(id)
            }
        }
    }

    /// Checks that, after the faults have ended, all nodes have the newest view and a permit, and exactly one node
    /// serves the ledger.
    private func checkFinalState() throws(Violation) {
        func fail(_ message: String) throws(Violation) { throw Violation(seed: seed, message: message) }
        // Wiping a voter's disk may lose the majority permanently, which is outside the scope of this simulation.
        guard !hasWiped else { return }
        let newest = nodes.compactMap(\.view?.number).max() ?? 0
        for index in nodes.indices where !nodes[index].isDraining {
            let node = nodes[index]
            if node.view?.number != newest { try fail("\(node.id) is in view \(node.view?.number ?? 0) of \(newest)") }
            if !isPermitted(index) { try fail("\(node.id) has no permit in a healthy cluster") }
        }
        let served = nodes.indices.filter { term(servedBy: $0) != nil }
        if served.count != 1 { try fail("\(served.count) nodes serve the ledger") }
    }
}

extension View {
    fileprivate var fenceSummary: String {
        let ledgers = ledgers.map { "\($0.id).\($0.term) \($0.primary.name)" }.joined(separator: " ")
        return "\(number): \(members.map { "\($0.id)" }.joined(separator: " ")), voters "
            + "\(voters.map(\.name.rawValue).joined()), \(ledgers)"
    }
}
