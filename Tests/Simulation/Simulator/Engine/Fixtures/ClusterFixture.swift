import ApusNodeCore
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews

/// A simulated cluster, together with the submission outcomes that its clients have received.
final class ClusterFixture: @unchecked Sendable {
    let world: World
    var accepted: [AcceptedTask] = []
    var rejectedCount = 0
    /// The number of tasks whose node exited before it responded to the submission.
    var unknownOutcomeCount = 0

    init(_ settings: WorldSettings, starts: Bool = true) {
        world = World(settings)
        if starts { for node in world.nodes { node.start() } }
    }

    deinit { world.shutDown() }

    /// Whether all running nodes have confirmed the same view, that view lists exactly those nodes, and every ledger
    /// has a secondary (unless only one node runs).
    var isConverged: Bool {
        let running = world.runningNodes.filter { !$0.isPaused }
        let views = running.map { $0.inspect { $0.isConfirmed ? $0.view : nil } ?? nil }
        guard let view = views.first ?? nil, views.allSatisfy({ $0?.digest == view.digest }) else { return false }
        return Set(view.members.map(\.id)) == Set(running.compactMap(\.identity))
            && view.successions.isEmpty && (running.count < 2 || view.ledgers.allSatisfy { !$0.secondaries.isEmpty })
    }

    func waitUntilConverged(timeout: Duration = .seconds(30)) -> Bool {
        waitUntil(timeout: timeout) { self.isConverged }
    }

    /// Runs the simulation until `condition` holds, checking every 50 ms of virtual time. Returns false on timeout.
    func waitUntil(timeout: Duration, _ condition: () -> Bool) -> Bool {
        let end = world.now + timeout
        while world.now < end {
            if condition() { return true }
            world.run(for: .milliseconds(50))
        }
        return condition()
    }

    func submit(_ count: Int, to node: Int, _ script: HandlerScript = HandlerScript(milliseconds: 20)) {
        let specs = (0..<count).map { _ in TaskSpec(type: SimulatedHandler.taskType, payload: script.payload) }
        world.nodes[node].callService({ await $0.submission.submit(specs) }) { outcomes in
            guard let outcomes else { return self.unknownOutcomeCount += count }
            for outcome in outcomes {
                if case .accepted(let task) = outcome { self.accepted.append(task) } else { self.rejectedCount += 1 }
            }
        }
    }

    /// Returns the status of each accepted task as the given node reports it.
    func statuses(at node: Int) -> [TaskID: TaskStatus] {
        let found = StatusCollector()
        for task in accepted {
            world.nodes[node].callService({ await $0.tasks.task(task.id, wait: nil) }) { response in
                if case .found(let snapshot)? = response { found.statuses[task.id] = snapshot.status }
                // Only finished tasks are archived.
                if case .archived? = response { found.statuses[task.id] = .completed }
            }
        }
        world.run(for: .seconds(2))
        return found.statuses
    }

    /// Calls `body` on the node's service and runs the simulation until the call returns.
    func call<Value: Sendable>(at node: Int, _ body: @escaping @Sendable (any ClusterService) async -> Value) throws
        -> Value
    {
        let response = ResponseBox<Value>()
        world.nodes[node].callService(body) { response.value = $0 }
        world.run(until: { response.value != nil }, atMost: .seconds(20))
        guard let value = response.value else { throw APICluster.Failure("a node did not respond") }
        return value
    }

    /// Calls `body` on the node's service, and returns nil if the node does not respond within 15 seconds.
    func response<Value: Sendable>(from node: Int, _ body: @escaping @Sendable (any ClusterService) async -> Value)
        -> Value?
    {
        let response = ResponseBox<Value>()
        world.nodes[node].callService(body) { response.value = $0 }
        _ = waitUntil(timeout: .seconds(15)) { response.value != nil }
        return response.value
    }

    private final class StatusCollector: @unchecked Sendable { var statuses: [TaskID: TaskStatus] = [:] }
}
