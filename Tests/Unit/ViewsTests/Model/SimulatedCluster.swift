import ApusPrimitives
import ApusViews

/// Thrown when a simulation run breaks an invariant. The seed reproduces the run.
struct Violation: Error, CustomStringConvertible {
    let seed: UInt64
    let message: String
    var description: String { "seed \(seed): \(message)" }
}

/// A deliberately injected bug. The invariant checks must detect each one, which shows that they work.
enum Flaw: Hashable, CustomStringConvertible {
    case environment(EnvironmentFlaw)
    /// A bug inside the agreement state machine.
    case mutation(AgreementBug)

    var description: String {
        switch self {
        case .environment(let flaw): flaw.rawValue
        case .mutation(let mutation): mutation.rawValue
        }
    }

    /// Whether the flaw appears mainly in clusters with two voters.
    var needsTwoVoters: Bool {
        switch self {
        case .environment(.unmarkedClaim), .environment(.reusedMark), .mutation(.claimUnconfirmed),
            .mutation(.aloneWithoutProof), .mutation(.staleProof), .mutation(.aloneIgnoresAccepted):
            true
        case .environment, .mutation: false
        }
    }
}

/// A bug inside `ViewAgreement`. The faulty code exists only in `Tests/Simulation/Simulator/planted-bugs.patch`.
enum AgreementBug: String, CaseIterable {
    /// An unconfirmed process claims a view number and decides the view with that claim.
    case claimUnconfirmed = "views-claim-unconfirmed"
    /// One of two voters continues alone without an exit proof.
    case aloneWithoutProof = "alone-without-proof"
    /// The exit proof for an earlier process is applied to its successor.
    case staleProof = "views-stale-proof"
    /// A voter that decides alone ignores the view that it accepted earlier.
    case aloneIgnoresAccepted = "views-alone-ignores-accepted"
    /// The vote of an exited voter is counted, but not recorded in its directory.
    case exitedVoteNotStored = "exited-vote-not-stored"
    /// A starting process does not wait for confirmation from a majority.
    case coldStartWithoutMajority = "views-cold-start-without-majority"

    /// Whether this build contains the bugs.
    static let arePlanted = false

    /// Enables one bug for the whole process, or none.
    static func plant(_ bug: AgreementBug?) {}
}

/// A bug that is injected outside the agreement state machine.
enum EnvironmentFlaw: String, CaseIterable {
    /// Promises omit the previously accepted view.
    case ignoreAccepted
    /// A node whose disk was wiped votes under its old disk ID.
    case wipedVoterVotes
    /// Votes are not persisted, so a restart loses them.
    case volatileVotes
    /// A write is reported as durable before it completes.
    case earlyPersisted
    /// A failover promotes a live node that had no replica.
    case unlistedFailover
    /// A restarted primary continues in its old term.
    case resumedTerm
    /// A claim is granted without checking the marker, which would reveal that the registry lost earlier claims.
    case unmarkedClaim
    /// A missing marker is written again instead of being reported as lost.
    case reusedMark
}

/// Simulates a cluster on a virtual clock, using the production state machines and planner with a faulty network and
/// faulty disks.
///
/// For several seconds, faults occur at random. Messages are lost, delayed, duplicated and reordered, and the network
/// partitions. Nodes crash, lose their unfinished writes, and restart with their old disk or an empty disk. Gossip is
/// wrong, and primaries request promotions and report unreachable replicas. The registry goes down, restarts and loses
/// data.
///
/// Then the faults end, although a few nodes may stay down, and the cluster must settle. It must do so by itself if no
/// node was lost, and otherwise with an operator's help.
struct SimulatedCluster {
    struct Node {
        let name: NodeName
        var disk: StoreID
        var store: StoreID
        /// The voter record on disk, which survives a crash.
        var durable = VoterRecord(generation: Generation(0))
        var machine: ViewAgreement?
        var process = 0
        var address: Address
        /// Pending disk writes, in ascending ticket order.
        var writes: [(ticket: UInt64, record: VoterRecord)] = []
        var isWriting = false
        var isDraining = false
        var group = 0
        /// Processes that gossip reports as provably exited. These reports are always correct.
        var proofs: Set<NodeID> = []
        var tieBreaker: TieBreaker
        var link = RegistryLink()
        var salt: UInt64 = 0
        var observedNodes: [ObservedNode] = []
        var planned: (after: UInt64, from: Observations, view: View?)?
        var tickAt: Instant?

        var id: NodeID { NodeID(name: name, generation: durable.generation) }
        var profile: MemberProfile {
            MemberProfile(
                gossip: address, peer: address, http: address, disk: disk, store: store, slots: 1)
        }
        var isUp: Bool { machine != nil }
        var voter: StoreHolder { StoreHolder(name: name, store: disk) }
    }

