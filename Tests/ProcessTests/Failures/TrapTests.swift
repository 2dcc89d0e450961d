import ApusAPIModel
import ApusPrimitives
import Foundation
import Testing

@testable import ApusClientCommands

extension ProcessTests {
    /// A task whose handler ends the process that runs it: `trap`, which only debug builds have.
    @Suite struct Traps {
        private static let task =
            #"{"task_type": "trap", "payload": "one", "max_retries": 1, "retry": {"backoff": "none"}}"#

        /// A trace of the stack takes seconds, in which the process stands still.
        private static let environment = ["TEST_APUS_TRAP": "1", "SWIFT_BACKTRACE": "enable=no"]

        private func expectFailures(_ cluster: LocalCluster, _ nodes: [TestNode]) async throws {
            for node in nodes {
                try await cluster.await("all of them have ended, as \(node.name) says") {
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

        /// A process is seen to have ended before its connections are closed, and until then no node can know.
        private func awaitEnd(of victim: TestNode, in cluster: LocalCluster, toldTo others: [TestNode]) async throws {
            try await cluster.await("\(victim.name) has ended") { !victim.isAlive }
            for node in others {
                try await cluster.await("\(node.name) knows what ran there") {
                    try String(contentsOfFile: node.log, encoding: .utf8).contains("a node died while running tasks")
                }
            }
        }

        /// Its owner knows that it has begun, and so does not run it as any other.
        @Test func aTaskThatWasStolenEndsOneNodeOnce() async throws {
            var options = LocalCluster.Options(ofTheFirst: ["--queues", "other"])
            options.environment = Self.environment
            try await LocalCluster.run(options) { cluster in
                _ = try await cluster.nodes[0].accept(Self.task)
                try await cluster.await("a thief has ended") { cluster.nodes.contains { !$0.isAlive } }
                let others = cluster.nodes.filter(\.isAlive)
                try await cluster.awaitHealthy(others)
                try await expectFailures(cluster, others)
                #expect(cluster.nodes.count(where: \.isAlive) == 2 && cluster.nodes[0].isAlive)
            }
        }

        /// Neither those that take the task over end by it, nor those that a client asks next, nor the node itself once it is back.
        @Test(arguments: [true, false]) func aTaskEndsOneNodeOnce(isAskedAgain: Bool) async throws {
            var options = LocalCluster.Options()
            options.environment = Self.environment
            try await LocalCluster.run(options) { cluster in
                let (victim, others) = (cluster.nodes[0], Array(cluster.nodes[1...]))
                // Its backup follows it from here on: one that does not yet hears of no start.
                _ = try await cluster.outcomes(of: [victim.submit("echo", "1").id])
                // It may end before it answers.
                let answer = try? await victim.accept(Self.task)
                try await awaitEnd(of: victim, in: cluster, toldTo: others)
                if isAskedAgain || answer == nil { for node in others { _ = try await node.accept(Self.task) } }
                try await cluster.awaitHealthy(others)
                try await expectFailures(cluster, others)

                try victim.start()
                try await cluster.awaitHealthy()
                _ = try await victim.accept(Self.task)
                try await expectFailures(cluster, cluster.nodes)
                for node in cluster.nodes { #expect(node.isAlive, "\(node.name)") }
            }
        }

        /// Nobody else knows what it ran.
        @Test func aNodeAloneEndsOnce() async throws {
            var options = LocalCluster.Options()
            (options.nodes, options.hasRedis) = (1, false)
            options.environment = Self.environment
            try await LocalCluster.run(options) { cluster in
                let node = cluster.nodes[0]
                _ = try? await node.accept(Self.task)
                try await cluster.await("the node has ended", within: .seconds(10)) { !node.isAlive }
                try node.start()
                try await cluster.awaitHealthy()
                _ = try await node.accept(Self.task)
                try await expectFailures(cluster, [node])
                #expect(node.isAlive)
            }
        }
    }
}
