import ApusPrimitives
import ApusTaskLedger
import ApusViews
import Testing

@testable import ApusSimulator

extension APICluster {
    /// The newest view that any node has installed.
    var newestView: View {
        get throws {
            try #require(world.runningNodes.compactMap { $0.inspect(\.view) ?? nil }.max { $0.number < $1.number })
        }
    }

    /// The numbers of unfinished tasks that each running node owns and stores.
    func backlogs() throws -> (owned: [Int], stored: [Int]) {
        let ledgers = try newestView.ledgers
        let served = world.runningNodes.flatMap { $0.inspect(\.servedLedgers) ?? [] }
        func backlog(where isIncluded: (LedgerAssignment) -> Bool) -> Int {
            ledgers.filter(isIncluded).reduce(0) { sum, ledger in
                sum
                    + (served.first { $0.copy.id == ledger.id && $0.term == ledger.term }?.copy.state.usage
                        .unfinishedCount ?? 0)
            }
        }
        return (
            world.runningNodes.map { node in backlog { $0.primary.name == node.name } },
            world.runningNodes.map { node in backlog { $0.hasReplica(on: node.name) } }
        )
    }

    func submitToEachNode(_ count: Int, from first: Int = 0) throws {
        let tasks = Array(repeating: #"{"task_type": "work"}"#, count: count).joined(separator: ",")
        for node in world.runningNodes.dropFirst(first) { try post("/api/tasks/batch", "[\(tasks)]", at: node.index) }
    }

    /// Submits a task that runs in a node's slot.
    func submitScript(milliseconds: UInt32, _ fields: String, at node: Int) throws -> String {
        let payload = String(decoding: HandlerScript(milliseconds: milliseconds).payload, as: UTF8.self)
        return try post(
            "/api/tasks", #"{"task_type": "\#(SimulatedHandler.taskType)", "payload": \#(payload), \#(fields)}"#,
            at: node)
    }

    /// Returns the sum of all series of a metric on one node.
    func sumOfMetric(_ name: String, at node: Int = 0) throws -> Int {
        let lines = try request("GET", "/metrics", at: node).text.split(separator: "\n").filter { $0.hasPrefix(name) }
        try #require(!lines.isEmpty)
        return Int(lines.compactMap { $0.split(separator: " ").last.flatMap { Double($0) } }.reduce(0, +))
    }

    func restartEachNode(isKilled: Bool = false, afterEach: () throws -> Void = {})
        throws
    {
        for node in world.runningNodes {
            if isKilled { node.crash(.kill) } else { node.leave() }
            try wait(for: "the exit") { !node.isUp }
            world.run(for: .milliseconds(300))
            node.start()
            try wait(for: "the start") { node.isUp }
            try waitUntilReplicated()
            try afterEach()
        }
    }

    /// Leaves three nodes, among which the ledgers of the others are spread unevenly. A restarted node takes back only its own.
    func shrinkToThreeNodesAndRestartThem() throws {
        for node in world.nodes.dropFirst(3) {
            node.leave()
            try wait(for: "the exit") { !node.isUp }
            try waitUntilReplicated()
        }
        world.run(for: .seconds(31))
        try restartEachNode()
    }

    func isReady(_ node: Int) throws -> Bool { try request("GET", "/readyz", at: node).status == 200 }
    func report(at node: Int) throws -> Response { try request("GET", "/api/cluster", at: node) }
}
