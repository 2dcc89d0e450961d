import ApusNodeCore
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews
import Synchronization

/// The cluster of a run, behind the blocking client that drills use. Each call advances virtual time, and throws the
/// first violation that any checker finds meanwhile.
final class DrillCluster {
    /// Runs the simulation until the condition holds or the duration has passed, and returns the first violation.
    typealias Advance = (_ condition: () -> Bool, _ limit: Duration) -> Violation?

    /// A start delay that outlasts every drill.
    static let backlogDelay = Duration.seconds(3600)

    let world: World
    let groundTruth: GroundTruth
    let placement: PlacementChecker
    /// The nodes that were running when the drill began.
    let nodes: [SimulatedNode]  // Bound: the nodes of the world.
    var random: SeededGenerator
    private let clients: Clients
    private let advance: Advance
    private let label: String
    private var taskCount = 0

    /// - Parameter label: Distinguishes the tasks and random choices of different drills in one run.
    init(_ clients: Clients, label: String, placement: PlacementChecker, advance: @escaping Advance) {
        self.label = label
        self.clients = clients
        self.placement = placement
        self.advance = advance
        (world, groundTruth, nodes) = (clients.world, clients.groundTruth, clients.world.runningNodes)
        random = world.makeRandomGenerator(label: label)
    }

    var copies: Int { Int(world.settings.copies) }
    var hadFaults: Bool { !clients.plan.faults.isEmpty || !groundTruth.isNetworkReliable }

    /// False on a very slow network, after data loss, or if a limit on the task type is still in force.
    var canMeetDeadlines: Bool {
        let type = SimulatedHandler.taskType
        return world.settings.network.path.latency <= .milliseconds(20) && groundTruth.exemptLedgers.isEmpty
            && groundTruth.view?.settings.typeSettings(named: type) == TypeSettings(name: type)
    }

    /// The memory that a node with all ledgers would have for new tasks. The run's keys, signals and dead letters stay.
    var freeMemoryBytes: Int {
        let ledgers = nodes.flatMap { $0.inspect(\.servedLedgers) ?? [] }
        return ledgers.reduce(world.settings.memoryBudget?.admissionBytes ?? .max) { $0 - $1.copy.state.memoryCost }
    }

    func pickNode() -> SimulatedNode { nodes[Int.random(in: nodes.indices, using: &random)] }
    func drawDuration(milliseconds range: ClosedRange<Int>) -> Duration {
        .milliseconds(Int.random(in: range, using: &random))
    }
    func log(_ step: String) { clients.eventLog.record(world.now, "drill: \(step)") }

    // MARK: Waiting

    func run(for duration: Duration) throws(Violation) {
        if let violation = advance({ false }, duration) { throw violation }
    }

    /// Polls until `problem` returns nil, and reports the problem that remains at the deadline.
    func expect(_ invariant: Invariant, by deadline: Instant, noProblem problem: () throws(Violation) -> String?)
        throws(Violation)
    {
        while let problem = try problem() {
            guard world.now < deadline else { throw Violation(invariant, problem, at: world.now) }
            try run(for: min(.milliseconds(500), deadline - world.now))
        }
    }

    // MARK: Requests

    /// Returns the node's response, or nil if none arrives within `limit`.
    private func call<Value: Sendable>(
        _ node: SimulatedNode, within limit: Duration, _ body: @escaping @Sendable (any ClusterService) async -> Value
    ) throws(Violation) -> Value? {
        let response = Mutex<Value?>(nil)
        node.callService(body) { value in response.withLock { $0 = value } }
        if let violation = advance({ response.withLock { $0 != nil } }, limit) { throw violation }
        return response.withLock { $0 }
    }

    /// Submits quick tasks in one request. Returns no outcomes if the node does not respond within `limit`.
    func submit(
        _ count: Int, to node: SimulatedNode, delay: Duration = .zero, paddingBytes: Int = 0, hasKeys: Bool = false,
        within limit: Duration = .seconds(2)
    ) throws(Violation) -> [SubmissionOutcome] {
        let serials = (taskCount..<taskCount + count).map { "\(label).\($0)" }
        taskCount += count
        let specs = serials.map { serial in
            let task = PlannedTask(drillSerial: serial, delay: delay, paddingBytes: paddingBytes, hasKeys: hasKeys)
            clients.submissions.recordSentTask(serialNumber: serial, task: task, at: world.now)
            return task.spec
        }
        let outcomes = try call(node, within: limit) { await $0.submission.submit(specs) } ?? []
        for (serial, outcome) in zip(serials, outcomes) {
            let disposition: Submissions.Disposition =
                switch outcome {
                case .accepted(let task): .accepted(task.id)
                case .rejected(.unconfirmed(let id)): .unconfirmed(id)
                case .rejected: .rejected
                }
            clients.submissions.recordResponse(serialNumber: serial, disposition: disposition, at: world.now)
        }
        return outcomes
    }

