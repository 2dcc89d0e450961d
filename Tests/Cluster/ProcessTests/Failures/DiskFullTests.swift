import ApusAPIModel
import ApusMutator
import ApusPrimitives
import Foundation
import HTTPTypes
import Testing

@testable import ApusClientCommands

extension ProcessTests {
    /// With a full disk, a node rejects new tasks with an actionable error, finishes accepted tasks, and loses no data.
    @Suite(.secondTier, .enabled("requires permission to mount a small disk") { await SmallDisk.isAvailable })
    struct DiskFull {
        /// The disk size. The journal reserves two segments of 64 MiB at a time.
        private static let megabytes = 200
        /// A task with a 500 kB payload that is delayed for an hour.
        private static let largeTask =
            #"{"task_type": "echo", "delay": 3600, "payload": "\#(String(repeating: "x", count: 500_000))"}"#

        /// Submits large tasks until one is rejected. Returns the accepted IDs and the rejection.
        private func submitUntilDiskIsFull(_ node: TestNode) async throws -> (
            accepted: [TaskID], rejection: ClusterClient.Response
        ) {
            var accepted: [TaskID] = []
            while accepted.count < 2 * Self.megabytes {
                let response = try await node.send(.post, "/api/tasks", body: Self.largeTask)
                guard response.status == 202 else { return (accepted, response) }
                accepted.append(try response.decodeSuccessBody(as: AcceptedDocument.self).id)
            }
            throw HarnessError("\(accepted.count) tasks fit on a disk of \(Self.megabytes) MB")
        }

        @Test func nodeWithFullDiskRejectsNewTasksKeepsRunningAndRecovers() async throws {
            try await LocalCluster.run(.init(nodes: 1, hasRedis: false, smallDiskMegabytes: Self.megabytes)) {
                cluster in
                let node = cluster.nodes[0]
                let disk = try #require(cluster.smallDisk)
                // An unrelated file fills most of the disk.
                let ballast = disk.hostPath + "/ballast"
                try Data(count: try disk.freeBytes - (8 << 20)).write(to: URL(filePath: ballast))

                let running = try await node.submit("sleep", #"{"seconds": 4, "count_file": "runs.txt"}"#)
                try await cluster.waitUntil("the task is running") { try cluster.runs().count == 1 }
                let queued = try await node.submit(20, "sleep", #"{"milliseconds": 200}"#)
                let (accepted, rejection) = try await submitUntilDiskIsFull(node)
                reportMeasurement("disk full after \(accepted.count) tasks of half a megabyte")
                #expect(rejection.status == 507)
                let problem = try rejection.decodeBodyIgnoringStatus(as: ProblemDocument.self)
                #expect(problem.detail.contains("node-1"), "the message names the node: \(problem.detail)")
                #expect(
                    problem.detail.contains(node.dataDirectory),
                    "the message names the full directory: \(problem.detail)")
                // All accepted tasks must still run.
                let done = try await cluster.awaitOutcomes(of: queued + [running.id])
                #expect(done.allSatisfy { $0.status == "completed" })
                try await cluster.awaitStatus(at: node, containing: "the disk of node-1 is full", "free up disk space")
                #expect(try await node.send(.post, "/api/tasks", body: Self.largeTask).status == 507)

                try FileManager.default.removeItem(atPath: ballast)
                let startTime = ContinuousClock.now
                var more: [TaskID] = []
                try await cluster.waitUntil("the node accepts tasks again without intervention", within: .seconds(10)) {
                    let response = try await node.send(.post, "/api/tasks", body: #"{"task_type": "echo"}"#)
                    guard response.status == 202 else { return false }
                    more.append(try response.decodeSuccessBody(as: AcceptedDocument.self).id)
                    return true
                }
                reportMeasurement(
                    "tasks are accepted again \(formatDuration(ContinuousClock.now - startTime)) after space is freed")
                _ = try await cluster.awaitOutcomes(of: more)

                try await node.kill()
                try node.start()
                try await cluster.awaitHealthy()
                for id in accepted { #expect(try await node.task(id).status == "scheduled", "\(id)") }
                for task in done { #expect(isSameOutcome(try await node.task(task.id), task)) }
            }
        }

        /// A node reserves disk space for future views, as it does for running tasks.
        @Test func nodeWithFullDiskInstallsViewsAndRestarts() async throws {
            try await LocalCluster.run(.init(smallDiskMegabytes: Self.megabytes)) { cluster in
                let (node, other) = (cluster.nodes[0], cluster.nodes[2])
                let disk = try #require(cluster.smallDisk)
                let ballast = disk.hostPath + "/ballast"
                // The node could allocate a block after the free space is measured, so write until the disk is full
                // instead.
                try Data().write(to: URL(filePath: ballast))
                let file = try FileHandle(forWritingTo: URL(filePath: ballast))
                #expect(throws: (any Error).self) { try file.write(contentsOf: Data(count: Self.megabytes << 20)) }
                try file.close()
                #expect(try disk.freeBytes == 0)
                for _ in 0..<3 {
                    try await other.kill()
                    try await cluster.awaitHealthy(Array(cluster.nodes.prefix(2)))
                    try other.start()
                    try await cluster.awaitHealthy()
                }
                try await node.kill()
                try node.start()
                try await cluster.awaitHealthy()
                try await cluster.awaitStatus(at: other, containing: "node-1 has no disk space", "free up disk space")
            }
        }

        @Test(.enabled("runs only with --thorough") { ProcessTests.isThorough })
        func nodeWithFullDiskForwardsTasksToPeers() async throws {
            try await LocalCluster.run(.init(smallDiskMegabytes: Self.megabytes)) { cluster in
                let node = cluster.nodes[0]
                let disk = try #require(cluster.smallDisk)
                let ballast = disk.hostPath + "/ballast"
                try Data(count: try disk.freeBytes - (8 << 20)).write(to: URL(filePath: ballast))
                var ids: [TaskID] = []
                try await cluster.waitUntil("another node owns the tasks submitted to this node", within: .seconds(60))
                {
                    let accepted = try await node.send(.post, "/api/tasks", body: Self.largeTask)
                        .decodeSuccessBody(as: AcceptedDocument.self)
                    ids.append(accepted.id)
                    return accepted.node != node.name
                }
                let small = try await cluster.nodes[1].submit(100, "echo", "1")
                let tasks = try await cluster.awaitOutcomes(of: small)
                #expect(tasks.allSatisfy { $0.status == "completed" })
                // The full node cannot serve as a secondary either, so the other nodes must stop using it.
                try await cluster.waitUntil("the full node is no longer a secondary", within: .seconds(30)) {
                    var isSecondary = false
                    for other in cluster.nodes.dropFirst() {
                        let accepted = try await other.send(.post, "/api/tasks", body: Self.largeTask)
                            .decodeSuccessBody(as: AcceptedDocument.self)
                        ids.append(accepted.id)
                        isSecondary = isSecondary || accepted.durability.holders.contains(node.name)
                    }
                    return !isSecondary
                }
                try FileManager.default.removeItem(atPath: ballast)
                try await cluster.awaitHealthy(within: .seconds(20))
                try await cluster.waitUntil("the node accepts tasks again without intervention", within: .seconds(10)) {
                    try await node.submit("echo", "1").node == node.name
                }
                for id in ids { #expect(try await node.task(id).status == "scheduled") }
            }
        }
    }
}
