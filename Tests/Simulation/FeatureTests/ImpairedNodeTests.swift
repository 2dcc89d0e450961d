import ApusMutator
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews
import Testing

@testable import ApusSimulator

/// Stalled disks, slow disks and links that drop large packets.
@Suite(.secondTier) struct ImpairedNodeTests {
    private func makeCluster(nodes: Int = 3, _ configure: (inout WorldSettings) -> Void = { _ in }) throws -> APICluster
    {
        let cluster = try APICluster(nodes: nodes, configure)
        try cluster.submitToEachNode(20)
        cluster.world.run(for: .seconds(9))
        return cluster
    }

    private func isImpaired(_ node: Int, in cluster: APICluster) throws -> Bool {
        try cluster.newestView.member(cluster.world.nodes[node].name)?.isImpaired == true
    }

    /// The stalled node is the first voter, which normally proposes the views.
    @Test(arguments: TestScale.sample([(3, 2), (3, 1), (2, 2), (3, 3)] as [(Int, UInt8)], every: 2))
    func anIdleNodeWithAStalledDiskHandsOverItsTasksAndGetsThemBack(nodes: Int, copies: UInt8) throws {
        let cluster = try makeCluster(nodes: nodes) { $0.copies = copies }
        cluster.world.nodes[0].disk.stall.begin(.writes)
        cluster.world.run(for: .seconds(18))
        #expect(try cluster.leaseReadyTasks(at: 1).count == 20 * nodes)
        #expect(try !cluster.isReady(0) && cluster.isReady(1))
        #expect(try cluster.report(at: 1)["warnings"]?.contains("is stalled") == true)
        cluster.world.nodes[0].disk.stall.end(.writes)
        try cluster.wait(for: "the node's share", upTo: .seconds(30)) { try cluster.backlogs().owned[0] == 20 }
        try cluster.wait(for: "a healthy cluster") { try cluster.report(at: 0)["status"] == "healthy" }
    }

    @Test func requestsDoNotWaitForAStalledNode() throws {
        let cluster = try makeCluster()
        cluster.world.nodes[2].disk.stall.begin(.writes)
        // The stall hits the write of a view.
        #expect(try cluster.request("PATCH", "/api/queues/other", #"{"weight": 2}"#, at: 0).status == 200)
        cluster.world.run(for: .seconds(16))
        let start = cluster.world.now
        try cluster.submit(at: 2)
        for key in 0..<12 {
            let body = #"{"task_type": "work", "idempotency_key": "k\#(key)"}"#
            #expect(try cluster.request("POST", "/api/tasks", body, at: 0).status == 202)
            #expect([200, 202, 503].contains(try cluster.request("POST", "/api/tasks", body, at: 2).status))
        }
        #expect(try cluster.request("GET", "/api/tasks/\(TaskID(high: 1, low: 1))", at: 0).status == 404)
        #expect(cluster.world.now - start < .seconds(1))
    }