    /// Submits tasks that the healthy cluster must accept.
    func submitBacklog(_ count: Int, toEachOf nodes: [SimulatedNode], delay: Duration, paddingBytes: Int = 0)
        throws(Violation) -> [TaskID]
    {
        var ids: [TaskID] = []
        for node in nodes {
            let outcomes = try submit(count, to: node, delay: delay, paddingBytes: paddingBytes)
            guard outcomes.accepted.count == count else {
                throw Violation(
                    .rejectedDespiteCapacity, "idle node \(node.index) responded with \(outcomes.suffix(1))",
                    at: world.now)
            }
            ids += outcomes.accepted.map(\.id)
        }
        return ids
    }

    func isReady(_ node: SimulatedNode) throws(Violation) -> Bool {
        try call(node, within: .seconds(1)) { await $0.health.notReadyReason() == nil } ?? false
    }

    /// Returns whether a lookup at the node finds the task.
    func isAvailable(_ id: TaskID, at node: SimulatedNode) throws(Violation) -> Bool {
        let requestedAt = world.now
        guard let lookup = try call(node, within: .seconds(1), { await $0.tasks.task(id, wait: nil) }) else {
            return false
        }
        clients.report(.task(id, lookup, by: node.index, requestedAt: requestedAt))
        if case .unavailable = lookup { return false }
        return true
    }

    // MARK: Conditions

    /// Names a task that no handler has completed, or that its owner in the newest view has not finished.
    func unfinishedProblem(among ids: [TaskID]) -> String? {
        ids.first { id in
            guard world.observations.runs(of: id).contains(where: { $0.end == .completed }) else { return true }
            guard let owner = groundTruth.ownerNodeIndex(of: id) else { return false }
            return world.nodes[owner].inspect { core in
                let ledger = core.servedLedgers.first { TaskID.tag(of: $0.copy.id) == id.ledgerTag }
                return ledger.map { $0.copy.state[id]?.status.isFinal == false } ?? true
            } ?? true
        }.map { "\($0) has not completed" }
    }

    /// Submits one task to each node. Names a node that is not ready, or does not become the owner of its task and store
    /// it on enough nodes.
    func serviceProblem(at nodes: [SimulatedNode], replicas: Int, paddingBytes: Int = 0) throws(Violation) -> String? {
        var problem: String?
        for node in nodes {
            let outcomes = try submit(1, to: node, paddingBytes: paddingBytes)
            if !outcomes.accepted.contains(where: { $0.owner == node.name && $0.holders.count >= replicas }) {
                problem = "node \(node.index) responded to a submission with \(outcomes)"
            } else if try !isReady(node) {
                problem = "node \(node.index) is not ready"
            }
        }
        return problem
    }

    // MARK: Faults

    /// Kills a node for the rest of the run. Half of the time, its machine falls silent too.
    func takeDown(_ node: SimulatedNode) {
        log("node \(node.index) fails")
        groundTruth.machines[node.index].isOutOfService = true
        groundTruth.recordFaultStart(onNodes: [node.index])
        node.crash(random.drawBool(percent: 50) ? .kill : .powerLoss)
    }
}

extension [SubmissionOutcome] {
    var accepted: [AcceptedTask] { compactMap { if case .accepted(let task) = $0 { task } else { nil } } }
}

extension PlannedTask {
    fileprivate init(drillSerial serial: String, delay: Duration, paddingBytes: Int, hasKeys: Bool) {
        let script = HandlerScript(milliseconds: 5)
        var spec = TaskSpec(
            type: SimulatedHandler.taskType, payload: script.payload(markedWith: serial, paddingBytes: paddingBytes),
            queue: "drill",
            metadata: [
                TaskSpec.Label(key: Self.serialKey, value: serial),
                TaskSpec.Label(key: Self.customerKey, value: Self.customerName(forSerial: serial)),
            ])
        spec.delay = UInt64(delay.milliseconds)
        if hasKeys {
            spec.idempotency = TaskSpec.Idempotency(
                key: serial, body: BodyDigest(high: 0, low: 0), window: Limits.keyWindow)
            // Half of the tasks pin a shard.
            if serial.utf8.last.map({ $0 % 2 == 0 }) == true { spec.orderingKey = serial }
        }
        self.init(style: .delayed, script: script, spec: spec)
    }
}
