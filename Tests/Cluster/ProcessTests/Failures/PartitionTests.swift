import ApusAPIModel
import ApusMutator
import ApusPrimitives
import Foundation
import Testing

@testable import ApusClientCommands

extension ProcessTests {
    /// Network faults. Each node runs in its own network namespace, connected by a virtual switch that can block, drop
    /// and delay frames.
    @Suite(.secondTier, .enabled("requires network namespaces") { await NetworkNamespace.isAvailable })
    struct Partition {
        private static let task = #"{"task_type": "sleep", "payload": {"milliseconds": 40, "count_file": "runs.txt"}}"#

        private func network(of cluster: LocalCluster) throws -> VirtualNetwork {
            guard let network = cluster.network else { throw HarnessError("this cluster has no network namespace") }
            return network
        }

        /// Submits a task, and returns the response, or nil if none arrives within a second. Until a node detects a
        /// partition, it admits tasks that it cannot commit, and their fate is unknown.
        private func trySubmit(to node: TestNode) async -> ClusterClient.Response? {
            try? await ClusterClient.send(
                .post, "/api/tasks", to: node.url, body: Array(Self.task.utf8), timeout: .seconds(1))
        }

        /// Waits until the node rejects submissions with a `Retry-After` header. Tasks accepted before then are
        /// appended to `accepted`, because they must not be lost.
        private func awaitRejection(
            by node: TestNode, of cluster: LocalCluster, within timeout: Duration, accepted: inout [TaskID]
        ) async throws {
            let startTime = ContinuousClock.now
            var last = ""
            while true {
                let response = await trySubmit(to: node)
                last =
                    response.map { "\($0.status) \(String(decoding: $0.body.prefix(300), as: UTF8.self))" } ?? "nothing"
                if let response, response.status == 202 {
                    accepted.append(try response.decodeSuccessBody(as: AcceptedDocument.self).id)
                } else if let response, response.status == 503 {
                    print("\(node.name) says: \(response.problem)")
                    let headers = try await Curl.headers(of: node.url + "/api/tasks", posting: Self.task)
                    #expect(headers["retry-after"].flatMap { Int($0) } ?? 0 > 0, "\(headers)")
                    reportMeasurement(
                        "the isolated node \(node.name) rejects tasks after \(formatDuration(ContinuousClock.now - startTime))"
                    )
                    return
                }
                guard ContinuousClock.now - startTime < timeout else {
                    throw HarnessError("\(node.name) still accepts tasks after \(timeout); last response: \(last)")
                }
                try await Task.sleep(for: .milliseconds(100))
            }
        }

        /// Expects that all tasks complete, that all nodes agree on a sample of outcomes, and that no fencing token is
        /// reused.
        private func expectConsistentOutcomes(_ ids: [TaskID], _ cluster: LocalCluster) async throws {
            let tasks = try await cluster.awaitOutcomes(of: ids)
            let others = tasks.filter { $0.status != "completed" }
            #expect(others.isEmpty, "\(others.prefix(3))")
            for (index, task) in tasks.enumerated() where index % 7 == 0 {
                for node in cluster.nodes {
                    let same = try await node.task(task.id)
                    #expect(
                        isSameOutcome(task, same),
                        "\(node.name): \(describeOutcome(same)), before: \(describeOutcome(task))")
                }
            }
            let runs = try cluster.runs()
            #expect(Set(runs.map { "\($0.task) \($0.token)" }).count == runs.count, "a token was used twice")
        }

        // MARK: Partitions

