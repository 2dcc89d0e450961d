import ApusMutator
import ApusNodeCore
import ApusPrimitives
import ApusViews
import Testing

@testable import ApusSimulator

/// What a node still sends and runs while its links drop large packets.
@Suite(.secondTier) struct LossyLinkTests {
    /// Starts a task on the first node that outlasts the handover.
    private func startTask(resultBytes: UInt32, delivery: String, in cluster: APICluster) throws -> String {
        let payload = String(
            decoding: HandlerScript(milliseconds: 12_000, resultBytes: resultBytes).payload, as: UTF8.self)
        let options = #""payload": \#(payload), "delivery": "\#(delivery)", "max_retries": 0"#
        return try cluster.post("/api/tasks", #"{"task_type": "\#(SimulatedHandler.taskType)", \#(options)}"#, at: 0)
    }

    private func dropLargePacketsOfFirstNode(in cluster: APICluster) throws {
        cluster.world.run(for: .milliseconds(200))
        try #require(cluster.world.observations.runs.allSatisfy { $0.node == 0 })
        for peer in cluster.world.nodes.indices.dropFirst() {
            cluster.world.network.setDropsLargePackets(true, from: 0, to: peer)
            cluster.world.network.setDropsLargePackets(true, from: peer, to: 0)
        }
        let padding = String(repeating: "x", count: 3000)
        _ = try cluster.request("POST", "/api/tasks", #"{"task_type": "work", "payload": "\#(padding)"}"#, at: 0)
    }

    private func status(of id: String, in cluster: APICluster) throws -> String? {
        cluster.world.run(for: .milliseconds(500))
        return try cluster.request("GET", "/api/tasks/\(id)", at: 1)["status"]
    }

    /// With a large view, the node never learns who has taken over its ledger.
    @Test(arguments: [false, true]) func runningTasksFinishOrRunAgainElsewhere(hasLargeView: Bool) throws {
        let cluster = try APICluster(nodes: 3) { $0.slots = 4 }
        for index in 0..<(hasLargeView ? 20 : 0) {
            let path = "/api/queues/\(String(repeating: "q", count: 60))\(index)"
            try #require(cluster.request("PATCH", path, #"{"max_length": 5}"#).status == 200)
        }
        let ids = try [
            (8, "at_most_once"), (3000, "at_least_once"), (100_000, "at_least_once"), (3000, "at_most_once"),
        ]
        .map { try startTask(resultBytes: $0, delivery: $1, in: cluster) }
        try dropLargePacketsOfFirstNode(in: cluster)
        for id in ids.prefix(3) {
            try cluster.wait(for: id, upTo: .seconds(40)) { try status(of: id, in: cluster) == "completed" }
        }
        // A node discards an outcome after 120 s, but only if it can reach the owner.
        if !TestScale.isQuick { cluster.world.run(for: .seconds(125)) }
        #expect(try status(of: ids[3], in: cluster) == "processing")
        cluster.world.network.healAll()
        try cluster.wait(for: "the retained outcome") { try status(of: ids[3], in: cluster) == "completed" }
        #expect(ids.compactMap { TaskID($0) }.map { cluster.world.observations.runs(of: $0).count } == [1, 2, 2, 1])
    }

    @Test func anImpairedNodeStealsNoTasks() throws {
        let cluster = try APICluster(nodes: 3) { $0.slots = 1 }
        func isImpaired() throws -> Bool {
            try cluster.newestView.member(cluster.world.nodes[0].name)?.isImpaired == true
        }
        try dropLargePacketsOfFirstNode(in: cluster)
        try cluster.wait(for: "the handover", isImpaired)
        cluster.world.run(for: .seconds(2))
        for _ in 0..<30 { _ = try cluster.submitScript(milliseconds: 2000, #""max_retries": 0"#, at: 1) }
        cluster.world.run(for: .seconds(5))
        cluster.world.network.healAll()
        cluster.world.run(for: .seconds(4))
        #expect(try isImpaired() && !cluster.world.observations.runs.contains { $0.node == 0 })
        try cluster.wait(for: "a stolen task") { cluster.world.observations.runs.contains { $0.node == 0 } }
    }
}
