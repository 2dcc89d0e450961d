import ApusPrimitives

@testable import ApusTaskLedger

/// Simulates several nodes on a virtual clock, using the production state machines, with broken links, crashes and view
/// changes.
///
/// One seed determines all events. The invariants are checked after every step (see `LedgerSimulation+Checks.swift`).
/// The first broken invariant ends the run and is described in `violation`.
final class LedgerSimulation {
    struct Settings {
        var nodes = 4
        var copies = 2
        /// The period during which clients submit tasks and faults are injected.
        var faultDuration = Duration.seconds(3)
        var crashes = 2
        var suspicions = 1
        var linkFailures = 4
        var drains = 1
        var payload = 1000
        /// The percentage of restarts that lose the node's disk.
        var diskLossPercent = 40
    }

    enum Event {
        case tick(Int)
        case maintenance(Int)
        case deliver(SimulatedMessage, from: Int, to: Int, version: Int)
        case ended(Int, process: Int, AttemptID, AttemptOutcome)
        case outcomeStored(Int, process: Int, TaskID, FencingToken)
        case requestFailed(Int, process: Int, LedgerID, NodeName, epoch: UInt32)
        case synced(Int, process: Int, upTo: Int)
        case decide
        case install(Int, process: Int, SimulatedView)
        case submit
        case cancel
        case crash(Int), restart(Int), suspect(Int), clearSuspicion(Int), partition(Int, Int), reconnect(Int, Int),
            drain(Int)
        case heal
    }

    private struct Item {
        var at: Instant
        var order: UInt64
        var event: Event
    }

    let settings: Settings
    var random: SeededGenerator
    var now = Instant(nanoseconds: 1_000_000_000)
    var nodes: [SimulatedNode] = []
    var authority = SimulatedAuthority()
    var oracle = LedgerOracle()
    var isHealing = false
    var violation: String?
    /// The event log. Recorded only if `isTracing` is set.
    var trace: [String] = []
    var isTracing = false
    private(set) var steps = 0

    /// Scheduled events, sorted with the latest first.
    private var eventQueue: [Item] = []
    private var order: UInt64 = 0
    var partitionedPairs: Set<Int> = []
    private var versions: [Int: Int] = [:]
    private var lastDelivery: [Int: Instant] = [:]
    var lastRequest: UInt64 = 0
    private var lastStore: UInt64 = 0

    init(seed: UInt64, settings: Settings = Settings()) {
        self.settings = settings
        random = SeededGenerator(seed: seed)
        for index in 0..<settings.nodes {
            guard let name = NodeName("n\(index)") else { preconditionFailure() }
            nodes.append(SimulatedNode(name: name))
            startNode(index)
            schedule(.tick(index), after: .milliseconds(index))
            schedule(.maintenance(index), after: .milliseconds(50 + index))
        }
        schedule(.decide, after: .zero)
        schedule(.submit, after: .milliseconds(400))
        schedule(.cancel, after: .milliseconds(500))
        scheduleFaults()
        schedule(.heal, after: .milliseconds(500) + settings.faultDuration)
    }

    private func scheduleFaults() {
        func randomFaultTime(_ random: inout SeededGenerator) -> Duration {
            .milliseconds(500) + .nanoseconds(Int64.random(in: 0...settings.faultDuration.nanoseconds, using: &random))
        }
        let count = nodes.count
        for _ in 0..<settings.crashes {
            schedule(.crash(.random(in: 0..<count, using: &random)), after: randomFaultTime(&random))
        }
        for _ in 0..<settings.suspicions {
            schedule(.suspect(.random(in: 0..<count, using: &random)), after: randomFaultTime(&random))
        }
        for _ in 0..<settings.drains {
            schedule(.drain(.random(in: 0..<count, using: &random)), after: randomFaultTime(&random))
        }
        for _ in 0..<settings.linkFailures {
            let pair = (Int.random(in: 0..<count, using: &random), Int.random(in: 0..<count, using: &random))
            if pair.0 != pair.1 { schedule(.partition(pair.0, pair.1), after: randomFaultTime(&random)) }
        }
    }

    // MARK: Time

