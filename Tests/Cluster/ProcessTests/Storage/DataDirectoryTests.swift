import ApusAPIModel
import ApusMutator
import ApusPrimitives
import Foundation
import Testing

@testable import ApusClientCommands

extension ProcessTests {
    /// Startup with a modified or damaged data directory. A node repairs what its peers or a second copy can restore.
    /// For any other problem, the node exits with an error that explains the fix.
    @Suite(.secondTier) struct DataDirectory {
        /// Returns the paths of the journal segments, oldest first.
        private func segments(of node: TestNode) throws -> [String] {
            try FileManager.default.contentsOfDirectory(atPath: node.dataDirectory).filter { $0.hasPrefix("journal-") }
                .sorted()
                .map { node.dataDirectory + "/" + $0 }
        }

        private func contents(_ path: String) throws -> Data { try Data(contentsOf: URL(filePath: path)) }

        /// Returns the segment's length without the trailing zeros that a killed node leaves.
        private func lengthWithoutPadding(_ bytes: Data) -> Int { bytes.lastIndex { $0 != 0 }.map { $0 + 1 } ?? 0 }

        /// Expects the node to exit with an error code, without crashing, and to print all `phrases`.
        private func expectStartupFailure(of node: TestNode, containing phrases: String...) async throws {
            let (code, output) = try await node.runUntilExit()
            #expect(code != 0 && code < 128, "the node rejects the directory without crashing: \(code)\n\(output)")
            for phrase in phrases { #expect(output.contains(phrase), "`\(phrase)` is missing:\n\(output)") }
        }

        @Test func dataDirectoryOfAnotherNodeClusterOrVersionIsRejected() async throws {
            try await LocalCluster.run(.init(nodes: 1, hasRedis: false)) { cluster in
                let node = cluster.nodes[0]
                _ = try await cluster.awaitOutcomes(of: try await node.submit(20, "echo", "1"))
                // Start a second process on the same directory while the first is still running.
                let twin = node.overriding([
                    "--http", "127.0.0.1:1", "--peer", "127.0.0.1:2", "--gossip", "127.0.0.1:2",
                ])
                try await expectStartupFailure(of: twin, containing: "in use")
                try await node.kill()

                try await expectStartupFailure(
                    of: node.overriding(["--name", "node-9"]), containing: "node-1", "--name")
                try await expectStartupFailure(
                    of: node.overriding(["--cluster", "elsewhere"]), containing: "test", "--cluster")

                let identity = node.dataDirectory + "/node"
                let text = try String(contentsOfFile: identity, encoding: .utf8)
                func writeIdentity(_ text: String) throws {
                    for path in [identity, identity + ".copy"] {
                        try text.write(toFile: path, atomically: true, encoding: .utf8)
                    }
                }
                try writeIdentity("apus 99\n")
                try await expectStartupFailure(of: node, containing: "format 99", "upgrade Apus")
                try writeIdentity(text)

                let view = node.dataDirectory + "/view"
                let record = try contents(view)
                for path in [view, view + ".copy"] { try FileManager.default.removeItem(atPath: path) }
                try await expectStartupFailure(of: node, containing: "`view` is missing", "apus journal repair")
                try record.write(to: URL(filePath: view))
                try node.start()
                try await cluster.awaitHealthy()
            }
        }

        @Test func damagedJournalIsReportedAndMovedAsideByAnOperator() async throws {
            try await LocalCluster.run { cluster in
                let node = cluster.nodes[2]
                var ids: [TaskID] = []
                for other in cluster.nodes {
                    ids += try await other.submit(
                        Array(repeating: #"{"task_type": "echo", "delay": 3600, "payload": "something"}"#, count: 100))
                }
                ids += try await node.submit(100, "echo", "2")
                _ = try await cluster.awaitOutcomes(of: ids.suffix(100).map { $0 })
                try await node.kill()
                let segment = try #require(try segments(of: node).first)
                var bytes = try contents(segment)
                // Corrupt the middle of the segment, so that synced records follow the damage.
                bytes[lengthWithoutPadding(bytes) / 3] ^= 1
                try bytes.write(to: URL(filePath: segment))
                let name = URL(filePath: segment).lastPathComponent

                let inspection = try await Binary.run(
                    ["journal", "inspect", node.dataDirectory], home: node.dataDirectory + "-home")
                #expect(inspection.code == 1 && inspection.output.contains("\(name) offset"), "\(inspection)")
                let unconfirmed = try await Binary.run(
                    ["journal", "repair", node.dataDirectory], home: node.dataDirectory + "-home")
                #expect(unconfirmed.code == 1 && unconfirmed.output.contains("--yes"), "\(unconfirmed)")
                #expect(try contents(segment) == bytes, "nothing is changed without --yes")
                let repaired = try await Binary.run(
                    ["journal", "repair", node.dataDirectory, "--yes"], home: node.dataDirectory + "-home")
                #expect(repaired.code == 0, "\(repaired)")

                try node.start()
                try await cluster.awaitHealthy()
                // The repaired node holds replicas again, so all tasks survive the loss of another node.
                try await cluster.nodes[0].kill()
                let survivors = [cluster.nodes[1], node]
                try await cluster.awaitHealthy(survivors)
                var missing: [String] = []
                let deadline = ContinuousClock.now + .seconds(10)
                for id in ids {
                    var response = try await node.send(.get, "/api/tasks/\(id)")
                    // The node responds with 503 until every node has learned of the failover.
                    while response.status == 503, ContinuousClock.now < deadline {
                        response = try await node.send(.get, "/api/tasks/\(id)")
                    }
                    if response.status != 200 { missing.append("\(id): \(response.problem)") }
                }
                #expect(missing.isEmpty, "\(missing.count) of \(ids.count): \(missing.prefix(2))")
                #expect(try await node.cluster().lost == 0)
            }
        }

        enum TailDamage: String, CaseIterable {
            case garbage, zeros, cut
        }

        @Test(arguments: TailDamage.allCases)
        func incompleteWriteIsTruncatedAndLogged(_ tail: TailDamage) async throws {
            try await LocalCluster.run { cluster in
                let node = cluster.nodes[1]
                let ids = try await node.submit(200, "echo", #""kept""#)
                _ = try await cluster.awaitOutcomes(of: ids)
                try await node.kill()
                // Pick the last segment with records, because an empty preallocated segment may follow it.
                let segment = try #require(try segments(of: node).last { try contents($0).count > 128 })
                var bytes = try contents(segment)
                switch tail {
                case .garbage: bytes += (0..<100).map { _ in UInt8.random(in: 0...255) }
                case .zeros: bytes += [UInt8](repeating: 0, count: 5000)
                case .cut: bytes.resetBytes(in: lengthWithoutPadding(bytes) - 7..<bytes.count)
                }
                try bytes.write(to: URL(filePath: segment))
                let before = try node.logLength
                try node.start()
                try await cluster.awaitHealthy()
                let log = try contents(node.log).dropFirst(before)
                let text = String(decoding: log, as: UTF8.self)
                let isLogged = text.contains(URL(filePath: segment).lastPathComponent)
                #expect(
                    isLogged == (tail != .zeros), "the output reports the truncated bytes, excluding padding:\n\(text)")
                let tasks = try await cluster.awaitOutcomes(of: ids)
                #expect(tasks.allSatisfy { $0.status == "completed" && $0.result?.text == #""kept""# })
            }
        }
    }
}