        @Test(arguments: ProcessTests.isThorough ? [3, 5] : [3], [LinkConditions.cut, .rejecting])
        func minorityStopsMajorityContinuesAndClusterReunitesAfterHealing(_ count: Int, conditions: LinkConditions)
            async throws
        {
            // With fewer replicas, the minority could hold all replicas of a ledger, which would then be unavailable.
            let arguments = ["--copies", "\(count / 2 + 1)"]
            try await LocalCluster.run(.init(nodes: count, hasNetwork: true, nodeArguments: arguments)) { cluster in
                let network = try network(of: cluster)
                let minority = Array(cluster.nodes.suffix(count / 2))
                let majority = Array(cluster.nodes.dropLast(count / 2))
                var ids: [TaskID] = []
                for node in cluster.nodes { ids += try await node.submit(Array(repeating: Self.task, count: 200)) }
                try await cluster.waitUntil("all nodes are busy") { try Set(cluster.runs().map(\.node)).count == count }
                network.isolate(cluster.nodes.indices.suffix(count / 2).map { $0 }, by: conditions)

                for node in minority {
                    try await awaitRejection(by: node, of: cluster, within: .seconds(8), accepted: &ids)
                }
                let minorityRuns = try cluster.runs().count { run in minority.contains { $0.name == run.node } }
                ids += try await majority[0].submit(Array(repeating: Self.task, count: 100))
                _ = try await cluster.awaitOutcomes(of: ids.suffix(100), from: majority, within: .seconds(30))
                // The minority must not report a task as missing when its replicas are on the other side.
                for id in ids.prefix(400).shuffled().prefix(20) {
                    let status = try await minority[0].send(.get, "/api/tasks/\(id)").status
                    #expect([200, 503].contains(status), "\(id): \(status)")
                }
                #expect(await trySubmit(to: minority[0])?.status == 503)
                let later = try cluster.runs().count { run in minority.contains { $0.name == run.node } }
                #expect(minorityRuns == later, "the minority starts no tasks")
                try await cluster.awaitHealthy(majority, within: .seconds(10))

                network.heal()
                let startTime = ContinuousClock.now
                try await cluster.awaitHealthy(within: .seconds(30))
                let duration = formatDuration(ContinuousClock.now - startTime)
                reportMeasurement(
                    "\(count) nodes, cut \(majority.count)|\(minority.count): one cluster \(duration) after healing")
                try await expectConsistentOutcomes(ids, cluster)
            }
        }

        enum Direction: String, CaseIterable {
            case outbound, inbound, singleLink
        }

        @Test(arguments: ProcessTests.isThorough ? Direction.allCases : [.inbound])
        func oneWayPartitionDelaysTasksOnlyBriefly(_ direction: Direction) async throws {
            try await LocalCluster.run(.init(hasNetwork: true)) { cluster in
                let network = try network(of: cluster)
                let load = LoadGenerator(cluster)
                try await load.run {
                    try await cluster.waitUntil("the cluster is running tasks") { load.accepted.count >= 30 }
                    switch direction {
                    case .outbound:
                        network.cutOneWay(2, 0)
                        network.cutOneWay(2, 1)
                    case .inbound:
                        network.cutOneWay(0, 2)
                        network.cutOneWay(1, 2)
                    case .singleLink:
                        network.cutOneWay(0, 1)
                    }
                    try await expectProgress(
                        from: Array(cluster.nodes.prefix(2)), cluster, for: .seconds(6),
                        maxStalled: direction == .singleLink ? 4 : 0, "\(direction)")
                    network.heal()
                    try await cluster.awaitHealthy(within: .seconds(30))
                }
                try await expectConsistentOutcomes(load.accepted, cluster)
                #expect(load.contradictions.isEmpty, "\(load.contradictions.prefix(3))")
            }
        }

        /// Expects that tasks are accepted and completed throughout `duration`, with no stall longer than a failover.
        ///
        /// - Parameter maxStalled: The number of tasks that may wait for the network to heal. If a task's owner and the
        ///   node that runs it are both alive but disconnected, the outcome arrives only after they reconnect.
        private func expectProgress(
            from nodes: [TestNode], _ cluster: LocalCluster, for duration: Duration, maxStalled: Int = 0,
            _ label: String
        ) async throws {
            let end = ContinuousClock.now + duration
            var worst = Duration.zero
            var turn = 0
            var waiting = 0
            while ContinuousClock.now < end {
                let startTime = ContinuousClock.now
                var isStalled = false
                try await cluster.waitUntil("a task is accepted and completed", within: .seconds(10)) {
                    turn += 1
                    let response = try await ClusterClient.send(
                        .post, "/api/tasks?wait=5", to: nodes[turn % nodes.count].url, body: Array(Self.task.utf8),
                        timeout: .seconds(15))
                    isStalled = response.status == 202
                    return response.status == 200 || isStalled
                }
                if isStalled { waiting += 1 } else { worst = max(worst, ContinuousClock.now - startTime) }
                try await Task.sleep(for: .milliseconds(50))
            }
            reportMeasurement(
                "\(label): the slowest task took \(formatDuration(worst)) from submission to outcome; \(waiting) wait")
            // Two secondaries may need to be replaced in sequence, and each replacement waits for a link timeout.
            #expect(worst < .seconds(8), "\(label)")
            #expect(waiting <= maxStalled, "\(label)")
        }

