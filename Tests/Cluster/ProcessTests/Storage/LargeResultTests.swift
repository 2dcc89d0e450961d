import ApusAPIModel
import ApusMutator
import ApusPrimitives
import Foundation
import Testing

@testable import ApusClientCommands

extension ProcessTests {
    /// Multi-megabyte results are stored on two nodes, and are re-replicated when a holder is lost.
    @Suite(.secondTier) struct LargeResults {
        private static let partBytes = 900_000
        private static let partCount = 10

        /// Submits a task that gathers the results of ten other tasks into a result of about 9 MB.
        private func submitTaskWithLargeResult(to cluster: LocalCluster) async throws -> TaskID {
            let text = String(repeating: "x", count: Self.partBytes)
            var parents: [TaskID] = []
            for number in 0..<Self.partCount {
                let node = cluster.nodes[number % cluster.nodes.count]
                parents.append(try await node.submit("echo", #""\#(text)""#).id)
            }
            let ids = parents.map { "\"\($0)\"" }.joined(separator: ",")
            return try await cluster.nodes[0].submit(json: #"{"task_type":"gather","depends_on":[\#(ids)]}"#).id
        }

        private func expectCompleteResult(_ id: TaskID, from nodes: [TestNode]) async throws -> TaskDocument {
            var last: TaskDocument?
            for node in nodes {
                let task = try await node.get("/api/tasks/\(id)?wait=30", as: TaskDocument.self)
                #expect(task.status == "completed", "\(task.error.map { "\($0)" } ?? "")")
                let bytes = task.result?.bytes.count ?? 0
                #expect(bytes > Self.partCount * Self.partBytes, "\(node.name) reports \(bytes) bytes")
                #expect(task.resultBytes.map(Int.init) == bytes)
                last = task
            }
            return try #require(last)
        }

        private func resultFileCount(of id: TaskID, on node: TestNode) throws -> Int {
            try FileManager.default.contentsOfDirectory(atPath: node.dataDirectory).count {
                $0.hasPrefix("result-\(id)")
            }
        }

        private func hasTwoReplicas(among nodes: [TestNode], of id: TaskID) async throws -> Bool {
            let holders = try await nodes[0].task(id).resultHolders ?? []
            return holders.count == 2 && holders.allSatisfy { name in nodes.contains { $0.name == name } }
        }

        @Test func largeResultSurvivesCrashOfEachHolder() async throws {
            try await LocalCluster.run(.init(hasRedis: false)) { cluster in
                let id = try await submitTaskWithLargeResult(to: cluster)
                let task = try await expectCompleteResult(id, from: cluster.nodes)
                let holders = try #require(task.resultHolders)
                #expect(holders.count == 2)
                for node in cluster.nodes {
                    #expect(try resultFileCount(of: id, on: node) == (holders.contains(node.name) ? 1 : 0))
                }

                // Kill each original holder in turn. The survivors must restore both replicas every time.
                for name in holders {
                    let victim = try #require(cluster.nodes.first { $0.name == name })
                    let others = cluster.nodes.filter { $0.name != name }
                    try await victim.kill()
                    let startTime = ContinuousClock.now
                    try await cluster.waitUntil("the two remaining nodes store the result") {
                        // The task may be briefly unavailable during the failover.
                        (try? await hasTwoReplicas(among: others, of: id)) ?? false
                    }
                    reportMeasurement(
                        "the result has two replicas again \(formatDuration(ContinuousClock.now - startTime)) after a holder died"
                    )
                    _ = try await expectCompleteResult(id, from: others)
                    try victim.start()
                    try await cluster.awaitHealthy()
                }
                _ = try await expectCompleteResult(id, from: cluster.nodes)
            }
        }

        @Test(.enabled("runs only with --thorough") { ProcessTests.isThorough })
        func leavingNodeHandsOverLargeResult() async throws {
            try await LocalCluster.run(.init(hasRedis: false)) { cluster in
                let id = try await submitTaskWithLargeResult(to: cluster)
                let holders = try #require(try await expectCompleteResult(id, from: [cluster.nodes[0]]).resultHolders)
                let leavingNode = try #require(cluster.nodes.first { $0.name == holders.first })
                let others = cluster.nodes.filter { $0.name != leavingNode.name }
                #expect(try await leavingNode.terminate(within: .seconds(30)) == 0)
                #expect(try resultFileCount(of: id, on: leavingNode) == 0, "nothing is left behind")
                #expect(try await hasTwoReplicas(among: others, of: id))
                _ = try await expectCompleteResult(id, from: others)
            }
        }

        @Test(.enabled("runs only with --thorough") { ProcessTests.isThorough })
        func damagedReplicaIsReplaced() async throws {
            try await LocalCluster.run(.init(hasRedis: false)) { cluster in
                let id = try await submitTaskWithLargeResult(to: cluster)
                let holders = try #require(try await expectCompleteResult(id, from: cluster.nodes).resultHolders)
                let victim = try #require(cluster.nodes.first { $0.name == holders.last })
                let name = try #require(
                    try FileManager.default.contentsOfDirectory(atPath: victim.dataDirectory).first {
                        $0.hasPrefix("result-\(id)")
                    })
                let path = victim.dataDirectory + "/" + name
                let intact = try #require(FileManager.default.contents(atPath: path))
                var damaged = intact
                damaged[intact.count / 2] ^= 4
                let file = try #require(FileHandle(forWritingAtPath: path))
                try file.seek(toOffset: UInt64(intact.count / 2))
                try file.write(contentsOf: damaged[(intact.count / 2)...(intact.count / 2)])
                try file.close()
                #expect(FileManager.default.contents(atPath: path) == damaged)

                // The node reads its own damaged replica first, but must still return the correct result.
                let startTime = ContinuousClock.now
                _ = try await expectCompleteResult(id, from: [victim])
                try await cluster.waitUntil("two nodes store an intact replica of the result") {
                    let currentHolders = try await cluster.nodes[0].task(id).resultHolders ?? []
                    let copies = cluster.nodes.filter { currentHolders.contains($0.name) }
                        .map { FileManager.default.contents(atPath: $0.dataDirectory + "/" + name) }
                    return copies == [intact, intact]
                }
                reportMeasurement(
                    "a damaged replica was replaced \(formatDuration(ContinuousClock.now - startTime)) after it was read"
                )
                _ = try await expectCompleteResult(id, from: cluster.nodes)
            }
        }

        @Test func redisStoresCompleteLargeResult() async throws {
            try await LocalCluster.run { cluster in
                let id = try await submitTaskWithLargeResult(to: cluster)
                let task = try await expectCompleteResult(id, from: cluster.nodes)
                try await cluster.waitUntil("the result is in Redis") {
                    try cluster.redis.results(of: [id], cluster: cluster.name).first?.result != nil
                }
                let stored = try #require(try cluster.redis.results(of: [id], cluster: cluster.name).first)
                #expect(stored.result?.bytes == task.result?.bytes)
            }
        }

        @Test func oversizedResultFailsPermanently() async throws {
            try await LocalCluster.run(.init(nodes: 1)) { cluster in
                let node = cluster.nodes[0]
                let text = String(repeating: "x", count: 1_000_000)
                var parents: [TaskID] = []
                for _ in 0..<18 { parents.append(try await node.submit("echo", #""\#(text)""#).id) }
                let ids = parents.map { "\"\($0)\"" }.joined(separator: ",")
                let id = try await node.submit(json: #"{"task_type":"gather","depends_on":[\#(ids)]}"#).id
                let task = try await node.get("/api/tasks/\(id)?wait=30", as: TaskDocument.self)
                #expect(task.status == "failed")
                #expect(task.error?.isRetryable == false)
                #expect(task.error?.type == "result_too_large", "\(task.error.map { "\($0)" } ?? "")")
            }
        }
    }
}
