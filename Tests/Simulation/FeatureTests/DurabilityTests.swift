import ApusMutator
import ApusNodeCore
import ApusPrimitives
import ApusTaskLedger
import ApusViews
import Testing

@testable import ApusSimulator

/// Tests that acknowledged changes survive crashes, damaged files and forced recoveries. Node 0 accepts the tasks, and
/// no worker runs them.
@Suite(.secondTier) struct DurabilityTests {
    private let cluster: APICluster
    private var nodes: [SimulatedNode] { cluster.world.nodes }
    private static let schedule = #"{"cron": "0 3 * * *", "task": {"task_type": "work"}}"#

    init() throws { cluster = try APICluster(nodes: 3) { $0.hasRedis = false } }

    private func submit(_ count: Int, at node: Int = 0) throws -> [String] {
        try (0..<count).map { _ in try cluster.submit(at: node) }
    }

    private func cancel(_ ids: [String], at node: Int) throws {
        for id in ids { try #require(try cluster.request("DELETE", "/api/tasks/\(id)", at: node).status == 200) }
    }

    /// Returns the statuses of the tasks, with the HTTP status for those that cannot be read.
    private func statuses(of ids: [String], at node: Int) throws -> Set<String> {
        try Set(
            ids.map { id in
                let response = try cluster.request("GET", "/api/tasks/\(id)", at: node)
                return response.status == 200 ? response["status"] ?? "" : "\(response.status)"
            })
    }

    private func health(at node: Int) throws -> APICluster.Response {
        try cluster.request("GET", "/api/cluster", at: node)
    }

    private func waitUntilHealthy() throws {
        try cluster.wait(for: "a healthy cluster", upTo: .seconds(30)) {
            cluster.world.run(for: .seconds(1))
            return try cluster.world.runningNodes.allSatisfy { try health(at: $0.index)["status"] == "healthy" }
        }
    }

    private var secondaryOfFirstNode: SimulatedNode? {
        let ledger = (nodes[0].inspect(\.view) ?? nil)?.ledgers.first { $0.founder.name == nodes[0].name }
        return nodes.first { $0.name == ledger?.secondaries.first?.name }
    }

    /// Returns the node with the secondary of node 0's ledger, and the node without a replica.
    private func secondaryAndBystander() throws -> (secondary: SimulatedNode, bystander: SimulatedNode) {
        let secondary = try #require(secondaryOfFirstNode)
        return (secondary, nodes[3 - secondary.index])
    }

    private func firstSegment(of node: SimulatedNode) throws -> String {
        try #require(node.disk.files.first { $0.name.hasPrefix("journal-") }).name
    }

    private func recover(at node: Int) throws {
        try cluster.wait(for: "the recovery", upTo: .seconds(60)) {
            try cluster.request("POST", "/api/cluster/recover?give_up=true", at: node).status == 200
        }
    }

    // MARK: Damaged replicas

    @Test(arguments: [true, false]) func replicaThatLostItsEndWaitsForTheIntactOne(isPrimaryDamaged: Bool) throws {
        let (secondary, bystander) = try secondaryAndBystander()
        let (damaged, intact) = isPrimaryDamaged ? (nodes[0], secondary) : (secondary, nodes[0])
        let segment = try firstSegment(of: damaged)
        let length = damaged.disk.durableByteCount(ofFileNamed: segment)
        let ids = try submit(10)
        for node in nodes { node.crash(.powerLoss) }
        try damaged.disk.apply(.truncate(segment, to: length))
        damaged.start()
        bystander.start()
        cluster.world.run(for: .seconds(90))
        #expect(try statuses(of: ids, at: bystander.index) == ["503"])
        #expect(try health(at: bystander.index)["warnings"]?.contains("restart \(intact.name) with") == true)
        intact.start()
        try waitUntilHealthy()
        #expect(try statuses(of: ids, at: bystander.index) == ["pending"])
    }

    /// The clock cannot tell the two starts apart, and both read the same stored generation.
    @Test func oldCopyWithAClockThatIsBehindWaitsForTheIntactReplica() throws {
        nodes[0].crash(.kill)
        let copy = nodes[0].disk.snapshot()
        nodes[0].clock.jumpWallClock(by: .seconds(-3600))
        nodes[0].start()
        try cluster.waitUntilReplicated()
        cluster.world.run(for: .seconds(10))
        let (secondary, bystander) = try secondaryAndBystander()
        let ids = try submit(3)
        for node in nodes { node.crash(.kill) }
        nodes[0].disk.restore(copy)
        nodes[0].start()
        bystander.start()
        cluster.world.run(for: .seconds(40))
        #expect(try statuses(of: ids, at: bystander.index) == ["503"])
        // A node that finds its directory outdated exits, and repairs it at the next start.
        for node in [nodes[0], secondary] where !node.isUp { node.start() }
        try cluster.wait(for: "the tasks") { try statuses(of: ids, at: bystander.index) == ["pending"] }
    }

    @Test func changesThatAnOperatorGaveUpReturnWithTheirReplica() throws {
        let (secondary, bystander) = try secondaryAndBystander()
        let cancelled = try submit(5)
        let copy = secondary.disk.snapshot()
        try cancel(cancelled, at: 0)
        let accepted = try submit(5)
        for node in nodes { node.crash(.kill) }
        secondary.disk.restore(copy)
        secondary.start()
        bystander.start()
        cluster.world.run(for: .seconds(40))
        try recover(at: bystander.index)
        try cluster.wait(for: "the older state") { try statuses(of: cancelled, at: bystander.index) == ["pending"] }
        nodes[0].start()
        try cluster.wait(for: "the merge") {
            try statuses(of: cancelled, at: 0) == ["cancelled"] && statuses(of: accepted, at: 0) == ["pending"]
        }
    }

    @Test(arguments: VirtualDisk.Damage.allCases) func nodeRepairsEachDamagedFileWhenItStarts(
        damage: VirtualDisk.Damage
    )
        throws
    {
        let ids = try submit(10)
        for name in ["node", "node.copy", "view", "view.copy", try firstSegment(of: nodes[0])] {
            nodes[0].crash(.kill)
            try #require(nodes[0].disk.damageFile(named: name, with: damage) != nil)
            nodes[0].start()
            try #require(nodes[0].isUp, "\(name): \(nodes[0].state)")
            try cluster.waitUntilReplicated()
        }
        try waitUntilHealthy()
        #expect(try statuses(of: ids, at: 0) == ["pending"])
    }

    @Test(arguments: VirtualDisk.Damage.allCases) func runningNodeRewritesDamagedFiles(damage: VirtualDisk.Damage)
        throws
    {
        let ids = try submit(10)
        let segment = try firstSegment(of: nodes[0])
        let intact = ["node", "view.copy"].map(nodes[0].disk.contents)
        // The virtual disk cannot write to a removed or shortened file, as a process with an open descriptor can.
        let journalDamage: VirtualDisk.Damage = damage == .zeroedBlock ? damage : .bitFlip
        nodes[0].disk.damageFile(named: segment, with: journalDamage)
        for name in ["node", "view.copy"] { nodes[0].disk.damageFile(named: name, with: damage) }
        try cluster.wait(for: "a warning") {
            cluster.world.run(for: .seconds(1))
            return try health(at: 1)["warnings"]?.contains("n1 found damaged data") == true
        }
        try waitUntilHealthy()
        #expect(["node", "view.copy"].map(nodes[0].disk.contents) == intact)
        #expect(nodes[0].disk.contents(ofFileNamed: segment) == nil)

        // The repaired replica is now the only one.
        let (secondary, _) = try secondaryAndBystander()
        nodes[0].crash(.powerLoss)
        secondary.loseDisk()
        for node in nodes { node.start() }
        try cluster.wait(for: "the tasks", upTo: .seconds(60)) { try statuses(of: ids, at: 0) == ["pending"] }
    }

    @Test(arguments: [true, false]) func nodeWithTheOnlyCopyChangesNothing(isEmptied: Bool) throws {
        let single = try APICluster()
        let node = single.world.nodes[0]
        try single.submit()
        node.crash(.kill)
        try node.disk.apply(isEmptied ? .truncate(firstSegment(of: node), to: 0) : .remove(firstSegment(of: node)))
        let before = node.disk.files.map { node.disk.contents(ofFileNamed: $0.name) }
        node.start()
        #expect("\(node.state)".contains("may hold the only copy"))
        #expect(node.disk.files.map { node.disk.contents(ofFileNamed: $0.name) } == before)
        #expect(try node.repairDataDirectory())
        node.start()
        #expect(node.isUp)
    }

    @Test func newNodeThatNeverSyncsStartsAfterAPowerLoss() throws {
        let single = try APICluster { $0.sync = .never }
        let node = single.world.nodes[0]
        let segment = try firstSegment(of: node)
        let syncedLength = node.disk.durableByteCount(ofFileNamed: segment)
        node.crash(.powerLoss)
        try node.disk.apply(.truncate(segment, to: syncedLength))
        node.start()
        #expect(node.isUp, "\(node.state)")
    }

    @Test func ledgerWhoseJournalsWereAllEmptiedWaitsForAnOperator() throws {
        let (secondary, bystander) = try secondaryAndBystander()
        let ids = try submit(5)
        for node in [nodes[0], secondary] { node.crash(.powerLoss) }
        for node in [nodes[0], secondary] { try node.disk.apply(.truncate(firstSegment(of: node), to: 0)) }
        for node in [nodes[0], secondary] { node.start() }
        cluster.world.run(for: .seconds(60))
        #expect(try statuses(of: ids, at: bystander.index) == ["503"])
        #expect(try health(at: bystander.index)["status"] == "degraded")
    }

    /// Nobody reads the results, so only the restart can reveal the damage.
    @Test(arguments: [VirtualDisk.Damage.removal, .bitFlip], [false, true])
    func largeResultsAreVerifiedAfterARestart(damage: VirtualDisk.Damage, isBlackout: Bool) throws {
        let cluster = try APICluster(nodes: 2) {
            $0.hasRedis = false
            $0.inlineResultBytes = 200
            $0.scrubInterval = .seconds(86_400)
        }
        let nodes = cluster.world.nodes
        for node in nodes.indices {
            try cluster.post("/api/files", "\"\(String(repeating: "x", count: 500))\"", at: node)
        }
        let files = nodes[1].disk.files.map(\.name).filter { $0.hasPrefix("result-") }
        let intact = files.map(nodes[1].disk.contents)
        try #require(files.count == 2)
        for node in nodes.dropFirst(isBlackout ? 0 : 1) { node.crash(.kill) }
        for file in files { nodes[1].disk.damageFile(named: file, with: damage) }
        for node in nodes where !node.isUp { node.start() }
        try cluster.wait(for: "the repair", upTo: .seconds(10)) { files.map(nodes[1].disk.contents) == intact }
    }

    /// Leaves the directory of a stopped node as Apus 1.3 writes it, which does not know the second copies.
    private func writeIdentityOfEarlierRelease(on node: SimulatedNode) throws {
        let lines = String(decoding: try #require(node.disk.contents(ofFileNamed: "node")), as: UTF8.self)
            .split(separator: "\n").filter { !$0.hasPrefix("checksum") && !$0.hasPrefix("revision") }
        try node.disk.apply(.truncate("node", to: 0))
        try node.disk.apply(.append("node", Array((lines.joined(separator: "\n") + "\n").utf8)))
    }

    /// Apus 1.3 has reserved no space for the second copies.
    @Test func nodeIsUpgradedOnAFullDisk() throws {
        let ids = try submit(10)
        let names = ["node.copy", "view.copy"]
        nodes[0].crash(.kill)
        try writeIdentityOfEarlierRelease(on: nodes[0])
        for name in names { nodes[0].disk.damageFile(named: name, with: .removal) }
        nodes[0].disk.settings.filesThatDoNotFit = Set(names.map { $0 + ".new" })
        nodes[0].start()
        try cluster.wait(for: "the node to rejoin") { nodes[0].inspect { $0.isConfirmed } == true }
        #expect(names.allSatisfy { nodes[0].disk.contents(ofFileNamed: $0) == nil })

        nodes[0].disk.settings.filesThatDoNotFit = []
        try cluster.wait(for: "the second copies", upTo: .seconds(60)) {
            names.map(nodes[0].disk.contents) == ["node", "view"].map(nodes[0].disk.contents)
        }
        try waitUntilHealthy()
        #expect(try statuses(of: ids, at: 0) == ["pending"])
    }

    /// Some file systems cannot reserve space. A running node rewrites the damaged file, and so does a starting one.
    @Test(arguments: [false, true])
    func failedRewriteOnAFullDiskKeepsTheOnlyIntactCopy(isRunning: Bool) throws {
        let disk = nodes[0].disk
        if !isRunning { nodes[0].crash(.kill) }
        disk.settings.filesThatDoNotFit = ["view.new", "view.copy.new"]
        disk.damageFile(named: "view", with: .bitFlip)
        if !isRunning { nodes[0].start() }
        try cluster.wait(for: "both writes to fail", upTo: .seconds(60)) { disk.counters.diskFullErrors >= 2 }
        cluster.world.run(for: .seconds(1))
        if isRunning { nodes[0].crash(.kill) }

        disk.settings.filesThatDoNotFit = []
        nodes[0].start()
        try #require(nodes[0].isUp, "\(nodes[0].state)")
        try waitUntilHealthy()
    }

    @Test(arguments: [("node", 5), ("view", 8)])
    func damagedFormatNumberIsNotTakenForALaterRelease(name: String, offset: Int) throws {
        nodes[0].crash(.kill)
        var bytes = try #require(nodes[0].disk.contents(ofFileNamed: name))
        bytes[offset] ^= 4
        for copy in [name, name + ".copy"] {
            try nodes[0].disk.apply(.truncate(copy, to: 0))
            try nodes[0].disk.apply(.append(copy, bytes))
        }
        nodes[0].start()
        #expect("\(nodes[0].state)".contains("the file `\(name)` is damaged"))
    }

    @Test func secondCopyFromBeforeARollbackIsNotRestored() throws {
        nodes[0].crash(.kill)
        try writeIdentityOfEarlierRelease(on: nodes[0])
        nodes[0].disk.damageFile(named: "view", with: .bitFlip)
        nodes[0].start()
        #expect("\(nodes[0].state)".contains("the file `view` is damaged"))
    }

    @Test func unlistedReplicaIsDeleted() throws {
        let (secondary, _) = try secondaryAndBystander()
        let id = try #require(TaskID(try cluster.submit(at: 0)))
        secondary.pause()
        try cluster.wait(for: "a new secondary") { secondaryOfFirstNode.map { $0 !== secondary } ?? false }
        secondary.resume()
        try cluster.wait(for: "the deletion") {
            secondary.inspect { $0.copies.allSatisfy { $0.state[id] == nil } } == true
        }
    }

    // MARK: Loss of a majority

    @Test(arguments: [true, false]) func returningMajorityWaitsForTheSurvivor(isSurvivorPaused: Bool) throws {
        let cancelled = try submit(5)
        for node in nodes.dropFirst() { node.crash(.kill) }
        try cluster.wait(for: "the survivor's view") {
            nodes[0].inspect { $0.mayStart && $0.view?.voters.count == 1 } == true
        }
        try cancel(cancelled, at: 0)
        let accepted = try submit(5)
        isSurvivorPaused ? nodes[0].pause() : nodes[0].crash(.kill)
        for node in nodes.dropFirst() { node.start() }
        cluster.world.run(for: .seconds(90))
        #expect(try statuses(of: cancelled + accepted, at: 1) == ["503"])
        #expect(try health(at: 1)["status"] == "degraded")
        for path in ["schedules", "schedules/nightly", "subscriptions", "apps", "tokens", "queues/other"] {
            #expect(try cluster.request("GET", "/api/" + path, at: 1).status == 503, "\(path)")
        }
        #expect(try cluster.request("DELETE", "/api/schedules/nightly", at: 1).status == 503)
        #expect(try cluster.sqs("GetQueueAttributes", "other", at: 1).status == 503)
        isSurvivorPaused ? nodes[0].resume() : nodes[0].start()
        try waitUntilHealthy()
        #expect(try statuses(of: cancelled, at: 1) == ["cancelled"])
        #expect(try statuses(of: accepted, at: 1) == ["pending"])
    }

    @Test func survivorThatWasPausedDoesNotRevertTheMajority() throws {
        let cancelled = try submit(5)
        nodes[0].pause()
        try cluster.wait(for: "the failover") {
            nodes[1].inspect { $0.mayStart && $0.view?.members.count == 2 } == true
        }
        try cancel(cancelled, at: 1)
        try #require(try cluster.request("PUT", "/api/schedules/nightly", Self.schedule, at: 1).status < 300)
        for node in nodes.dropFirst() { node.crash(.kill) }
        nodes[0].resume()
        cluster.world.run(for: .seconds(40))
        #expect(try statuses(of: cancelled, at: 0).isSubset(of: ["503", "cancelled"]))
        for node in nodes.dropFirst() { node.start() }
        try waitUntilHealthy()
        #expect(try statuses(of: cancelled, at: 0) == ["cancelled"])
        #expect(try cluster.request("GET", "/api/schedules/nightly", at: 0).status == 200)
    }

    /// What happens to the majority for a few seconds just as the recovered node returns.
    enum Interruption: CaseIterable { case none, pause, lossOfQuorum }

    @Test(arguments: Interruption.allCases) func runningMajorityOverridesAForcedRecovery(interruption: Interruption)
        throws
    {
        let cancelled = try submit(5)
        cluster.world.network.partition([[0], [1, 2]])
        cluster.world.run(for: .seconds(15))
        try recover(at: 0)
        try cancel(cancelled, at: 1)
        try #require(try cluster.request("PUT", "/api/schedules/nightly", Self.schedule, at: 1).status < 300)
        for node in nodes.dropFirst() where interruption == .pause { node.pause() }
        if interruption == .lossOfQuorum {
            cluster.world.network.partition([[0], [1], [2]])
            cluster.world.run(for: .seconds(5))
        }
        cluster.world.network.healAll()
        if interruption == .lossOfQuorum { cluster.world.network.partition([[0, 1], [2]]) }
        cluster.world.run(for: .seconds(interruption == .none ? 0 : interruption == .pause ? 3 : 10))
        cluster.world.network.healAll()
        for node in nodes { node.resume() }
        try cluster.wait(for: "one cluster", upTo: .seconds(60)) { nodes[0].inspect { $0.view?.members.count } == 3 }
        try waitUntilHealthy()
        #expect(try statuses(of: cancelled, at: 0) == ["cancelled"])
        #expect(try cluster.request("GET", "/api/schedules/nightly", at: 0).status == 200)
    }

    /// The forced side then admits one node of the majority, and has as many voters as the majority.
    @Test func pausedMajorityOfANewClusterOverridesAForcedRecovery() throws {
        nodes[2].pause()
        try cluster.wait(for: "the failover") {
            nodes[0].inspect { $0.mayStart && $0.view?.members.count == 2 } == true
        }
        try #require(try cluster.request("PUT", "/api/schedules/nightly", Self.schedule, at: 0).status < 300)
        for node in nodes.prefix(2) { node.pause() }
        nodes[2].resume()
        cluster.world.run(for: .seconds(4))
        try recover(at: 2)
        cluster.world.run(for: .seconds(5))
        for node in nodes.prefix(2) { node.resume() }
        cluster.world.run(for: .seconds(20))
        #expect(try cluster.request("GET", "/api/schedules/nightly", at: 2).status == 200)
    }

    @Test func resultsFromBeforeARestartCountTowardTheirLimit() throws {
        let task = try #require(TaskID(try cluster.submit()))
        let names = (1...100_000).map { attempt in
            let token = FencingToken(run: 1, term: .first, attempt: UInt32(attempt))
            return ResultFile(id: ResultID(task: task, token: token), byteCount: 1).name
        }
        nodes[0].disk.addLinks(named: names, toFileWith: Array("1".utf8))
        try cluster.restartNode(0)
        #expect(try health(at: 0)["warnings"]?.contains("a node stores at most 100000 results") == true)
    }

    @Test func restartedNodesRememberADeadNode() throws {
        nodes[2].crash(.kill)
        try cluster.waitUntilReplicated()
        for index in 0...1 { try cluster.restartNode(index) }
        for index in 0...1 {
            #expect(try health(at: index)["status"] == "degraded")
            #expect(try health(at: index)["members"]?.contains("n3") == true)
        }
    }
}