        @Test(.enabled("runs only with --thorough") { ProcessTests.isThorough })
        func flappingLinkDoesNotSplitCluster() async throws {
            try await LocalCluster.run(.init(hasNetwork: true)) { cluster in
                let network = try network(of: cluster)
                let load = LoadGenerator(cluster)
                let first = try await cluster.nodes[0].cluster().view.number
                try await load.run {
                    let end = ContinuousClock.now + .seconds(ProcessTests.isThorough ? 20 : 8)
                    while ContinuousClock.now < end {
                        network.isolate([2])
                        try await Task.sleep(for: .milliseconds(Int.random(in: 200...500)))
                        network.heal()
                        try await Task.sleep(for: .milliseconds(Int.random(in: 200...500)))
                    }
                    try await cluster.awaitHealthy(within: .seconds(30))
                }
                let last = try await cluster.nodes[0].cluster().view.number
                reportMeasurement("a link that flaps: \(last - first) views; \(load.summary)")
                try await expectConsistentOutcomes(load.accepted, cluster)
                #expect(load.contradictions.isEmpty, "\(load.contradictions.prefix(3))")
            }
        }

        /// The third node reaches both, so the secondary is replaced and all nodes remain members.
        @Test func partitionBetweenOwnerAndSecondaryReplacesSecondary() async throws {
            try await LocalCluster.run(.init(hasNetwork: true)) { cluster in
                let network = try network(of: cluster)
                let owner = cluster.nodes[0]
                let ledgers = try await owner.cluster().ledgers
                let ledger = try #require(ledgers.first { $0.primary == owner.name })
                let secondary = try #require(cluster.nodes.firstIndex { $0.name == ledger.secondaries.first })
                network.cut(0, secondary)
                // Submissions during the partition wait for the new secondary.
                try await expectProgress(
                    from: [owner], cluster, for: .seconds(5), maxStalled: 4, "owner and secondary apart")
                let now = try #require(try await owner.cluster().ledgers.first { $0.id == ledger.id })
                #expect(now.isFullyReplicated && !now.secondaries.contains(cluster.nodes[secondary].name), "\(now)")
                let document = try await owner.cluster()
                #expect(document.failovers.isEmpty, "\(document.failovers)")
                #expect(document.members.allSatisfy { $0.state == "alive" }, "\(summarize(document))")
                network.heal()
                try await cluster.awaitHealthy(within: .seconds(20))
            }
        }

        /// Outcomes of stolen tasks are relayed through the third node.
        @Test func stolenTasksCompleteWhenFirewallBlocksTCPBetweenTwoNodes() async throws {
            try await LocalCluster.run(.init(hasNetwork: true)) { cluster in
                let network = try network(of: cluster)
                let (owner, other) = (cluster.nodes[0], cluster.nodes[1])
                let payload = #"{"seconds": 3, "count_file": "runs.txt"}"#
                let ids = try await owner.submit(12, "sleep", payload)
                try await cluster.waitUntil("the other node has stolen some tasks") {
                    try cluster.runs().contains { $0.node == other.name }
                }
                network.cut(0, 1, by: .tcpBlocked)
                let tasks = try await cluster.awaitOutcomes(of: ids, from: [owner], within: .seconds(15))
                #expect(tasks.allSatisfy { $0.status == "completed" && $0.interruptions == 0 })
                #expect(try cluster.runs().count == 12, "no task ran twice")
                let members = try await owner.cluster().members
                #expect(members.allSatisfy { $0.state == "alive" }, "\(members)")
                network.heal()
                try await cluster.awaitHealthy(within: .seconds(20))
            }
        }

        // MARK: Degraded networks