    enum Event {
        case deliver(ViewMessage, to: Int, address: Address)
        case viewNumberSeen(UInt64, from: Int, to: Int)
        case written(Int, process: Int)
        case tick(Int, process: Int)
        case observe(Int)
        case registry(RegistryStep, of: Int, process: Int)
        case link(Int)
        case directory(ExitedVoter, ViewMessage, from: Int, process: Int)
        case fault
        case check
    }

    let seed: UInt64
    let flaw: Flaw?
    var random: SeededGenerator
    var nodes: [Node] = []
    var now = Instant(nanoseconds: 1_000_000_000)
    var queue = EventQueue<Event>()
    var oracle: ViewOracle
    var isHealed = false
    var healedAt = Instant.distantFuture
    var registry = SimulatedRegistry()
    var promotions: [LearnerPromotion] = []
    var failedPromotions: [LearnerPromotion] = []
    var unreachableSecondaries: [UnreachableSecondary] = []
    var drained: [DrainedLedger] = []
    var lossPercent = 10
    /// Whether this run may wipe disks and leave nodes down permanently.
    var allowsPermanentLoss = false
    var nextStore: UInt64 = 1
    var nextPort: UInt16 = 1
    /// Whether voters use short timeouts and propose different views, so that ballots collide.
    var isContentious = false
    /// Whether the run has two nodes that repeatedly lose contact, with quiet periods in between.
    var isTwoNodeScenario = false
    /// In the two-node scenario, the number of faults until the next quiet period.
    var faultsLeftInBurst = 0
    var timing = ViewAgreement.Settings()
    var trace: ((String) -> Void)?

    init(seed: UInt64, flaw: Flaw? = nil) {
        self.seed = seed
        self.flaw = flaw
        random = SeededGenerator(seed: seed)
        oracle = ViewOracle(seed: seed)
        isTwoNodeScenario = flaw?.needsTwoVoters ?? chance(25)
        let count = isTwoNodeScenario ? 2 : Int.random(in: flaw == nil ? 1...7 : 2...5, using: &random)
        isContentious = isTwoNodeScenario || flaw != nil || chance(60)
        if isContentious {
            timing.rankDelay = randomMilliseconds(0...5)
            timing.decisionTimeout = randomMilliseconds(1...40)
            timing.phaseTimeout = randomMilliseconds(20...150)
            timing.backoff = randomMilliseconds(1...30)
            timing.maximumBackoff = .milliseconds(200)
        }
        timing.coldStartTimeout = randomMilliseconds(200...4000)
        timing.claimInterval = randomMilliseconds(20...500)
        timing.allowsLocalProof = chance(80)
        registry.exists = flaw == .environment(.unmarkedClaim) || flaw == .environment(.reusedMark) || chance(60)
        registry.losesData = chance(50)
        allowsPermanentLoss = chance(30)
        lossPercent = Int.random(in: 0...35, using: &random)
        for letter in "abcdefg".prefix(count) {
            guard let name = NodeName(String(letter)) else { continue }
            nodes.append(
                Node(
                    name: name, disk: freshStore(), store: freshStore(), address: Address(host: "n", port: freshPort()),
                    tieBreaker: TieBreaker(name, seed: 0)))
        }
    }

    mutating func freshStore() -> StoreID {
        nextStore += 1
        return StoreID(nextStore)
    }

    mutating func freshPort() -> UInt16 {
        nextPort += 1
        return nextPort
    }

    mutating func chance(_ percent: Int) -> Bool { Int.random(in: 0..<100, using: &random) < percent }

    mutating func randomMilliseconds(_ range: ClosedRange<Int>) -> Duration {
        .microseconds(Int.random(in: range.lowerBound * 1000...range.upperBound * 1000, using: &random))
    }

    func log(_ text: @autoclosure () -> String) { trace?("\(now.nanoseconds / 1_000_000) ms: \(text())") }

    // MARK: Event loop

    mutating func run() throws(Violation) {
        for index in nodes.indices { try startNode(index) }
        let settings = ClusterSettings(copies: UInt8.random(in: 1...3, using: &random))
        try handle(.found(ClusterID(high: 1, low: seed), settings), by: 0)
        let healAt = now + randomMilliseconds(500...12000)
        queue.add(.fault, at: now + randomMilliseconds(100...500))
        while let (at, event) = queue.removeFirst() {
            now = at
            if !isHealed, now >= healAt { try healAllFaults() }
            if isHealed, now - healedAt > .seconds(60) { try checkSettled(isFinal: true) }
            if case .check = event {
                if try checkSettled(isFinal: false) { return }
                queue.add(.check, at: now + .milliseconds(200))
            } else {
                try processEvent(event)
            }
        }
    }

