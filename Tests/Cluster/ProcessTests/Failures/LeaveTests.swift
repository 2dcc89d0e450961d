import ApusAPIModel
import ApusMutator
import ApusPrimitives
import Foundation
import Testing

@testable import ApusClientCommands

extension ProcessTests {
    /// On SIGTERM, a node hands over its tasks and leaves without interrupting any of them.
    @Suite(.secondTier) struct Leave {
        @Test func gracefulLeaveInterruptsNoTasks() async throws {
            try await LocalCluster.run { cluster in
                let leavingNode = cluster.nodes[0]
                let others = [cluster.nodes[1], cluster.nodes[2]]
                let ids = try await leavingNode.submit(
                    300, "sleep", #"{"milliseconds": 100, "count_file": "runs.txt"}"#)
                try await cluster.waitUntil("the node is running some of the tasks") {
                    try cluster.runs().contains { $0.node == leavingNode.name }
                }
                let startTime = ContinuousClock.now
                #expect(try await leavingNode.terminate(within: .seconds(30)) == 0)
                reportMeasurement("a node with 300 tasks left after \(formatDuration(ContinuousClock.now - startTime))")

                let tasks = try await cluster.awaitOutcomes(of: ids, from: others)
                #expect(tasks.count == 300)
                let tasksByOutcome = Dictionary(
                    grouping: tasks, by: { "\($0.status), attempt \($0.attempt), \($0.interruptions) interruptions" })
                #expect(
                    Array(tasksByOutcome.keys) == ["completed, attempt 1, 0 interruptions"],
                    "\(tasksByOutcome.mapValues(\.count))")
                let runs = try cluster.runs()
                #expect(runs.count == 300, "every task was run once")
                #expect(Set(runs.map(\.task)).count == 300)

                try await cluster.awaitHealthy(others, within: .seconds(10))
                let state = try await others[0].cluster().members.first { $0.name == leavingNode.name }?.state
                #expect(state == nil || state == "left", "the node was not declared dead: \(state ?? "")")
            }
        }

        @Test func singleNodeExitsCleanlyOnSIGTERM() async throws {
            try await LocalCluster.run(.init(nodes: 1)) { cluster in
                let ids = try await cluster.nodes[0].submit(20, "echo", "1")
                _ = try await cluster.awaitOutcomes(of: ids)
                #expect(try await cluster.nodes[0].terminate(within: .seconds(30)) == 0)
            }
        }

        @Test func secondSIGTERMStopsNodeImmediately() async throws {
            try await LocalCluster.run(.init(nodes: 1, slots: 1)) { cluster in
                let node = cluster.nodes[0]
                // The node has to wait for this task, because no other node can take it over.
                _ = try await node.submit("sleep", #"{"seconds": 25, "count_file": "runs.txt"}"#)
                try await cluster.waitUntil("the task is running") { try !cluster.runs().isEmpty }
                try node.signal(SIGTERM)
                // Only a response proves that the node has handled the signal. Two pending signals merge into one.
                try await cluster.waitUntil("the node is leaving") {
                    try await node.send(.get, "/readyz").status == 503
                }
                #expect(try await node.terminate(within: .seconds(10)) == 128 + SIGTERM)
            }
        }
    }
}