        private static let degradedNetworks: [(String, LinkConditions)] = [
            ("10 % loss", LinkConditions(loss: 0.1)),
            ("100 ms delay", LinkConditions(delay: .milliseconds(100))),
            (
                "reordering delays of 0 to 60 ms, 10 % duplicates",
                LinkConditions(jitter: .milliseconds(60), duplication: 0.1)
            ),
        ]

        @Test(arguments: 0..<(ProcessTests.isThorough ? degradedNetworks.count : 1))
        func degradedNetworkCausesNoFailover(_ index: Int) async throws {
            let (name, conditions) = Self.degradedNetworks[index]
            try await LocalCluster.run(.init(hasNetwork: true)) { cluster in
                let load = LoadGenerator(cluster)
                try await load.run {
                    try network(of: cluster).setAll(conditions)
                    try await Task.sleep(for: .seconds(ProcessTests.isThorough ? 30 : 8))
                    let document = try await cluster.nodes[0].cluster()
                    #expect(document.failovers.isEmpty, "\(name): \(document.failovers)")
                    // Occasional suspicion is expected when a response takes a whole gossip period.
                    let liveCount = document.members.count { ["alive", "suspect"].contains($0.state) }
                    #expect(liveCount == 3, "\(name): \(summarize(document))")
                }
                reportMeasurement("\(name): \(load.summary)")
                #expect(load.accepted.count > 20)
                try network(of: cluster).heal()
                try await expectConsistentOutcomes(load.accepted, cluster)
                #expect(load.contradictions.isEmpty, "\(load.contradictions.prefix(3))")
                try await cluster.awaitHealthy(within: .seconds(20))
            }
        }

