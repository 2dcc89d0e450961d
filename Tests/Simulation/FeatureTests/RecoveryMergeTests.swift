import ApusMutator
import ApusNodeCore
import ApusPrimitives
import ApusTaskLedger
import ApusViews
import Testing

@testable import ApusSimulator

/// Tests what a node contributes when it returns after an operator has recovered the cluster without it.
///
/// Node 0 survives the others, makes changes alone, and crashes. The others restart, and are recovered without it.
@Suite(.secondTier) struct RecoveryMergeTests {
    private func makeCluster(nodes: Int) throws -> APICluster { try APICluster(nodes: nodes) { $0.hasRedis = false } }

    private func makeChangesOnSurvivorAndMerge(in cluster: APICluster, _ changes: () throws -> Void) throws {
        let nodes = cluster.world.nodes
        for node in nodes.dropFirst() { node.crash(.kill) }
        try cluster.wait(for: "the survivor") {
            nodes[0].inspect { $0.mayStart && $0.view?.members.count == 1 } == true
        }
        cluster.world.run(for: .seconds(5))
        try changes()
        nodes[0].crash(.kill)
        for node in nodes.dropFirst() { node.start() }
        try cluster.wait(for: "the recovery", upTo: .seconds(60)) {
            try cluster.request("POST", "/api/cluster/recover", at: 1).status == 200
        }
        cluster.world.run(for: .seconds(10))
        nodes[0].start()
        cluster.world.run(for: .seconds(30))
    }

    private func statuses(of ids: [String], in cluster: APICluster) throws -> Set<String?> {
        try Set(ids.map { try cluster.request("GET", "/api/tasks/\($0)", at: 1)["status"] })
    }

