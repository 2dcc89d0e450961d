import ApusMutator
import ApusPrimitives
import ApusService
import ApusTaskLedger
import Testing

@testable import ApusSimulator

/// Large results are replicated apart from their ledgers, and must survive the same failures.
@Suite(.secondTier) struct ResultPlacementTests {
    private let result = String(repeating: "7", count: 200)

    private func makeCluster(zones: [Int], copies: UInt8 = 2) throws -> APICluster {
        let cluster = try APICluster(nodes: zones.count) {
            ($0.copies, $0.scrubInterval) = (copies, .seconds(86_400))
            ($0.inlineResultBytes, $0.hasRedis, $0.network.topology) = (100, false, Topology(.zones, domains: zones))
        }
        cluster.world.run(for: .seconds(8))
        return cluster
    }

    private func startCompletion(of lease: WorkerLease, at node: Int, in cluster: APICluster) -> PendingResult<Bool> {
        cluster.startCall(at: node) { [result] service in
            let verdict = await service.workers.reportOutcomes([(lease, .completed(Array(result.utf8)))]).first
            if case .settled(true, _, _)? = verdict { return true } else { return false }
        }
    }

    private func completeTask(ownedBy owner: Int, reportingTo node: Int, in cluster: APICluster) throws -> String {
        let id = try cluster.submit(at: owner)
        let call = startCompletion(
            of: try #require(cluster.leaseReadyTasks(at: owner).first).lease, at: node, in: cluster)
        try cluster.wait(for: "the outcome", upTo: .seconds(7)) { call.value == true }
        return id
    }

    private func refuseResults(on node: SimulatedNode) {
        node.disk.settings.filesThatDoNotFit = Set((1...50).map { "result-\($0).part" })
    }

    /// Returns the running nodes that the task lists as holders of its result.
    private func holders(of id: String, in cluster: APICluster) throws -> [SimulatedNode] {
        let names = try cluster.request("GET", "/api/tasks/\(id)", at: 0)["result_holders"] ?? ""
        return cluster.world.runningNodes.filter { names.contains("\"\($0.name)\"") }
    }

    private func zoneCount(of id: String, in cluster: APICluster) throws -> Int {
        Set(try holders(of: id, in: cluster).map(\.failureDomain)).count
    }

    @Test func aResultSurvivesTheLossOfTheZoneOfItsOwnerAndWorker() throws {
        let cluster = try makeCluster(zones: [0, 0, 1, 2])
        let id = try completeTask(ownedBy: 0, reportingTo: 1, in: cluster)
        for node in cluster.world.nodes.prefix(2) { node.crash(.powerLoss) }
        try cluster.wait(for: "the result") { try cluster.get(id)["result"] == result }
    }

    @Test func aLostReplicaIsReplacedInAnotherZone() throws {
        let cluster = try makeCluster(zones: [0, 0, 1, 2])
        let id = try completeTask(ownedBy: 0, reportingTo: 2, in: cluster)
        cluster.world.nodes[2].crash(.kill)
        try cluster.wait(for: "the repair") { try holders(of: id, in: cluster).count == 2 }
        #expect(try zoneCount(of: id, in: cluster) == 2)
    }

    @Test func absentHoldersStayListedUntilAllAreReplaced() throws {
        let cluster = try makeCluster(zones: [0, 1, 2, 3, 4], copies: 3)
        let id = try completeTask(ownedBy: 0, reportingTo: 0, in: cluster)
        let absent = try holders(of: id, in: cluster).filter { $0.index != 0 }
        let full = try #require(cluster.world.nodes.first { $0.resultFiles.isEmpty })
        func listedCount() throws -> Int? { try cluster.get(id)["result_holders"]?.split(separator: ",").count }
        refuseResults(on: full)
        for node in absent { node.crash(.kill) }
        try cluster.wait(for: "one new replica") { try holders(of: id, in: cluster).count == 2 }
        #expect(try listedCount() == 4)
        full.disk.settings.filesThatDoNotFit = []
        try cluster.wait(for: "another new replica") { try holders(of: id, in: cluster).count == 3 }
        #expect(try listedCount() == 3)
    }

    @Test func aMissingReplicaIsReportedUntilItIsReplaced() throws {
        let cluster = try makeCluster(zones: [0, 1, 2], copies: 3)
        let id = try completeTask(ownedBy: 0, reportingTo: 0, in: cluster)
        let node = cluster.world.nodes[2]
        node.crash(.kill)
        node.disk.damageFile(named: try #require(node.resultFiles.first).name, with: .removal)
        refuseResults(on: node)
        node.start()
        cluster.world.run(for: .seconds(10))
        #expect(try holders(of: id, in: cluster).count == 2 && cluster.sumOfMetric("apus_results_short") == 1)
        node.disk.settings.filesThatDoNotFit = []
        try cluster.wait(for: "the repair") {
            try holders(of: id, in: cluster).count == 3 && node.resultFiles.count == 1
        }
    }

    /// The node gets a new store ID, and the repair then finds its old file in place.
    @Test func aReplicaThatIsDamagedTogetherWithTheJournalIsReplaced() throws {
        let cluster = try makeCluster(zones: [0, 1, 2], copies: 3)
        // The first node takes over the damaged node's ledger, and would verify all its results for that reason.
        _ = try completeTask(ownedBy: 1, reportingTo: 1, in: cluster)
        let node = cluster.world.nodes[2]
        let (file, journal) = (try #require(node.resultFiles.first), node.disk.files.map(\.name))
        node.crash(.kill)
        try #require(node.disk.flipBit(in: .durable, ofFileNamed: file.name, within: 0..<file.byteCount) != nil)
        for name in journal where name.hasPrefix("journal-") { node.disk.damageFile(named: name, with: .removal) }
        node.start()
        try cluster.wait(for: "the repair") { node.resultFiles.first.flatMap(node.contents) == Array(result.utf8) }
    }

    /// The owner does not count its own replica during the stall, and afterwards finds the same members as before.
    @Test func theRepairWarningEndsWhenAReplicaIsUsableAgain() throws {
        let cluster = try makeCluster(zones: [0, 1, 2])
        _ = try completeTask(ownedBy: 0, reportingTo: 0, in: cluster)
        cluster.world.run(for: .seconds(3))
        for node in 0...2 { _ = try cluster.submitScript(milliseconds: 1, #""delay": 1"#, at: node) }
        for node in cluster.world.nodes { node.disk.stall.begin(.writes) }
        cluster.world.run(for: .seconds(25))
        try #require(cluster.report(at: 0)["warnings"]?.contains("re-replicating 1 large result") == true)
        for node in cluster.world.nodes { node.disk.stall.end(.writes) }
        try cluster.wait(for: "a healthy cluster", upTo: .seconds(90)) {
            try cluster.report(at: 0)["status"] == "healthy"
        }
    }

    /// The new owner must both copy and verify every result, and each of those takes a round trip. Copying
    /// comes first.
    @Test func aFailoverOnASlowNetworkRestoresReplicasPromptly() throws {
        let cluster = try APICluster(nodes: 3) {
            ($0.inlineResultBytes, $0.hasRedis, $0.network.path.latency) = (100, false, .milliseconds(150))
        }
        let nodes = cluster.world.nodes
        let ledger = try #require(cluster.newestView.ledgers.first { $0.primary.name == nodes[0].name })
        let bystander = try #require(nodes.first { !ledger.hasReplica(on: $0.name) })
        let (successor, count) = (nodes[3 - bystander.index], 130)
        func copiedCount() -> Int { successor.disk.files.count { $0.name.hasPrefix("result-") } }
        for _ in 0..<count { _ = try completeTask(ownedBy: 0, reportingTo: bystander.index, in: cluster) }
        try #require(copiedCount() == 0)
        nodes[0].crash(.kill)
        try cluster.wait(for: "the repair", upTo: .seconds(18)) { copiedCount() == count }
    }

    @Test func aResultInOneZoneIsReportedUntilItHasMoved() throws {
        let cluster = try makeCluster(zones: [0, 0, 1, 2])
        let others = cluster.world.nodes.suffix(2)
        for node in others { refuseResults(on: node) }
        let id = try completeTask(ownedBy: 0, reportingTo: 1, in: cluster)
        cluster.world.run(for: .seconds(3))
        #expect(try cluster.report(at: 2)["zones.survives_zone_loss"] == "false")
        #expect(try cluster.sumOfMetric("apus_zone_loss_risk") == 1)
        for node in others { node.disk.settings.filesThatDoNotFit = [] }
        try cluster.wait(for: "the move") { try cluster.report(at: 2)["zones.survives_zone_loss"] == "true" }
        #expect(try zoneCount(of: id, in: cluster) == 2)
    }

    @Test func aNodeWithAStalledDiskStoresAndReadsResultsElsewhere() throws {
        let cluster = try makeCluster(zones: [0, 1, 2])
        let stalled = try #require(
            cluster.newestView.ledgers.first { $0.primary.name == cluster.world.nodes[0].name }
                .flatMap { ledger in cluster.world.nodes.first { !ledger.hasReplica(on: $0.name) } })
        let earlier = try completeTask(ownedBy: 0, reportingTo: stalled.index, in: cluster)
        stalled.disk.stall.begin(.readsAndWrites)
        let api = try #require(stalled.api)
        let lookup = cluster.startCall(at: stalled.index) { _ in
            await api.sendRequest(method: "GET", path: "/api/tasks/\(earlier)", body: []).status
        }
        _ = try completeTask(ownedBy: 0, reportingTo: stalled.index, in: cluster)
        cluster.world.run(for: .seconds(1))
        #expect(lookup.value == 200)

        // Once the stall is known, nothing waits for that disk.
        try cluster.wait(for: "the stall to be noticed") { try !cluster.isReady(stalled.index) }
        let start = cluster.world.now
        let later = try completeTask(ownedBy: 0, reportingTo: stalled.index, in: cluster)
        #expect(try cluster.request("GET", "/api/tasks/\(earlier)", at: stalled.index)["result"] == result)
        #expect(try zoneCount(of: later, in: cluster) == 2 && cluster.world.now - start < .seconds(1))
    }

    @Test func aResultWaitsForTheOnlyDisk() throws {
        let cluster = try APICluster { $0.inlineResultBytes = 4 }
        let id = try cluster.submitScript(milliseconds: 1000, #""max_retries": 0"#, at: 0)
        cluster.world.run(for: .milliseconds(500))
        cluster.world.nodes[0].disk.stall.begin(.writes)
        cluster.world.run(for: .seconds(15))
        cluster.world.nodes[0].disk.stall.endAll()
        try cluster.wait(for: id, toBe: "completed")
        #expect(try holders(of: id, in: cluster).count == 1)
    }

    @Test func resultsThatArriveDuringAChangeOfOwnerAreKept() throws {
        let cluster = try makeCluster(zones: [0, 1, 2, 0, 1, 2])
        for number in 0..<99 { try cluster.submit(at: 3 + number % 3) }
        let leases = try cluster.leaseReadyTasks().map(\.lease).sorted { $0.attempt.id < $1.attempt.id }
        try cluster.submitToEachNode(100, from: 3)
        try cluster.shrinkToThreeNodesAndRestartThem()
        let terms = try cluster.newestView.ledgers.map(\.term)
        cluster.world.run(for: .seconds(4))
        try #require(try cluster.newestView.ledgers.map(\.term) == terms)
        let calls = leases.enumerated().map { number, lease in
            cluster.world.run(for: .milliseconds(30))
            return startCompletion(of: lease, at: number % 3, in: cluster)
        }
        #expect(try cluster.newestView.ledgers.map(\.term) != terms)
        // Nodes delete unneeded results after a minute.
        cluster.world.run(for: .seconds(TestScale.isQuick ? 1 : 65))
        #expect(calls.allSatisfy { $0.value == true })
        #expect(try leases.allSatisfy { try cluster.get("\($0.attempt.id)")["result"] == result })
    }
}