        /// Unlike a killed process, an unplugged node sends no connection resets, so peers must wait for a timeout.
        /// `ClusterTimingTests` bounds the duration of this failover on the virtual clock.
        @Test func unpluggedNodeFailsOverBeforeTCPTimesOut() async throws {
            try await LocalCluster.run(.init(hasNetwork: true)) { cluster in
                let network = try network(of: cluster)
                let victim = cluster.nodes[2]
                let others = Array(cluster.nodes.prefix(2))
                let ids = try await victim.submit(400, "sleep", #"{"milliseconds": 150, "count_file": "runs.txt"}"#)
                try await cluster.waitUntil("the node is running tasks") { try cluster.runs().count >= 24 }
                let pulledAt = wallClockMilliseconds
                try await network.unplug(2)
                let tasks = try await cluster.awaitOutcomes(of: ids, from: others)
                #expect(tasks.allSatisfy { $0.status == "completed" })
                let failovers = try await others[0].cluster().failovers
                let failover = try #require(failovers.first { $0.from == victim.name }?.at.milliseconds)
                let starts = tasks.filter { $0.worker != victim.name }.compactMap(\.startedAt?.milliseconds)
                let first = try #require(starts.filter { $0 >= failover }.min())
                reportMeasurement(
                    "unplugged cable: failover after \(failover - pulledAt) ms, first start of its tasks elsewhere "
                        + "after \(first - pulledAt) ms")
                // The failover must not wait for TCP to give up, which takes minutes.
                #expect(first - pulledAt < 15_000)
                try await network.plug(2)
                try await cluster.awaitHealthy(within: .seconds(30))
                try await expectConsistentOutcomes(ids, cluster)
            }
        }

        // MARK: Two nodes

        /// Redis breaks the tie: the node that can reach it continues.
        @Test func inTwoNodePartitionNodeThatReachesRedisContinues() async throws {
            try await LocalCluster.run(.init(nodes: 2, hasNetwork: true)) { cluster in
                let network = try network(of: cluster)
                let (connected, isolatedNode) = (cluster.nodes[0], cluster.nodes[1])
                var ids: [TaskID] = []
                for node in cluster.nodes { ids += try await node.submit(Array(repeating: Self.task, count: 100)) }
                network.isolate([1])
                try await awaitRejection(by: isolatedNode, of: cluster, within: .seconds(8), accepted: &ids)
                try await cluster.awaitHealthy([connected], within: .seconds(10))
                let more = try await connected.submit(Array(repeating: Self.task, count: 50))
                ids += more
                let tasks = try await cluster.awaitOutcomes(of: more, from: [connected], within: .seconds(20))
                #expect(tasks.allSatisfy { $0.status == "completed" })
                #expect(await trySubmit(to: isolatedNode)?.status == 503)
                network.heal()
                try await cluster.awaitHealthy(within: .seconds(30))
                try await expectConsistentOutcomes(ids, cluster)
            }
        }

        /// Both nodes reach Redis but not each other, and exactly one must continue.
        @Test func inTwoNodePartitionOnlyOneContinuesIfBothReachRedis() async throws {
            try await LocalCluster.run(.init(nodes: 2, hasNetwork: true)) { cluster in
                try network(of: cluster).cut(0, 1)
                var acceptedIDs: [TaskID] = []
                func statuses() async throws -> [UInt] {
                    var statuses: [UInt] = []
                    for node in cluster.nodes {
                        guard let response = await trySubmit(to: node) else { return [] }
                        statuses.append(response.status)
                        if response.status == 202 {
                            acceptedIDs.append(try response.decodeSuccessBody(as: AcceptedDocument.self).id)
                        }
                    }
                    return statuses.sorted()
                }
                try await cluster.waitUntil("exactly one node continues", within: .seconds(15)) {
                    try await statuses() == [202, 503]
                }
                for _ in 0..<20 {
                    let all = try await statuses()
                    #expect(all == [202, 503])
                    try await Task.sleep(for: .milliseconds(50))
                }
                try network(of: cluster).heal()
                try await cluster.awaitHealthy(within: .seconds(30))
                try await expectConsistentOutcomes(acceptedIDs, cluster)
            }
        }

        /// Both nodes must also stop when a firewall rejects packets, which looks the same as a crashed peer.
        @Test(arguments: ProcessTests.isThorough ? [LinkConditions.cut, .rejecting] : [.rejecting])
        func inTwoNodePartitionBothStopWithoutRedis(conditions: LinkConditions) async throws {
            try await LocalCluster.run(.init(nodes: 2, hasRedis: false, hasNetwork: true)) { cluster in
                let network = try network(of: cluster)
                var ids = try await cluster.nodes[0].submit(Array(repeating: Self.task, count: 50))
                network.isolate([0], by: conditions)
                for node in cluster.nodes {
                    try await awaitRejection(by: node, of: cluster, within: .seconds(10), accepted: &ids)
                }
                let initialRuns = try cluster.runs().count
                try await Task.sleep(for: .seconds(2))
                #expect(try cluster.runs().count == initialRuns, "no node may start a task")
                network.heal()
                try await cluster.awaitHealthy(within: .seconds(30))
                try await expectConsistentOutcomes(ids, cluster)
            }
        }

        /// On a single machine, the kernel reliably reports that the other process has exited.
        @Test func withoutRedisSurvivorOfTwoNodesContinuesIfOnSameMachine() async throws {
            try await LocalCluster.run(.init(nodes: 2, hasRedis: false)) { cluster in
                let (survivor, victim) = (cluster.nodes[0], cluster.nodes[1])
                let ids = try await victim.submit(Array(repeating: Self.task, count: 200))
                let startTime = ContinuousClock.now
                try await victim.kill()
                let tasks = try await cluster.awaitOutcomes(of: ids, from: [survivor], within: .seconds(30))
                #expect(tasks.allSatisfy { $0.status == "completed" })
                reportMeasurement(
                    "two nodes without Redis: all done \(formatDuration(ContinuousClock.now - startTime)) after kill -9 of one"
                )
                try victim.start()
                try await cluster.awaitHealthy(within: .seconds(30))
                try await expectConsistentOutcomes(ids, cluster)
            }
        }

        /// Across machines, a crashed peer is indistinguishable from a firewall that rejects packets.
        @Test func withoutRedisSurvivorOfTwoNodesWaitsIfOnDifferentMachine() async throws {
            try await LocalCluster.run(.init(nodes: 2, hasRedis: false, hasNetwork: true)) { cluster in
                let (survivor, victim) = (cluster.nodes[0], cluster.nodes[1])
                var ids = try await victim.submit(Array(repeating: Self.task, count: 50))
                try await victim.kill()
                try await awaitRejection(by: survivor, of: cluster, within: .seconds(10), accepted: &ids)
                try victim.start()
                try await cluster.awaitHealthy(within: .seconds(30))
                try await expectConsistentOutcomes(ids, cluster)
            }
        }
    }
}