    func schedule(_ event: Event, after delay: Duration) {
        order += 1
        let item = Item(at: now + delay, order: order, event: event)
        var (low, high) = (0, eventQueue.count)
        while low < high {
            let middle = (low + high) / 2
            if (eventQueue[middle].at, eventQueue[middle].order) > (item.at, item.order) {
                low = middle + 1
            } else {
                high = middle
            }
        }
        eventQueue.insert(item, at: low)
    }

    func randomMilliseconds(_ range: ClosedRange<Int>) -> Duration {
        .milliseconds(Int.random(in: range, using: &random))
    }
    func chance(_ percent: Int) -> Bool { Int.random(in: 0..<100, using: &random) < percent }
    var timestamp: Timestamp { Timestamp(milliseconds: now.nanoseconds / 1_000_000) }

    func log(_ text: @autoclosure () -> String) {
        if isTracing { trace.append("\(now.nanoseconds / 1_000_000) ms: \(text())") }
    }

    /// Runs until the cluster is idle. Returns a description of the first violation, or nil if there was none.
    func run() -> String? {
        let deadline = now + settings.faultDuration + .seconds(20)
        while violation == nil, let item = eventQueue.popLast() {
            now = item.at
            steps += 1
            handle(item.event)
            if isHealing, case .maintenance = item.event {
                guard let pendingWork = firstUnsettledCondition() else { return nil }
                if now > deadline { violation = "the cluster did not converge: \(pendingWork)" }
            }
        }
        return violation
    }

    // MARK: Links

    private func linkID(_ a: Int, _ b: Int) -> Int { min(a, b) * nodes.count + max(a, b) }

    func isLinked(_ a: Int, _ b: Int) -> Bool {
        a != b && nodes[a].isUp && nodes[b].isUp && !partitionedPairs.contains(linkID(a, b))
    }
    func isLinked(_ a: Int, _ name: NodeName) -> Bool { index(of: name).map { isLinked(a, $0) } ?? false }
    func index(of name: NodeName) -> Int? { nodes.firstIndex { $0.name == name } }

    func send(_ message: SimulatedMessage, from: Int, to: Int) {
        guard isLinked(from, to) else { return }
        let direction = from * nodes.count + to
        let isSlow = chance(5)
        let at = max(lastDelivery[direction] ?? now, now + randomMilliseconds(isSlow ? 20...60 : 1...4))
        lastDelivery[direction] = at
        schedule(
            .deliver(message, from: from, to: to, version: versions[linkID(from, to), default: 0]), after: at - now)
    }

    /// Drops the messages in flight between two nodes, and notifies both nodes.
    func breakLink(_ a: Int, _ b: Int) {
        versions[linkID(a, b), default: 0] += 1
        for (here, there) in [(a, b), (b, a)] where nodes[here].isUp {
            let peer = nodes[there].name
            nodes[here].owner.handleLinkDown(toReplica: peer, at: now)
            for request in nodes[here].grantsInFlight.keys.sorted()
            where nodes[here].grantsInFlight[request]?.to == peer {
                if let attempts = nodes[here].grantsInFlight.removeValue(forKey: request)?.attempts {
                    nodes[here].owner.markLeasesUnverified(of: attempts)
                }
            }
            runTurn(here)
        }
    }

    // MARK: Events