    private mutating func processEvent(_ event: Event) throws(Violation) {
        switch event {
        case .deliver(var message, let index, let address):
            guard nodes[index].address == address, canReach(message.sender.id.name, index) else { return }
            if flaw == .environment(.ignoreAccepted), case .promise(let ballot, _) = message.body {
                message.body = .promise(ballot, accepted: nil)
            }
            log("\(message.sender.id.name) -> \(nodes[index].name) about \(message.number): \(message.body.summary)")
            try handle(.received(message), by: index)
        case .viewNumberSeen(let number, let from, let index):
            guard nodes[from].group == nodes[index].group else { return }
            let sender = nodes[from]
            try handle(.viewNumberSeen(viewNumber: number, from: sender.name, address: sender.address), by: index)
        case .written(let index, let process):
            guard nodes[index].process == process else { return }
            try finishWrite(index)
        case .tick(let index, let process):
            guard nodes[index].process == process, nodes[index].tickAt == now else { return }
            nodes[index].tickAt = nil
            try handle(.tick, by: index)
        case .observe(let index):
            queue.add(.observe(index), at: now + randomMilliseconds(100...300))
            guard nodes[index].isUp else { return }
            try observeAndPlan(index)
        case .registry(let step, let index, let process):
            guard nodes[index].process == process || step.isInFlightRequest else { return }
            try performRegistryStep(step, of: index, process: process)
        case .link(let index): try updateRegistryConnection(index)
        case .directory(let exited, let message, let index, let process):
            guard nodes[index].process == process, nodes[index].isUp else { return }
            try deliver(message, to: exited, from: index)
        case .fault:
            guard !isHealed else { return }
            try injectRandomFault()
            let pause =
                isTwoNodeScenario ? faultsLeftInBurst == 0 ? 300...900 : 3...150 : isContentious ? 5...200 : 20...600
            queue.add(.fault, at: now + randomMilliseconds(pause))
        case .check: break
        }
    }

    private func canReach(_ name: NodeName, _ index: Int) -> Bool {
        guard let from = nodes.first(where: { $0.name == name }) else { return false }
        return from.group == nodes[index].group
    }

    mutating func handle(_ event: ViewAgreement.Event, by index: Int) throws(Violation) {
        guard var machine = nodes[index].machine else { return }
        var effects: [ViewAgreement.Effect] = []
        machine.handle(event, at: now, into: &effects)
        nodes[index].machine = machine
        var installed = false
        for effect in effects {
            switch effect {
            case .persist(let record, let ticket):
                nodes[index].writes.append((ticket, record))
                oracle.recordPendingWrite(
                    record, ticket: ticket, by: nodes[index], living: confirmedVoters(of: record.view))
                startWrite(index)
                if flaw == .environment(.earlyPersisted) { try handle(.persisted(ticket: ticket), by: index) }
            case .send(let message, let name, let address):
                send(message, to: name, address)
            case .deliverToExitedVoter(let exited, let message):
                let delivery = Event.directory(exited, message, from: index, process: nodes[index].process)
                queue.add(delivery, at: now + randomMilliseconds(1...20))
            case .install(let view):
                log("\(nodes[index].name) installs \(view.summary)")
                try oracle.checkInstalledView(view, promotions: promotions)
                installed = true
                try sendToTieBreaker(.installed(view, isVoter: view.voters.contains(nodes[index].voter)), to: index)
            case .coldStartEnded: log("\(nodes[index].name) is warm")
            case .claim(let number, let mark):
                guard nodes[index].machine?.isConfirmed == true else {
                    throw Violation(seed: seed, message: "\(nodes[index].name) claims \(number) without confirmation")
                }
                try sendToTieBreaker(.claim(number: number, marker: mark), to: index)
            case .confirmed:
                log("\(nodes[index].name) is confirmed")
                try oracle.checkConfirmation(nodes[index])
            case .rejected(let rejection, let name):
                throw Violation(seed: seed, message: "\(nodes[index].name) rejects \(rejection) from \(name)")
            }
        }
        if installed { try observeAndPlan(index) }
        guard let due = nodes[index].machine?.nextDeadline else { return }
        let at = max(due, now)
        if nodes[index].tickAt.map({ at < $0 || $0 < now }) ?? true {
            nodes[index].tickAt = at
            queue.add(.tick(index, process: nodes[index].process), at: at)
        }
    }

