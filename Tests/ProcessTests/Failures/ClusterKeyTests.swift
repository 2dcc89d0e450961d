import ApusAPIModel
import ApusAPIReports
import ApusPrimitives
import ApusSecurity
import ApusWire
import Foundation
import Testing

@testable import ApusClientCommands
@testable import ApusPeers

extension ProcessTests {
    /// Clusters that get a key, exchange it and give it up while they work; and those who have none.
    @Suite struct ClusterKeys {
        private func file(of node: TestNode) -> String { node.data + ".key" }

        private func write(_ text: String, for node: TestNode) throws {
            try text.write(toFile: file(of: node), atomically: true, encoding: .utf8)
        }

        /// The same node with a file of these keys; not started.
        private func keyed(_ node: TestNode, _ keys: ClusterKey...) throws -> TestNode {
            try write(keys.map { $0.line + "\n" }.joined(), for: node)
            return node.with(["--cluster-key", file(of: node)])
        }

        private func verb(_ words: [String], at node: TestNode) async throws -> (code: Int32, output: String) {
            try await Binary.run(["key"] + words + ["--node", node.url], home: node.data + ".home")
        }

        private func log(of node: TestNode) throws -> String { try String(contentsOfFile: node.log, encoding: .utf8) }

        private func replace(_ index: Int, of nodes: inout [TestNode], by next: TestNode, in cluster: LocalCluster)
            async throws
        {
            #expect(try await nodes[index].terminate(within: .seconds(30)) == 0)
            nodes[index] = next
            try next.start()
            try await cluster.awaitHealthy(nodes)
        }

        /// Waits until the node has taken what its file has now.
        private func give(_ keys: [ClusterKey], to node: TestNode, in cluster: LocalCluster) async throws {
            try write(keys.map(\.line).joined(separator: "\n"), for: node)
            try node.signal(SIGHUP)
            try await cluster.await("\(node.name) has its keys") {
                let members = try await node.get("/api/cluster/key", as: ClusterKeyDocument.self).members
                return members.first { $0.name == node.name }?.keys == keys.map(\.id.description)
            }
        }

        private func expectNoHarm(_ load: Load, _ nodes: [TestNode], in cluster: LocalCluster) async throws {
            let tasks = try await cluster.outcomes(of: load.accepted, from: nodes)
            #expect(!tasks.isEmpty && tasks.allSatisfy { $0.status == "completed" })
            #expect(load.contradictions.isEmpty && load.refusals.isEmpty, "\(load.summary)")
            for node in nodes {
                #expect(try await node.cluster().lost == 0)
                #expect(try !log(of: node).contains(/member dead|declared dead/), "\(node.name)")
            }
        }

        /// With `APUS_TEST_EARLIER_BINARY` the nodes come from that version.
        @Test func aKeyIsSwitchedOnExchangedAndSwitchedOffUnderLoad() async throws {
            let keys = (0..<3).map { _ in ClusterKey.random() }
            try await LocalCluster.run(.init(version: Binary.Version.hasEarlier ? .earlier : .tested)) { cluster in
                let load = Load(cluster)
                var nodes = cluster.nodes
                try await load.whileIt {
                    try await replace(0, of: &nodes, by: try keyed(nodes[0], keys[0]), in: cluster)
                    let early = try await verb(["require"], at: nodes[0])
                    #expect(early.code != 0 && early.output.contains("node-2, node-3"), "\(early.output)")
                    try await replace(1, of: &nodes, by: try keyed(nodes[1], keys[0]), in: cluster)

                    // The last one is down meanwhile, and comes back with a view that says "open".
                    #expect(try await nodes[2].terminate(within: .seconds(30)) == 0)
                    try await cluster.await("the key is required") {
                        try await verb(["require"], at: nodes[0]).code == 0
                    }
                    nodes[2] = try keyed(nodes[2], keys[0])
                    try nodes[2].start()
                    try await cluster.awaitHealthy(nodes)

                    try await give([keys[0], keys[1]], to: nodes[0], in: cluster)
                    try await cluster.await("it is told who lacks the new key") {
                        try await verb(["status"], at: nodes[1]).output.contains(
                            "\(keys[1].id) is missing on node-2, node-3")
                    }
                    for node in nodes.dropFirst() { try await give([keys[0], keys[1]], to: node, in: cluster) }
                    for node in nodes { try await give([keys[1]], to: node, in: cluster) }

                    // In one step, as an orchestrator would: the old key serves until all have the new one.
                    try await give([keys[2]], to: nodes[0], in: cluster)
                    try await cluster.await("it is told who needs the old key") {
                        try await nodes[1].cluster().warnings.contains {
                            $0.contains("still accepts the removed cluster key")
                        }
                    }
                    for node in nodes.dropFirst() { try await give([keys[2]], to: node, in: cluster) }
                    try await cluster.await("only the last key is left") {
                        try await nodes[1].cluster().warnings.allSatisfy { !$0.contains("cluster key") }
                    }

                    #expect(try await verb(["relax"], at: nodes[1]).output.hasPrefix("The cluster key is not required"))
                    for index in nodes.indices {
                        try await replace(index, of: &nodes, by: cluster.nodes[index], in: cluster)
                    }
                }
                measured("a key switched on, exchanged twice and switched off under load: \(load.summary)")
                try await expectNoHarm(load, nodes, in: cluster)
                for node in nodes { #expect(try !log(of: node).contains(ClusterKey.prefix)) }
            }
        }

        @Test func whoLacksTheKeyStaysOutAndBothSidesSayWhy() async throws {
            let (key, other) = (ClusterKey.random(), ClusterKey.random())
            try await LocalCluster.run(.init(environment: ["APUS_CLUSTER_KEY": key.line])) { cluster in
                let (first, last) = (cluster.nodes[0], cluster.nodes[2])
                #expect(try await first.get("/api/cluster/key", as: ClusterKeyDocument.self).required)

                // Not even in the name of a member, which is all that an open cluster asks for.
                var order = ByteWriter()
                order.writeNodeAdminRequest(.leave)
                do {
                    let link = try StrangerLink(to: first.peerPort, as: "node-2")
                    link.send(.request, Frame(MessageTag.order.rawValue, order.bytes))
                    #expect((try? link.answer()) == nil)
                } catch {
                    // It is closed before its hello is answered.
                }
                try await cluster.await("the link is told of") {
                    try log(of: first).contains("connected without a cluster key")
                }

                #expect(try await last.terminate(within: .seconds(30)) == 0)
                let forgotten = try await last.with(["--cluster-key", ""]).startInVain()
                #expect(
                    forgotten.code == 78 && forgotten.output.contains("the cluster requires a cluster key"),
                    "\(forgotten)"
                )

                let lacking = try last.elsewhere().with(["--name", "node-4", "--cluster-key", ""])
                let wrong = try keyed(last, other)
                for (stranger, has) in [(lacking, "no cluster key"), (wrong, "cluster key \(other.id)")] {
                    try stranger.start()
                    try await cluster.await("both sides say why") {
                        guard let theirs = try? await stranger.cluster().warnings.joined() else { return false }
                        return try await first.cluster().warnings.joined().contains(":\(stranger.peerPort) has \(has)")
                            && theirs.contains("has cluster key \(key.id), but")
                    }
                    #expect(try await stranger.send(.get, "/readyz").status == 503)
                    try await stranger.kill()
                }
                try await cluster.awaitHealthy(Array(cluster.nodes[..<2]))
            }
        }