    private func handle(_ event: Event) {
        switch event {
        case .tick(let node): tick(node)
        case .maintenance(let node): performMaintenance(node)
        case .deliver(let message, let from, let to, let version):
            guard versions[linkID(from, to), default: 0] == version, nodes[to].isUp else { return }
            receive(message, at: to, from: from)
        case .ended(let node, let process, let attempt, let outcome):
            guard nodes[node].process == process, nodes[node].isUp else { return }
            handleAttemptEnd(attempt, outcome, at: node)
        case .outcomeStored(let node, let process, let id, let token):
            guard nodes[node].process == process, nodes[node].isUp else { return }
            nodes[node].owner.markOutcomeStoredInRegistry(of: id, token: token)
            runTurn(node)
        case .requestFailed(let node, let process, let ledger, let name, let epoch):
            guard nodes[node].process == process, nodes[node].isUp else { return }
            nodes[node].owner.handleReplicationRequestFailure(of: ledger, toReplica: name, epoch: epoch, at: now)
            runTurn(node)
        case .synced(let node, let process, let position):
            guard nodes[node].process == process, nodes[node].isUp else { return }
            for done in nodes[node].journal.sync(upTo: position) { done() }
            runTurn(node)
        case .decide: decideNextView()
        case .install(let node, let process, let view):
            guard nodes[node].process == process, nodes[node].isUp else { return }
            install(view, at: node)
        case .submit: submitRandomTasks()
        case .cancel: cancelRandomTask()
        case .crash(let node): crashNode(node)
        case .restart(let node):
            if !nodes[node].isUp { startNode(node) }
        case .suspect(let node):
            log("\(nodes[node].name) is suspected")
            nodes[node].isSuspected = true
            if chance(60) {
                for other in nodes.indices where other != node { handle(.partition(node, other)) }
            }
            let delay = randomMilliseconds(200...1500)
            schedule(.clearSuspicion(node), after: delay)
        case .clearSuspicion(let node): nodes[node].isSuspected = false
        case .partition(let a, let b):
            guard !partitionedPairs.contains(linkID(a, b)) else { return }
            log("link of \(nodes[a].name) and \(nodes[b].name) breaks")
            partitionedPairs.insert(linkID(a, b))
            breakLink(a, b)
            let delay = randomMilliseconds(chance(50) ? 1...100 : 100...2500)
            schedule(.reconnect(a, b), after: delay)
        case .reconnect(let a, let b): partitionedPairs.remove(linkID(a, b))
        case .drain(let node):
            guard nodes[node].isUp, !isHealing else { return }
            log("\(nodes[node].name) drains")
            nodes[node].isDraining = true
            nodes[node].owner.isPaused = true
            var effects: [LeaseEffect] = []
            nodes[node].holder.releaseHeldAssignments(into: &effects)
            runTurn(node)
        case .heal:
            log("healing")
            isHealing = true
            partitionedPairs = []
            for node in nodes.indices {
                nodes[node].isSuspected = false
                nodes[node].isDraining = false
                nodes[node].owner.isPaused = false
                if !nodes[node].isUp { startNode(node) }
            }
        }
    }

    private func startNode(_ node: Int) {
        var store = nodes[node].store
        if nodes[node].process == 0 || chance(settings.diskLossPercent) {
            lastStore += 1
            store = StoreID(lastStore)
        }
        nodes[node].start(
            generation: max(nodes[node].generation + 1, UInt64(now.nanoseconds / 1_000_000)), store: store,
            seed: random.next())
        recordViolation(nodes[node].journal.corruption)
        log("\(nodes[node].id) starts with store \(store)")
    }

    private func crashNode(_ node: Int) {
        guard nodes[node].isUp, !isHealing else { return }
        log("\(nodes[node].id) dies")
        nodes[node].isUp = false
        nodes[node].journal.crash(keeping: .random(in: 0...20, using: &random))
        nodes[node].goneAt = now + randomMilliseconds(100...700)
        for id in oracle.running.keys.sorted() { oracle.running[id]?.removeAll { $0.node == node } }
        for other in nodes.indices where other != node { breakLink(node, other) }
        let delay = randomMilliseconds(chance(50) ? 50...400 : 400...3000)
        schedule(.restart(node), after: delay)
    }

    private func decideNextView() {
        let observations = nodes.map { node in
            let condition: SimulatedAuthority.Condition =
                node.isUp ? (node.isSuspected ? .gone : .alive) : (now > node.goneAt ? .gone : .suspect)
            return SimulatedAuthority.NodeObservation(
                id: node.id, store: node.store, condition: condition, isDraining: node.isDraining)
        }
        if let view = authority.decideNextView(observations, copies: settings.copies, using: &random) {
            log("view \(view.number): \(view.ledgers.map { "\($0.id)/\($0.term) \($0.primary) \($0.secondaries)" })")
            for node in nodes.indices where nodes[node].isUp {
                let delay = nodes[node].isSuspected ? randomMilliseconds(5...1200) : randomMilliseconds(1...80)
                schedule(.install(node, process: nodes[node].process, view), after: delay)
            }
        }
        let delay = randomMilliseconds(10...80)
        schedule(.decide, after: delay)
    }
}
