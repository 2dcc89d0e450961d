import ApusPrimitives

@testable import ApusMembership

/// Gossip state machines on a simulated network. The clock jumps from event to event, datagrams are delayed or lost,
/// and links can be blocked in either direction. The same seed produces the same run.
struct VirtualCluster {
    struct Node {
        var machine: GossipProtocol
        var isRunning = false
        /// Whether the process is suspended. Events wait in `backlog` until it resumes.
        var isPaused = false
        var backlog: [GossipProtocol.Event] = []
        var effects: [(at: Instant, effect: GossipProtocol.Effect)] = []
        var generation: UInt64 = 1
    }

    private enum Arrival {
        case datagram(GossipMessage, from: Int)
        case event(GossipProtocol.Event)
    }

    var nodes: [Node]
    var now = Instant.zero
    var random: SeededGenerator
    var lossRate = 0.0
    var delay: ClosedRange<Int64> = 50_000...500_000
    /// Whether a datagram to a dead process causes a port-unreachable error at the sender.
    var reportsUnreachable = false
    private var blockedLinks: [[Bool]]
    private var arrivals: [(at: Instant, order: Int, to: Int, what: Arrival)] = []
    private var nextOrder = 0
    /// A hash of all datagrams and member changes so far.
    private(set) var trace: UInt64 = 0xCBF2_9CE4_8422_2325
    private(set) var datagrams = 0
    /// The number of membership changes on all nodes. `run` re-evaluates its condition only when this number changes.
    private var memberChangeCount = 0
    private(set) var largestDatagramBytes = 0

    private static let nodeNames = (0..<100).map { "n\($0 < 10 ? "0" : "")\($0)" }
    static func nodeName(_ index: Int) -> String { nodeNames[index] }
    private static let indices = Dictionary(uniqueKeysWithValues: nodeNames.enumerated().map { ($1, $0) })
    static func node(_ index: Int, _ generation: UInt64 = 1) -> NodeID { id(nodeName(index), generation) }

    init(_ count: Int, seed: UInt64) {
        random = SeededGenerator(seed: seed)
        nodes = []
        for index in 0..<count {
            nodes.append(
                Node(
                    machine: GossipProtocol(
                        myself: Self.node(index), profile: profile(Self.nodeName(index)), seed: random.next())))
        }
        blockedLinks = Array(repeating: Array(repeating: false, count: count), count: count)
    }

    // MARK: Actions

    mutating func start(_ index: Int, seeds: [Int]) {
        nodes[index].isRunning = true
        deliver(.join(seeds: seeds.map { address(Self.nodeName($0)) }), to: index)
    }

    /// Starts all nodes with node 0 as the seed, and runs until they have converged.
    mutating func startAll() {
        for index in nodes.indices { start(index, seeds: index == 0 ? [] : [0]) }
        _ = run(for: .seconds(5)) { $0.isConverged(on: Array($0.nodes.indices)) }
    }

    /// Simulates `kill -9`. Each witness sees its connection reset and a new one refused within 1 to 3 ms.
    mutating func kill(_ index: Int, witnesses: [Int] = []) {
        nodes[index].isRunning = false
        let id = nodes[index].machine.myself
        for witness in witnesses {
            let after = Int64.random(in: 1_000_000...3_000_000, using: &random)
            schedule(.event(.exitProof(id)), to: witness, after: .nanoseconds(after))
        }
    }

    /// Starts a new process with the same name and the next generation.
    mutating func restart(_ index: Int, seeds: [Int]) {
        nodes[index].generation += 1
        nodes[index].machine = GossipProtocol(
            myself: Self.node(index, nodes[index].generation), profile: profile(Self.nodeName(index)),
            seed: random.next())
        start(index, seeds: seeds)
    }

    mutating func pause(_ index: Int) { nodes[index].isPaused = true }

    mutating func resume(_ index: Int) {
        nodes[index].isPaused = false
        let backlog = nodes[index].backlog
        nodes[index].backlog = []
        for event in backlog { deliver(event, to: index) }
    }

    mutating func cutLinks(from senders: [Int], to receivers: [Int]) { setLinks(senders, receivers, isCut: true) }

    mutating func partition(_ left: [Int], _ right: [Int]) {
        setLinks(left, right, isCut: true)
        setLinks(right, left, isCut: true)
    }

    mutating func heal() { setLinks(Array(nodes.indices), Array(nodes.indices), isCut: false) }

    private mutating func setLinks(_ senders: [Int], _ receivers: [Int], isCut: Bool) {
        for sender in senders { for receiver in receivers { blockedLinks[sender][receiver] = isCut } }
    }

    // MARK: Queries

    func state(of index: Int, at observer: Int) -> MemberState? {
        guard let record = nodes[observer].machine.member(named: name(Self.nodeName(index))),
            record.id.generation.rawValue == nodes[index].generation
        else { return nil }
        return record.state
    }

    func isExitProven(of index: Int, at observer: Int) -> Bool {
        nodes[observer].machine.member(named: name(Self.nodeName(index)))?.isExitProven == true
    }