    @Test func atMostOnceTasksRunExactlyOnceDuringAStall() throws {
        let cluster = try makeCluster()
        // One task is running when the disk stalls, and the leases of the others cannot commit.
        let ids = try [0, 2, 2, 2, 2, 2].map {
            try cluster.submitScript(milliseconds: 16_000, #""delivery": "at_most_once", "delay": \#($0)"#, at: 2)
        }
        cluster.world.run(for: .seconds(1))
        cluster.world.nodes[2].disk.stall.begin(.writes)
        cluster.world.run(for: .seconds(35))
        for id in ids { #expect(try cluster.request("GET", "/api/tasks/\(id)", at: 0)["status"] == "completed") }
        cluster.world.nodes[2].disk.stall.end(.writes)
        cluster.world.run(for: .seconds(3))
        #expect(cluster.world.observations.runs.count == ids.count)
    }

    @Test func aRunningTaskOfAStalledNodeStartsAgainElsewhere() throws {
        let cluster = try makeCluster()
        _ = try cluster.submitScript(milliseconds: 60_000, #""max_retries": 0"#, at: 2)
        cluster.world.nodes[2].disk.stall.begin(.writes)
        try cluster.wait(for: "a second attempt") {
            cluster.world.observations.runs.map { $0.node == 2 } == [true, false]
        }
    }

    /// Columns: the number of nodes, and how many of their disks stall.
    @Test(arguments: TestScale.sample([(3, 3), (3, 2), (2, 2), (1, 1)], every: 3))
    func aStallOfMostDisksChangesNoOwner(nodes: Int, stalled: Int) throws {
        let cluster = try makeCluster(nodes: nodes)
        let terms = try cluster.newestView.ledgers.map(\.term)
        for node in 0..<nodes { _ = try cluster.submitScript(milliseconds: 1, #""delay": 1"#, at: node) }
        for node in cluster.world.nodes.prefix(stalled) { node.disk.stall.begin(.writes) }
        cluster.world.run(for: .seconds(25))
        #expect(try !cluster.isReady(0))
        for node in cluster.world.nodes.prefix(stalled) {
            node.disk.stall.end(.writes)
            cluster.world.run(for: .seconds(8))
        }
        try cluster.waitUntilReplicated()
        #expect(try cluster.newestView.ledgers.map(\.term) == terms)
    }

    /// The owner's own disk works, but as one of two voters it cannot replace its stalled secondary.
    @Test(arguments: [4, 7], [#""delivery": "at_most_once""#, #""timeout": 5, "max_retries": 0"#])
    func aLeaseStartsWhenItsCommitEnds(stallSeconds: Int, options: String) throws {
        let cluster = try APICluster(nodes: 2)
        let id = try cluster.submit(options, at: 0)
        cluster.world.run(for: .milliseconds(300))
        cluster.world.nodes[1].disk.stall.begin(.writes)
        let request = LeaseRequest(
            worker: try #require(NodeName("w")), taskTypes: ["work"],
            leaseDuration: .seconds(options.contains("timeout") ? 30 : 5))
        let response = cluster.startCall(at: 0) { await $0.workers.leaseTasks(request) }
        cluster.world.run(for: .seconds(stallSeconds))
        try #require(response.value == nil)
        cluster.world.nodes[1].disk.stall.endAll()
        cluster.world.run(for: .seconds(4))
        #expect(try response.value != nil && cluster.get(id)["status"] == "processing")
        try cluster.wait(for: id, toBe: "failed")
    }

    @Test func aStalledNodeRelaysTheReportsOfWorkersAndLeavesAtOnce() throws {
        let cluster = try makeCluster()
        let node = cluster.world.nodes[2]
        let home = try cluster.newestView.ledgers.first { $0.primary.name == node.name }?.id
        let lease = try #require(cluster.leaseReadyTasks(at: 2).first { $0.lease.attempt.ledger == home }).lease
        node.disk.stall.begin(.writes)
        cluster.world.run(for: .seconds(18))
        for (action, body) in [
            ("extend", #"{"lease_seconds": 600}"#), ("progress", #"{"checkpoint": 1}"#),
            ("complete", #"{"result": 1}"#),
        ] {
            #expect(
                try cluster.request("POST", "/api/leases/\(lease)/\(action)", body, at: 2).status == 200, "\(action)")
        }
        node.leave()
        try cluster.wait(for: "the departure", upTo: .seconds(3)) { try cluster.newestView.member(node.name) == nil }
    }

    @Test func aDrainOutlastsAStall() throws {
        let cluster = try makeCluster()
        cluster.world.nodes[2].disk.stall.begin(.writes)
        try cluster.wait(for: "the handover") { try isImpaired(2, in: cluster) }
        try cluster.drainNode(2)
        cluster.world.nodes[2].disk.stall.end(.writes)
        cluster.world.run(for: .seconds(15))
        #expect(try !cluster.isReady(2) && cluster.backlogs().stored[2] == 0)
    }

    @Test func aFlappingDiskIsTakenOutOfServiceAndReturnsLaterEachTime() throws {
        let cluster = try makeCluster()
        let stall = cluster.world.nodes[2].disk.stall
        for probation in [5, 10] {
            for _ in 0..<2 {
                cluster.world.run(for: .seconds(1))
                stall.begin(.writes)
                cluster.world.run(for: .seconds(9))
                stall.end(.writes)
            }
            cluster.world.run(for: .seconds(probation - 1))
            #expect(try isImpaired(2, in: cluster))
            cluster.world.run(for: .seconds(3))
            #expect(try cluster.isReady(2))
        }
    }

    @Test(arguments: TestScale.sample([230, 600, 1300], every: 2)) func aReplicaLeavesASlowDiskAndStaysAway(
        syncMilliseconds: Int
    ) throws {
        let cluster = try makeCluster()
        func secondaries() throws -> [NodeName] {
            try cluster.newestView.ledgers.filter { $0.primary.name == cluster.world.nodes[2].name }.flatMap(
                \.secondaries
            )
            .map(\.name)
        }
        let before = try secondaries()
        let slow = try #require(cluster.world.nodes.first { before == [$0.name] })
        slow.disk.settings.syncLatency = .milliseconds(syncMilliseconds)
        for round in 0..<40 {
            try cluster.submit(at: 2)
            cluster.world.run(for: .seconds(1))
            if round >= 8 { try #require(try secondaries().count == 1 && secondaries() != before, "round \(round)") }
        }
    }

    @Test func aReplicaLeavesADiskThatIsShortOfSpace() throws {
        let cluster = try makeCluster { $0.diskPayloads = (1000, 0) }
        let payload = #""payload": "\#(String(repeating: "x", count: 20_000))""#
        for number in 0..<15 { try cluster.submit(payload, at: number % 3) }
        let full = cluster.world.nodes[1]
        full.disk.settings.capacity = full.disk.usedBytes + 50_000
        cluster.world.run(for: .seconds(10))
        #expect(
            try cluster.newestView.ledgers.allSatisfy {
                $0.secondaries.count == 1 && $0.secondaries[0].name != full.name
            })
        for node in [0, 2] {
            #expect(try cluster.get(cluster.submit(at: node))["node"] == cluster.world.nodes[node].name.rawValue)
        }
    }

    @Test(arguments: TestScale.sample([(true, false), (true, true), (false, true)], every: 2))
    func aNodeWhoseLinksDropLargePacketsIsRoutedAround(outbound: Bool, inbound: Bool) throws {
        let cluster = try makeCluster()
        for peer in 0..<2 {
            cluster.world.network.setDropsLargePackets(outbound, from: 2, to: peer)
            cluster.world.network.setDropsLargePackets(inbound, from: peer, to: 2)
        }
        let body = #"{"task_type": "work", "payload": "\#(String(repeating: "x", count: 3000))"}"#
        for node in 0..<3 { _ = try cluster.request("POST", "/api/tasks", body, at: node) }
        try cluster.wait(for: "the handover") { try isImpaired(2, in: cluster) }
        cluster.world.run(for: .seconds(4))
        let start = cluster.world.now
        let rejection = try cluster.request("POST", "/api/tasks", body, at: 2)
        #expect(rejection.status == 503 && rejection.text.contains("drops large packets"))
        for node in 0..<2 {
            #expect(try cluster.request("POST", "/api/tasks", body, at: node).text.contains("replicated"))
        }
        #expect(try !cluster.isReady(2) && cluster.world.now - start < .seconds(1))
        #expect(
            try cluster.report(at: 0)["warnings"]?.contains("to \(cluster.world.nodes[2].name) drops large") == true)
        #expect(try cluster.leaseReadyTasks(at: 0).count { $0.spec.payload.count < 3000 } == 60)
        for key in 0..<8 {
            let keyed = body.dropLast() + #", "idempotency_key": "k\#(key)"}"#
            #expect(try cluster.request("POST", "/api/tasks", String(keyed), at: 0).status == 202)
        }
        cluster.world.network.healAll()
        try cluster.wait(for: "the node's return") { try !isImpaired(2, in: cluster) && cluster.isReady(2) }
    }
}
