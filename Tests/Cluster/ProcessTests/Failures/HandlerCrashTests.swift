import ApusAPIModel
import ApusMutator
import ApusPrimitives
import Foundation
import Testing

@testable import ApusClientCommands

extension ProcessTests {
    /// Tasks whose handler crashes the process. They use the `trap` task type, which exists only in debug builds.
    @Suite(.secondTier) struct HandlerCrashes {
        private static let task =
            #"{"task_type": "trap", "payload": "one", "max_retries": 1, "retry": {"backoff": "none"}}"#

        /// Backtraces are disabled because collecting one freezes the process for seconds.
        private static let environment = ["TEST_APUS_TRAP": "1", "SWIFT_BACKTRACE": "enable=no"]

        private func expectFailures(_ cluster: LocalCluster, _ nodes: [TestNode]) async throws {
            for node in nodes {
                try await cluster.waitUntil("\(node.name) reports that all tasks have finished") {
                    guard
                        let page = try? await node.get("/api/tasks?task_type=trap&limit=100", as: TaskListDocument.self)
                    else { return false }
                    return page.tasks.allSatisfy { isFinalStatus($0.status) }
                }
            }
            let tasks = try await nodes[0].get("/api/tasks?task_type=trap&limit=100", as: TaskListDocument.self).tasks
            #expect(!tasks.isEmpty)
            for task in tasks {
                #expect(task.status == "failed" && task.error?.type == "process_ended", "\(task)")
                #expect(
                    task.error?.message.contains("signal") == true && task.error?.message.contains("planted") == true)
            }
        }

        /// Waits until `victim` has exited and the other nodes have logged the crash. A process can appear dead before
        /// its connections close, which is when peers notice.
        private func awaitCrash(of victim: TestNode, in cluster: LocalCluster, detectedBy others: [TestNode])
            async throws
        {
            try await cluster.waitUntil("\(victim.name) has ended") { !victim.isAlive }
            for node in others {
                try await cluster.waitUntil("\(node.name) knows which tasks ran on the crashed node") {
                    try String(contentsOfFile: node.log, encoding: .utf8).contains("a node died while running tasks")
                }
            }
        }

        /// The owner knows that the task had started on the crashed node, so it isolates the next attempt.
        @Test func stolenCrashingTaskKillsOnlyOneNodeOnce() async throws {
            var options = LocalCluster.Options(firstNodeArguments: ["--queues", "other"])
            options.environment = Self.environment
            try await LocalCluster.run(options) { cluster in
                _ = try await cluster.nodes[0].submit(json: Self.task)
                try await cluster.waitUntil("a thief has exited") { cluster.nodes.contains { !$0.isAlive } }
                let others = cluster.nodes.filter(\.isAlive)
                try await cluster.awaitHealthy(others)
                try await expectFailures(cluster, others)
                #expect(cluster.nodes.count(where: \.isAlive) == 2 && cluster.nodes[0].isAlive)
            }
        }

        /// The task must not crash the node that takes it over, the nodes to which it is resubmitted, or the original
        /// node after its restart.
        @Test(arguments: [true, false]) func crashingTaskKillsOnlyOneNodeOnce(isResubmitted: Bool) async throws {
            var options = LocalCluster.Options()
            options.environment = Self.environment
            try await LocalCluster.run(options) { cluster in
                let (victim, others) = (cluster.nodes[0], Array(cluster.nodes[1...]))
                // Completing a task ensures that the secondary is in sync. Otherwise it would not learn that the
                // next task has started.
                _ = try await cluster.awaitOutcomes(of: [victim.submit("echo", "1").id])
                // The node may crash before it responds.
                let response = try? await victim.submit(json: Self.task)
                try await awaitCrash(of: victim, in: cluster, detectedBy: others)
                if isResubmitted || response == nil {
                    for node in others { _ = try await node.submit(json: Self.task) }
                }
                try await cluster.awaitHealthy(others)
                try await expectFailures(cluster, others)

                try victim.start()
                try await cluster.awaitHealthy()
                _ = try await victim.submit(json: Self.task)
                try await expectFailures(cluster, cluster.nodes)
                for node in cluster.nodes { #expect(node.isAlive, "\(node.name)") }
            }
        }

        /// With no peers, the node itself must record which task was running.
        @Test func crashingTaskKillsSingleNodeOnlyOnce() async throws {
            var options = LocalCluster.Options()
            (options.nodes, options.hasRedis) = (1, false)
            options.environment = Self.environment
            try await LocalCluster.run(options) { cluster in
                let node = cluster.nodes[0]
                _ = try? await node.submit(json: Self.task)
                try await cluster.waitUntil("the node has exited", within: .seconds(10)) { !node.isAlive }
                try node.start()
                try await cluster.awaitHealthy()
                _ = try await node.submit(json: Self.task)
                try await expectFailures(cluster, [node])
                #expect(node.isAlive)
            }
        }
    }
}