        @Test func aBadFileChangesNothingAndALostKeyCostsNoTask() async throws {
            let (lost, key) = (ClusterKey.random(), ClusterKey.random())
            try await LocalCluster.run(.init(nodes: 2, environment: ["APUS_CLUSTER_KEY": lost.line])) { cluster in
                let ids = try await cluster.nodes[0].submit(20, "sleep", #"{"milliseconds": 300}"#)
                for node in cluster.nodes { try await node.kill() }
                let nodes = try cluster.nodes.map { try keyed($0, key) }
                for node in nodes { try node.start() }
                try await cluster.awaitHealthy(nodes)

                for (text, problem) in [
                    (String(key.line.prefix(30)), "mistyped key on line 1"), ("", "contains no key"),
                ] {
                    try write(text, for: nodes[0])
                    try nodes[0].signal(SIGHUP)
                    try await cluster.await("the file is told of") {
                        try await nodes[1].cluster().warnings.contains {
                            $0.hasPrefix("node-1") && $0.contains(problem)
                        }
                    }
                }
                #expect(try await cluster.outcomes(of: ids, from: nodes).allSatisfy { $0.status == "completed" })
                try await give([key], to: nodes[0], in: cluster)
                try await cluster.await("it is over") { try await nodes[1].cluster().isHealthy }
            }
        }

        @Test func aPrivateClusterServesOnlyWhoHasItsFolder() async throws {
            let supervisor = try Supervisor()
            let home = LocalClusterDirectory(environment: ["APUS_HOME": supervisor.folder + "/home"])
            let up = try await Binary.run(["up", "2", "--private", "--ports", "auto"], home: home.path)
            let state = try home.requireState()
            for process in state.nodes.compactMap(\.process) + [state.redis?.process].compactMap(\.self) {
                try supervisor.adopt(process)
            }
            #expect(up.code == 0 && up.output.contains("results in Redis"), "\(up.output)")
            let submit = ["submit", "echo", "7", "--wait", "--node", state.nodes[1].url]
            #expect(try await Binary.run(submit, home: home.path).code == 0)
            let other = try await Binary.run(submit, home: supervisor.folder + "/other")
            #expect(other.code != 0 && other.output.contains("requires an API token"), "\(other.output)")
            let port = try #require(state.redis).port
            let isRefused = try await pollUntil(within: .seconds(30), every: .milliseconds(20)) {
                sendRedisCommand(port, "KEYS *")?.hasPrefix("-NOAUTH") == true
            }
            #expect(isRefused)
            let password = try #require(try home.redisPassword(of: state))
            for process in state.nodes.compactMap(\.process) {
                #expect(try !String(contentsOfFile: "/proc/\(process.pid)/cmdline", encoding: .utf8).contains(password))
            }
            #expect(try await Binary.run(["down", "--wipe"], home: home.path).code == 0)
            #expect(!FileManager.default.fileExists(atPath: home.keyFile))
            try await supervisor.end()
        }

        @Test(.enabled("network namespaces are permitted") { await NetworkNamespace.arePermitted })
        func anOpenNodeSaysSoAndIsHealthy() async throws {
            try await LocalCluster.run(.init(nodes: 2, hasNetwork: true, ofTheFirst: ["--open", "yes"])) { cluster in
                let (trusting, other) = (cluster.nodes[0], cluster.nodes[1])
                try await cluster.await("nothing is wrong") { try await other.cluster().isHealthy }
                #expect(
                    try await other.cluster().notices?.first?.contains("is unauthenticated, so anyone who can reach it")
                        == true)
                #expect(try await trusting.cluster().notices == [])
                #expect(
                    try log(of: other).contains("is unauthenticated")
                        && !log(of: trusting).contains("is unauthenticated")
                )
                let metrics = String(decoding: try await trusting.send(.get, "/metrics").body, as: UTF8.self)
                #expect(metrics.contains("\napus_open 1\n"))
            }
        }
    }
}
