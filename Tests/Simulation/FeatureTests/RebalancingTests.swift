import ApusMutator
import ApusNodeCore
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews
import Testing

@testable import ApusSimulator

@Suite(.secondTier) struct RebalancingTests {
    private func isBalanced(_ cluster: APICluster) throws -> Bool {
        let (owned, stored) = try cluster.backlogs()
        return [owned, stored].allSatisfy { 2 * ($0.max() ?? 0) * $0.count <= 3 * $0.reduce(0, +) }
    }

    @Test(arguments: TestScale.sample([false, true], every: 2))
    func sixNodesBalanceAfterARollingRestartAndSurviveALostZone(isKilled: Bool) throws {
        let cluster = try APICluster(nodes: 6) { $0.network.topology = Topology(.zones, domains: [0, 0, 1, 1, 2, 2]) }
        try cluster.submitToEachNode(20)
        try cluster.restartEachNode(isKilled: isKilled) { try cluster.submitToEachNode(1) }
        cluster.world.run(for: .seconds(25))
        let backlogs = try cluster.backlogs()
        #expect(try isBalanced(cluster), "\(backlogs)")
        #expect(try cluster.report(at: 0)["zones.survives_zone_loss"] == "true")

        let settled = try cluster.newestView.number
        for _ in 0..<44 { try cluster.submit(at: 3) }
        cluster.world.run(for: .seconds(10))
        #expect(try cluster.newestView.number == settled)

        for node in cluster.world.nodes.prefix(2) { node.crash(.powerLoss) }
        cluster.world.run(for: .seconds(10))
        #expect(try cluster.leaseReadyTasks().count + cluster.leaseReadyTasks().count == 200)
    }

    /// A key shard with ordered tasks cannot leave its ledger, so that ledger keeps receiving submissions.
    @Test func ledgersWithOrderingKeysMoveWhileTheirLogsAreNeverIdle() throws {
        let cluster = try APICluster(nodes: 6) { $0.disk.syncLatency = .milliseconds(20) }
        cluster.world.run(for: .seconds(2))
        try cluster.submitToEachNode(1000, from: 3)
        let bodies = (0..<12).map { #"{"task_type": "work", "ordering_key": "k\#($0)"}"# }
        let batch = "[\(bodies.joined(separator: ","))]"
        try cluster.post("/api/tasks/batch", batch)
        try cluster.shrinkToThreeNodesAndRestartThem()
        try #require(try !isBalanced(cluster))
        cluster.world.run(for: .seconds(3))
        let api = try #require(cluster.world.nodes[0].api)
        let terms = try cluster.newestView.ledgers.map(\.term)
        var calls: [PendingResult<Int>] = []
        while try cluster.newestView.ledgers.map(\.term) == terms, calls.count < 400 {
            calls.append(
                cluster.startCall(at: 0) { _ in
                    await api.sendRequest(
                        method: "POST", path: "/api/tasks/batch", body: Array(batch.utf8), headers: [:]
                    ).0
                })
            cluster.world.run(for: .milliseconds(15))
        }
        try cluster.wait(for: "three owners") { try cluster.backlogs().owned.allSatisfy { $0 >= 1000 } }
        #expect((1..<400).contains(calls.count) && calls.allSatisfy { $0.value == 202 })
        #expect(try cluster.backlogs().owned.reduce(0, +) == 3000 + 12 * (calls.count + 1))
    }

    @Test func nodesOnOneMachineDoNotShareALedger() throws {
        let cluster = try APICluster(nodes: 4) { $0.network.topology = Topology(.machines, domains: [0, 0, 1, 1]) }
        cluster.world.run(for: .seconds(10))
        let view = try cluster.newestView
        #expect(view.ledgers.allSatisfy { Set($0.replicas.map { view.member($0.name)?.profile.peer.host }).count == 2 })
        #expect(Set(view.ledgers.flatMap(\.secondaries)).count == 4)
        #expect(try cluster.report(at: 0)["zones"] == "null")
    }

    /// The node that restarted last stores nothing, but no full copy reaches it from the node that owns most.
    @Test func aMoveThatCannotFinishDoesNotBlockOthers() throws {
        let cluster = try APICluster(nodes: 6)
        try cluster.submitToEachNode(100, from: 3)
        try cluster.shrinkToThreeNodesAndRestartThem()
        let (owned, stored) = try cluster.backlogs()
        let (busiest, emptiest) = (try #require(owned.firstIndex { $0 >= 200 }), try #require(stored.firstIndex(of: 0)))
        cluster.world.network.setDropsLargePackets(true, from: busiest, to: emptiest)
        try cluster.wait(for: "a move from the third node", upTo: .seconds(40)) {
            try cluster.backlogs().stored[emptiest] > 0
        }
        cluster.world.network.healAll()
        try cluster.wait(for: "balance", upTo: .seconds(60)) { try cluster.backlogs().owned == [100, 100, 100] }
    }

    @Test func aChangeOfOwnerFailsNoRequestAndRepeatsNoTask() throws {
        let cluster = try APICluster(nodes: 6) { $0.disk.syncLatency = .milliseconds(3) }
        try cluster.submitToEachNode(1, from: 3)
        let leases = try cluster.leaseReadyTasks().map(\.lease)
        let waiting = try (3..<6).map { try cluster.submit(at: $0) }
        let scripts = try (0..<90).map { number in
            let delivery = number.isMultiple(of: 2) ? "at_most_once" : "at_least_once"
            return try cluster.submitScript(
                milliseconds: 1500, #""delivery": "\#(delivery)", "delay": 37"#, at: 3 + number % 3)
        }
        try cluster.shrinkToThreeNodesAndRestartThem()
        let terms = try cluster.newestView.ledgers.map(\.term)
        cluster.world.run(for: .seconds(4))
        // One client for each kind of request and each ledger, so that every kind meets the moment without an owner.
        let requests =
            waiting.flatMap { [("GET", "/api/tasks/\($0)", ""), ("PATCH", "/api/tasks/\($0)", #"{"priority": 7}"#)] }
            + leases.flatMap {
                [
                    ("POST", "/api/leases/\($0)/progress", #"{"checkpoint": 1}"#),
                    ("POST", "/api/leases/\($0)/extend", #"{"lease_seconds": 600}"#),
                ]
            }
        var calls: [PendingResult<(Int, [UInt8])>] = []
        for round in 0..<100 {
            if TestScale.isQuick, try cluster.newestView.ledgers.map(\.term) != terms { break }
            let api = try #require(cluster.world.nodes[round % 3].api)
            calls += requests.map { method, path, body in
                cluster.startCall(at: round % 3) { _ in
                    await api.sendRequest(method: method, path: path, body: Array(body.utf8), headers: [:])
                }
            }
            cluster.world.run(for: .milliseconds(30))
        }
        #expect(try cluster.newestView.ledgers.map(\.term) != terms)
        cluster.world.run(for: .milliseconds(300))
        let failures = calls.filter { $0.value?.0 != 200 }.map { String(decoding: $0.value?.1 ?? [], as: UTF8.self) }
        #expect(failures.first == nil)
        for id in scripts { try cluster.wait(for: id, toBe: "completed") }
        #expect(cluster.world.observations.runs.count == scripts.count)
        #expect(try cluster.report(at: 0)["takeovers"] == "[]")
    }
}