    /// Returns whether every node in `group` sees exactly the nodes of the group as members, all of them alive.
    func isConverged(on group: [Int]) -> Bool {
        group.allSatisfy { observer in
            nodes[observer].machine.livingOthers.count == group.count - 1
                && group.allSatisfy { $0 == observer || state(of: $0, at: observer) == .alive }
        }
    }

    func changes(at observer: Int) -> [MemberChange] { nodes[observer].effects.map(\.effect).changes }

    // MARK: Simulation loop

    /// Runs until `condition` holds or `duration` has passed, and returns whether the condition was met.
    mutating func run(for duration: Duration, until condition: (VirtualCluster) -> Bool = { _ in false }) -> Bool {
        let end = now + duration
        if condition(self) { return true }
        var checkedChangeCount = memberChangeCount
        while runNextEvent(notAfter: end) {
            if memberChangeCount == checkedChangeCount { continue }
            checkedChangeCount = memberChangeCount
            if condition(self) { return true }
        }
        now = end
        return false
    }

    private mutating func runNextEvent(notAfter end: Instant) -> Bool {
        var next = Instant.distantFuture
        var ticking: Int?
        for index in nodes.indices where nodes[index].isRunning && !nodes[index].isPaused {
            let deadline = max(nodes[index].machine.nextDeadline, now)
            if deadline < next { (next, ticking) = (deadline, index) }
        }
        if let arrival = arrivals.last, arrival.at <= next { (next, ticking) = (arrival.at, nil) }
        guard next <= end else { return false }
        now = next
        if let ticking {
            deliver(.tick, to: ticking)
        } else if let arrival = arrivals.popLast() {
            switch arrival.what {
            case .event(let event): deliver(event, to: arrival.to)
            case .datagram(let message, let sender):
                if nodes[arrival.to].isRunning {
                    deliver(.received(message, from: address(Self.nodeName(sender))), to: arrival.to)
                } else if reportsUnreachable {
                    schedule(
                        .event(.portUnreachable(address(Self.nodeName(arrival.to)))), to: sender,
                        after: .microseconds(100))
                }
            }
        }
        return true
    }

    private mutating func schedule(_ what: Arrival, to index: Int, after delay: Duration) {
        let at = now + delay
        nextOrder += 1
        // Arrivals are sorted latest first and popped from the end, so those of the same instant run in scheduling
        // order.
        var low = 0
        var high = arrivals.count
        while low < high {
            let middle = (low + high) / 2
            if arrivals[middle].at <= at { high = middle } else { low = middle + 1 }
        }
        arrivals.insert((at, nextOrder, index, what), at: low)
    }

    mutating func deliver(_ event: GossipProtocol.Event, to index: Int) {
        guard nodes[index].isRunning else { return }
        guard !nodes[index].isPaused else {
            nodes[index].backlog.append(event)
            return
        }
        var effects: [GossipProtocol.Effect] = []
        nodes[index].machine.handle(event, at: now, into: &effects)
        for effect in effects {
            apply(effect, of: index)
            nodes[index].effects.append((now, effect))
        }
    }

    private mutating func apply(_ effect: GossipProtocol.Effect, of index: Int) {
        switch effect {
        case .send(let message, let target):
            guard let receiver = Self.indices[target.host], receiver < nodes.count else { return }
            datagrams += 1
            largestDatagramBytes = max(largestDatagramBytes, message.encodedBytes)
            addToTrace([
                now.nanoseconds, Int64(index), Int64(receiver), Int64(message.encodedBytes),
                Int64(message.rumors.count),
            ])
            let isLost = Double.random(in: 0..<1, using: &random) < lossRate
            let delay = Int64.random(in: delay, using: &random)
            guard !isLost, !blockedLinks[index][receiver] else { return }
            schedule(.datagram(message, from: index), to: receiver, after: .nanoseconds(delay))
        case .pushPull(let peer):
            guard let other = nodes.indices.first(where: { nodes[$0].machine.myself == peer }),
                nodes[other].isRunning, !blockedLinks[index][other], !blockedLinks[other][index]
            else { return }
            let mine = nodes[index].machine
            let theirs = nodes[other].machine
            schedule(.event(.merge(mine.members, from: mine.myself)), to: other, after: .milliseconds(1))
            schedule(
                .event(.merge(theirs.members, from: theirs.myself)), to: index, after: .milliseconds(2))
        case .declaredDead:
            memberChangeCount += 1
            nodes[index].generation += 1
            schedule(
                .event(.restart(Self.node(index, nodes[index].generation))), to: index, after: .milliseconds(5))
        case .laterGenerationEnded: preconditionFailure("generations must increase")
        case .left: nodes[index].isRunning = false
        case .memberChanged(let record, _):
            memberChangeCount += 1
            addToTrace([
                now.nanoseconds, Int64(index), Int64(record.state.rawValue), Int64(record.id.generation.rawValue),
            ])
        case .loadChanged, .probeAcknowledged, .nameTaken: break
        }
    }

    private mutating func addToTrace(_ values: [Int64]) {
        for value in values { trace = (trace ^ UInt64(bitPattern: value)) &* 0x100_0000_01B3 }
    }
}
