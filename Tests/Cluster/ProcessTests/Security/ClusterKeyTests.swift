import ApusAPIModel
import ApusAPIReports
import ApusMutator
import ApusPrimitives
import ApusSecurity
import ApusWire
import Foundation
import Testing

@testable import ApusClientCommands
@testable import ApusPeers

extension ProcessTests {
    /// Enabling, rotating and disabling the cluster key on a running cluster, and rejecting nodes that lack the key.
    @Suite(.secondTier) struct ClusterKeys {
        private func keyFile(of node: TestNode) -> String { node.dataDirectory + ".key" }

        private func writeKeyFile(_ text: String, for node: TestNode) throws {
            try text.write(toFile: keyFile(of: node), atomically: true, encoding: .utf8)
        }

        /// Writes `keys` to the node's key file, and returns an unstarted copy of the node that uses the file.
        private func nodeWithKeys(_ node: TestNode, _ keys: ClusterKey...) throws -> TestNode {
            try writeKeyFile(keys.map { $0.line + "\n" }.joined(), for: node)
            return node.overriding(["--cluster-key", keyFile(of: node)])
        }

        private func runKeyCommand(_ arguments: [String], at node: TestNode) async throws -> (
            code: Int32, output: String
        ) {
            try await Binary.run(["key"] + arguments + ["--node", node.url], home: node.dataDirectory + ".home")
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

        /// Writes `keys` to the node's key file, sends SIGHUP, and waits until the node has loaded them.
        private func reloadKeys(_ keys: [ClusterKey], to node: TestNode, in cluster: LocalCluster) async throws {
            try writeKeyFile(keys.map(\.line).joined(separator: "\n"), for: node)
            try node.signal(SIGHUP)
            try await cluster.waitUntil("\(node.name) has its keys") {
                let members = try await node.get("/api/cluster/key", as: ClusterKeyDocument.self).members
                return members.first { $0.name == node.name }?.keys == keys.map(\.id.description)
            }
        }

        private func expectNoDisruption(_ load: LoadGenerator, _ nodes: [TestNode], in cluster: LocalCluster)
            async throws
        {
            let tasks = try await cluster.awaitOutcomes(of: load.accepted, from: nodes)
            #expect(!tasks.isEmpty && tasks.allSatisfy { $0.status == "completed" })
            #expect(load.contradictions.isEmpty && load.unexpectedResponses.isEmpty, "\(load.summary)")
            for node in nodes {
                #expect(try await node.cluster().lost == 0)
                #expect(try !log(of: node).contains(/member dead|declared dead/), "\(node.name)")
            }
        }

        /// If `APUS_TEST_EARLIER_BINARY` is set, the nodes initially run that version.
        @Test func clusterKeyIsEnabledRotatedAndDisabledUnderLoad() async throws {
            let keys = (0..<3).map { _ in ClusterKey.random() }
            let version: Binary.Version = Binary.previousRelease == nil ? .tested : .previousRelease
            try await LocalCluster.run(.init(version: version)) { cluster in
                let load = LoadGenerator(cluster)
                var nodes = cluster.nodes
                try await load.run {
                    try await replace(0, of: &nodes, by: try nodeWithKeys(nodes[0], keys[0]), in: cluster)
                    let early = try await runKeyCommand(["require"], at: nodes[0])
                    #expect(early.code != 0 && early.output.contains("node-2, node-3"), "\(early.output)")
                    try await replace(1, of: &nodes, by: try nodeWithKeys(nodes[1], keys[0]), in: cluster)

                    // The last node is down when the key becomes required, so it restarts with a view that does not
                    // require the key.
                    #expect(try await nodes[2].terminate(within: .seconds(30)) == 0)
                    try await cluster.waitUntil("the key is required") {
                        try await runKeyCommand(["require"], at: nodes[0]).code == 0
                    }
                    nodes[2] = try nodeWithKeys(nodes[2], keys[0])
                    try nodes[2].start()
                    try await cluster.awaitHealthy(nodes)

                    try await reloadKeys([keys[0], keys[1]], to: nodes[0], in: cluster)
                    try await cluster.waitUntil("the node reports which peers lack the new key") {
                        try await runKeyCommand(["status"], at: nodes[1]).output.contains(
                            "\(keys[1].id) is missing on node-2, node-3")
                    }
                    for node in nodes.dropFirst() { try await reloadKeys([keys[0], keys[1]], to: node, in: cluster) }
                    for node in nodes { try await reloadKeys([keys[1]], to: node, in: cluster) }

                    // Replace the key in one step, as an orchestrator would. The old key stays valid until all nodes
                    // have the new key.
                    try await reloadKeys([keys[2]], to: nodes[0], in: cluster)
                    try await cluster.waitUntil("the node reports which peers need the old key") {
                        try await nodes[1].cluster().warnings.contains {
                            $0.contains("still accepts the removed cluster key")
                        }
                    }
                    for node in nodes.dropFirst() { try await reloadKeys([keys[2]], to: node, in: cluster) }
                    try await cluster.waitUntil("only the last key is left") {
                        try await nodes[1].cluster().warnings.allSatisfy { !$0.contains("cluster key") }
                    }

                    #expect(
                        try await runKeyCommand(["relax"], at: nodes[1]).output.hasPrefix(
                            "The cluster key is not required"))
                    for index in nodes.indices {
                        try await replace(index, of: &nodes, by: cluster.nodes[index], in: cluster)
                    }
                }
                reportMeasurement("a key switched on, exchanged twice and switched off under load: \(load.summary)")
                try await expectNoDisruption(load, nodes, in: cluster)
                for node in nodes { #expect(try !log(of: node).contains(ClusterKey.prefix)) }
            }
        }

        @Test func nodeWithoutCorrectKeyCannotJoinAndBothSidesWarn() async throws {
            let (key, other) = (ClusterKey.random(), ClusterKey.random())
            try await LocalCluster.run(.init(environment: ["APUS_CLUSTER_KEY": key.line])) { cluster in
                let (first, last) = (cluster.nodes[0], cluster.nodes[2])
                #expect(try await first.get("/api/cluster/key", as: ClusterKeyDocument.self).required)

                // The link is rejected even with a member's name, which is all that a cluster without a key checks.
                var command = ByteWriter()
                command.writeNodeAdminRequest(.leave)
                do {
                    let link = try UnauthenticatedLink(to: first.peerPort, as: "node-2")
                    link.send(.request, Frame(MessageTag.adminRequest.rawValue, command.bytes))
                    #expect((try? link.readResponse()) == nil)
                } catch {
                    // The node may close the link before it responds to the hello.
                }
                try await cluster.waitUntil("the link problem is reported") {
                    try log(of: first).contains("connected without a cluster key")
                }

                #expect(try await last.terminate(within: .seconds(30)) == 0)
                let startWithoutKey = try await last.overriding(["--cluster-key", ""]).runUntilExit()
                #expect(
                    startWithoutKey.code == 78 && startWithoutKey.output.contains("the cluster requires a cluster key"),
                    "\(startWithoutKey)"
                )

                let lacking = try last.makeReplacement().overriding(["--name", "node-4", "--cluster-key", ""])
                let wrong = try nodeWithKeys(last, other)
                for (outsider, keyDescription) in [(lacking, "no cluster key"), (wrong, "cluster key \(other.id)")] {
                    try outsider.start()
                    try await cluster.waitUntil("both sides report the reason") {
                        guard let outsiderWarnings = try? await outsider.cluster().warnings.joined() else {
                            return false
                        }
                        return try await first.cluster().warnings.joined().contains(
                            ":\(outsider.peerPort) has \(keyDescription)")
                            && outsiderWarnings.contains("has cluster key \(key.id), but")
                    }
                    #expect(try await outsider.send(.get, "/readyz").status == 503)
                    try await outsider.kill()
                }
                try await cluster.awaitHealthy(Array(cluster.nodes[..<2]))
            }
        }