    private mutating func send(_ message: ViewMessage, to name: NodeName, _ address: Address) {
        guard let index = nodes.firstIndex(where: { $0.name == name }) else { return }
        let copies = isHealed ? 1 : chance(lossPercentage(for: message.body)) ? 0 : chance(10) ? 2 : 1
        for _ in 0..<copies {
            let delay =
                isHealed
                ? randomMilliseconds(1...5) : chance(10) ? randomMilliseconds(1...2000) : randomMilliseconds(1...40)
            queue.add(.deliver(message, to: index, address: address), at: now + delay)
        }
    }

    /// Applies a message to the record of a voter, unless that voter is running again or has another disk.
    private mutating func deliver(_ message: ViewMessage, to exited: ExitedVoter, from sender: Int) throws(Violation) {
        guard let index = nodes.firstIndex(where: { $0.voter == exited.voter }), !nodes[index].isUp else { return }
        log("\(nodes[sender].name) -> directory of \(nodes[index].name): \(message.body.summary)")
        let reply = exited.handle(message, updating: &nodes[index].durable)
        oracle.recordVoteInDirectory(of: nodes[index])
        if let reply { send(reply, to: nodes[sender].name, nodes[sender].address) }
    }

    /// Returns the percentage of messages of this kind to drop. Contentious runs drop more late-phase messages, to
    /// produce unfinished ballots and decisions that few nodes learn.
    private func lossPercentage(for body: ViewMessage.Body) -> Int {
        if isTwoNodeScenario, faultsLeftInBurst == 0 { return 3 }
        guard isContentious else { return lossPercent }
        return switch body {
        case .prepare, .promise, .reject, .current: lossPercent
        case .propose, .accepted: 45
        case .decided, .wantView: 75
        }
    }

    // MARK: Disks

    /// Starts the next disk write unless one is in progress. Pending writes are randomly either coalesced or written
    /// one by one.
    private mutating func startWrite(_ index: Int) {
        guard !nodes[index].isWriting, !nodes[index].writes.isEmpty else { return }
        nodes[index].isWriting = true
        if chance(50), let last = nodes[index].writes.last { nodes[index].writes = [last] }
        queue.add(
            .written(index, process: nodes[index].process),
            at: now + (isHealed ? randomMilliseconds(1...3) : randomMilliseconds(1...60)))
    }

    private mutating func finishWrite(_ index: Int) throws(Violation) {
        let (ticket, record) = nodes[index].writes.removeFirst()
        nodes[index].durable = record
        nodes[index].isWriting = false
        oracle.recordWrite(upTo: ticket, by: nodes[index])
        startWrite(index)
        try handle(.persisted(ticket: ticket), by: index)
    }

    /// Returns whether a majority of the voters in the node's last view have a newer view on disk.
    private func isStale(_ node: Node) -> Bool {
        guard let view = node.durable.view else { return false }
        let ahead = view.voters.count { voter in
            nodes.contains {
                $0.name == voter.name && $0.disk == voter.store && $0.durable.view?.number ?? 0 > view.number
            }
        }
        return ahead >= view.majority
    }

    mutating func startNode(_ index: Int) throws(Violation) {
        var node = nodes[index]
        let wall = UInt64(now.nanoseconds / 1_000_000)
        node.durable.generation = node.durable.startGeneration(at: wall, using: &random)
        node.process += 1
        node.writes = []
        node.isWriting = false
        node.isDraining = false
        node.tickAt = nil
        node.planned = nil
        node.observedNodes = []
        node.proofs = []
        node.salt = random.next()
        node.tieBreaker = TieBreaker(node.name, seed: random.next())
        node.link = RegistryLink()
        if chance(50) { node.address = Address(host: "n", port: freshPort()) }
        if flaw == .environment(.volatileVotes) {
            node.durable.promised = nil
            node.durable.accepted = nil
        }
        node.machine = ViewAgreement(
            myself: Member(id: node.id, profile: node.profile), record: node.durable, settings: timing,
            seed: random.next())
        nodes[index] = node
        oracle.recordStart(node, isStale: isStale(node))
        // The previous process may have written this view without installing it.
        if let view = node.durable.view { try oracle.checkInstalledView(view, promotions: promotions) }
        log("\(node.id) starts in view \(node.durable.view?.number ?? 0)")
        if node.process == 1 { queue.add(.observe(index), at: now + randomMilliseconds(1...100)) }
        if let view = node.durable.view {
            try sendToTieBreaker(.installed(view, isVoter: view.voters.contains(node.voter)), to: index)
        }
        queue.add(.link(index), at: now + randomMilliseconds(1...100))
    }

    /// Returns the voters of `view` whose processes are confirmed, and may therefore decide the next view.
    func confirmedVoters(of view: View?) -> Set<StoreHolder> {
        Set(nodes.filter { $0.machine?.isConfirmed == true && view?.voters.contains($0.voter) ?? false }.map(\.voter))
    }
}