    /// With three nodes, the survivor's ledger is abandoned, and its tasks are adopted from an outdated replica.
    @Test(arguments: [2, 3]) func cancellationsAndResultsReachTheLedgersThatHoldTheTasks(nodes: Int) throws {
        let cluster = try makeCluster(nodes: nodes)
        let ids = try (0..<40).map { _ in try cluster.submit(at: 0) }
        let (cancelled, completed) = (Array(ids[..<20]), Array(ids[20...]))
        try makeChangesOnSurvivorAndMerge(in: cluster) {
            for id in cancelled { try #require(try cluster.request("DELETE", "/api/tasks/\(id)", at: 0).status == 200) }
            try #require(try cluster.runReadyTasks().count == completed.count)
        }
        #expect(try statuses(of: cancelled, in: cluster) == ["cancelled"])
        #expect(try statuses(of: completed, in: cluster) == ["completed"])
    }

    @Test(arguments: [2, 3]) func outcomesOfRetriedTasksAreMerged(nodes: Int) throws {
        let cluster = try makeCluster(nodes: nodes)
        let ids = try (0..<2).map { _ in try cluster.submit(#""payload": 1"#, at: 0) }
        try cluster.runReadyTasks(failing: ["1"])
        for id in ids { try cluster.post("/api/tasks/\(id)/retry") }
        try makeChangesOnSurvivorAndMerge(in: cluster) {
            try #require(try cluster.request("DELETE", "/api/tasks/\(ids[0])", at: 0).status == 200)
            try cluster.runReadyTasks()
        }
        #expect(try ids.map { try cluster.get($0)["status"] } == ["cancelled", "completed"])
    }

    /// The recovered side keeps its own payload, so the client's repeated request must not be ignored.
    @Test func keyOfASubmissionThatWasMergedIntoATaskIsLeftOut() throws {
        let cluster = try makeCluster(nodes: 2)
        let unique = #""unique": {"key": "report", "on_repeat": "replace"}, "delay": 3600"#
        let replacement = unique + #", "payload": 2, "idempotency_key": "second""#
        let id = try cluster.submit(unique + #", "payload": 1"#, at: 0)
        try makeChangesOnSurvivorAndMerge(in: cluster) { try #require(try cluster.submit(replacement, at: 0) == id) }
        #expect(try cluster.get(cluster.submit(replacement, at: 0))["payload"] == "2")
    }

    @Test(arguments: [2, 3], [("append", "[1,2,3]"), ("replace", "3")])
    func payloadsThatWereMergedIntoAStepAreRecovered(nodes: Int, mode: (name: String, payload: String)) throws {
        let cluster = try makeCluster(nodes: nodes)
        try makeChangesOnSurvivorAndMerge(in: cluster) {
            try cluster.collectPayloads(#""unique": {"key": "u", "on_repeat": "\#(mode.name)"}"#)
        }
        #expect(try cluster.runReadyTasks().contains(mode.payload))
    }

    @Test func blockedTaskKeepsItsStartTime() throws {
        let cluster = try makeCluster(nodes: 2)
        var id = ""
        try makeChangesOnSurvivorAndMerge(in: cluster) {
            id = try cluster.submit(#""delay": 7200, "depends_on": ["\#(cluster.submit(at: 0))"]"#, at: 0)
        }
        #expect(try cluster.runReadyTasks().count == 1)
        #expect(try cluster.get(id)["status"] == "scheduled")
    }

    @Test(arguments: [2, 3]) func stepsOfAFinishedWorkflowDoNotRunAgain(nodes: Int) throws {
        let cluster = try makeCluster(nodes: nodes)
        let id = try cluster.post(
            "/api/workflows", #"{"chain": [{"task_type": "work"}, {"task_type": "work"}]}"#, at: 0)
        try makeChangesOnSurvivorAndMerge(in: cluster) { try #require(try cluster.runReadyTasks().count == 2) }
        #expect(try cluster.runReadyTasks() == [])
        #expect(try cluster.get(id)["status"] == "completed")
    }

    /// The first node bootstraps a new cluster, and does not know the ledgers that it has no replica of. From the second
    /// time on, the terms have already jumped, by a random amount.
    @Test(arguments: [3, 5]) func tasksSurviveIfEveryNodeLosesItsView(nodes: Int) throws {
        let cluster = try makeCluster(nodes: nodes)
        // The first node gets the ledger with the highest ID, so that a new cluster would reuse none of the others.
        cluster.world.nodes[0].crash(.kill)
        try cluster.waitUntilReplicated()
        try cluster.restartNode(0)
        cluster.world.run(for: .seconds(10))
        for _ in 0..<3 {
            let ids = try (0..<3 * nodes).map { try cluster.submit(at: $0 % nodes) }
            for node in cluster.world.nodes { node.crash(.kill) }
            for node in cluster.world.nodes {
                for name in ["view", "view.copy"] { node.disk.damageFile(named: name, with: .removal) }
                try #require(try node.repairDataDirectory())
                node.start()
            }
            cluster.world.run(for: .seconds(30))
            #expect(try statuses(of: ids, in: cluster) == ["pending"])
        }
    }

    @Test func nodeThatHasLostItsViewDoesNotImportADeletedLedger() throws {
        let cluster = try APICluster(nodes: 6) { ($0.usesSeparateMachines, $0.shardMoveDelay) = (true, .zero) }
        let nodes = cluster.world.nodes
        for node in nodes.dropFirst(2) { node.crash(.kill) }
        try cluster.wait(for: "the recovery", upTo: .seconds(60)) {
            try cluster.request("POST", "/api/cluster/recover", at: 0).status == 200
        }
        for node in nodes.dropFirst(2) { node.start() }
        cluster.world.run(for: .seconds(30))
        try cluster.waitUntilReplicated()

        let id = try #require(TaskID(try cluster.submit(#""result_ttl": 1"#, at: 5)))
        func findLedger() throws -> LedgerAssignment? {
            try cluster.newestView.ledgers.first { TaskID.tag(of: $0.id) == id.ledgerTag }
        }
        func findSecondary() throws -> SimulatedNode {
            let name = try findLedger()?.secondaries.first?.name
            return try #require(nodes.first { $0.name == name })
        }
        let secondary = try findSecondary()
        secondary.crash(.kill)
        try cluster.waitUntilReplicated()
        try #require(try cluster.runReadyTasks().count == 1)

        // The founder gets another ledger, because its own is unavailable when it returns with an empty disk.
        let lastReplica = try findSecondary()
        for node in [nodes[5], lastReplica] { node.crash(.kill) }
        nodes[5].loseDisk()
        for node in [nodes[5], lastReplica] {
            cluster.world.run(for: .seconds(15))
            node.start()
        }
        try cluster.wait(for: "the ledger's deletion", upTo: .seconds(120)) { try findLedger() == nil }

        for name in ["view", "view.copy"] { secondary.disk.damageFile(named: name, with: .removal) }
        try #require(try secondary.repairDataDirectory())
        secondary.start()
        cluster.world.run(for: .seconds(10))
        try cluster.waitUntilReplicated()
        #expect(try cluster.runReadyTasks() == [])
    }

    @Test(arguments: [2, 3]) func idempotencyKeysAreMerged(nodes: Int) throws {
        let cluster = try makeCluster(nodes: nodes)
        var keys = Array(0..<45)
        func submitAll() throws -> [String] {
            try keys.map { try cluster.submit(#""idempotency_key": "key-\#($0)""#, at: 0) }
        }
        // This task keeps the survivor's ledger in existence after it has handed over its shards.
        try cluster.submit(at: 0)
        var ids: [String] = []
        try makeChangesOnSurvivorAndMerge(in: cluster) {
            // Of three ledgers, one has no replica on the survivor.
            let view = try cluster.newestView
            keys = keys.filter {
                view.homeLedger(of: KeyShard(of: "key-\($0)", in: .idempotency)).map(view.isAvailable) == true
            }
            try #require(keys.count >= 20)
            ids = try submitAll()
        }
        #expect(try statuses(of: ids, in: cluster) == ["pending"])
        #expect(try submitAll() == ids)
    }
}