        @Test func invalidKeyFileIsIgnoredAndReplacingLostKeyLosesNoTasks() async throws {
            let (lost, key) = (ClusterKey.random(), ClusterKey.random())
            try await LocalCluster.run(.init(nodes: 2, environment: ["APUS_CLUSTER_KEY": lost.line])) { cluster in
                let ids = try await cluster.nodes[0].submit(20, "sleep", #"{"milliseconds": 300}"#)
                for node in cluster.nodes { try await node.kill() }
                let nodes = try cluster.nodes.map { try nodeWithKeys($0, key) }
                for node in nodes { try node.start() }
                try await cluster.awaitHealthy(nodes)

                for (text, problem) in [
                    (String(key.line.prefix(30)), "mistyped key on line 1"), ("", "contains no key"),
                ] {
                    try writeKeyFile(text, for: nodes[0])
                    try nodes[0].signal(SIGHUP)
                    try await cluster.waitUntil("the key file problem is reported") {
                        try await nodes[1].cluster().warnings.contains {
                            $0.hasPrefix("node-1") && $0.contains(problem)
                        }
                    }
                }
                #expect(try await cluster.awaitOutcomes(of: ids, from: nodes).allSatisfy { $0.status == "completed" })
                try await reloadKeys([key], to: nodes[0], in: cluster)
                try await cluster.waitUntil("the warning has cleared") { try await nodes[1].cluster().isHealthy }
            }
        }

        @Test func privateClusterServesOnlyClientsWithItsHomeDirectory() async throws {
            let supervisor = try Supervisor()
            let home = LocalClusterDirectory(environment: ["APUS_HOME": supervisor.directory + "/home"])
            let up = try await Binary.run(["up", "2", "--private", "--ports", "auto"], home: home.path)
            let state = try home.requireState()
            for process in state.nodes.compactMap(\.process) + [state.redis?.process].compactMap(\.self) {
                try supervisor.adopt(process)
            }
            #expect(up.code == 0 && up.output.contains("results in Redis"), "\(up.output)")
            let submit = ["submit", "echo", "7", "--wait", "--node", state.nodes[1].url]
            #expect(try await Binary.run(submit, home: home.path).code == 0)
            let other = try await Binary.run(submit, home: supervisor.directory + "/other")
            #expect(other.code != 0 && other.output.contains("requires an API token"), "\(other.output)")
            #expect(other.output.contains("APUS_CLUSTER_KEY"), "the error must say how to create the first token")
            let port = try #require(state.redis).port
            let isRejected = try await pollUntil(within: .seconds(30), every: .milliseconds(20)) {
                sendRedisCommand(port: port, "KEYS *")?.hasPrefix("-NOAUTH") == true
            }
            #expect(isRejected)
            let password = try #require(try home.redisPassword(of: state))
            for process in state.nodes.compactMap(\.process) {
                #expect(try !String(contentsOfFile: "/proc/\(process.pid)/cmdline", encoding: .utf8).contains(password))
            }
            #expect(try await Binary.run(["down", "--wipe"], home: home.path).code == 0)
            #expect(!FileManager.default.fileExists(atPath: home.keyFile))
            try await supervisor.tearDown()
        }

        @Test(.enabled("requires network namespaces") { await NetworkNamespace.isAvailable })
        func unauthenticatedNodeReportsNoticeAndStaysHealthy() async throws {
            try await LocalCluster.run(.init(nodes: 2, hasNetwork: true, firstNodeArguments: ["--open", "yes"])) {
                cluster in
                let (trusting, other) = (cluster.nodes[0], cluster.nodes[1])
                try await cluster.waitUntil("there are no warnings") { try await other.cluster().isHealthy }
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
