import ApusAPIModel
import ApusMutator
import ApusPrimitives
import Foundation
import Testing

@testable import ApusClientCommands

extension ProcessTests {
    /// A node is suspended for ten seconds. After it resumes, it must discover that other nodes have taken over its
    /// tasks.
    @Suite(.secondTier) struct Pause {
        @Test func pausedNodeLosesNoTasksAndRejoins() async throws {
            try await LocalCluster.run { cluster in
                let pausedNode = cluster.nodes[2]
                let others = [cluster.nodes[0], cluster.nodes[1]]
                let payload = #"{"milliseconds": 100, "count_file": "runs.txt"}"#
                var ids: [TaskID] = []
                for node in cluster.nodes { ids += try await node.submit(100, "sleep", payload) }
                func runCountOfPausedNode() throws -> Int { try cluster.runs().count { $0.node == pausedNode.name } }
                let completed = try await cluster.awaitCompletedTasks(perNode: 4)
                // Suspend the node in the middle of its handlers. If it stopped after a handler was allowed to start
                // but before the handler logged its start, the test could not determine whether the task was running.
                let count = try runCountOfPausedNode()
                try await cluster.waitUntil("the node starts more tasks") { try runCountOfPausedNode() > count }
                try await Task.sleep(for: .milliseconds(30))
                try pausedNode.signal(SIGSTOP)
                let pauseTime = ContinuousClock.now
                // Only tasks that have started by now may run twice. A task that the node starts after resuming must
                // not also run elsewhere.
                let runsBeforePause = Set(try cluster.runs())
                let tasks = try await cluster.awaitOutcomes(of: ids, from: others, within: .seconds(60))
                #expect(tasks.allSatisfy { $0.status == "completed" })

                // Stay suspended far beyond every failure detection timeout.
                try await Task.sleep(until: pauseTime + .seconds(10))
                try pausedNode.signal(SIGCONT)
                try await cluster.awaitHealthy(within: .seconds(30))

                // Late reports from the resumed node must not change recorded outcomes.
                let outcomes = Dictionary(uniqueKeysWithValues: tasks.map { ($0.id, $0) })
                for id in ids {
                    let before = try #require(outcomes[id])
                    for node in cluster.nodes {
                        let after = try await node.task(id)
                        #expect(after.status == "completed")
                        #expect(after.finishedAt == before.finishedAt)
                        #expect(after.worker == before.worker)
                        #expect(after.result == before.result)
                    }
                }
                let runs = try cluster.runs()
                let reruns = Dictionary(grouping: runs, by: \.task).values.filter { $0.count > 1 }
                let interrupted = reruns.filter {
                    $0.contains { $0.node == pausedNode.name && runsBeforePause.contains($0) }
                }
                #expect(interrupted.count == reruns.count, "only the tasks that the node was running are rerun")
                #expect(try cluster.repeatedRuns(of: completed) == [], "a completed task ran again")
                #expect(Set(runs.map { "\($0.task) \($0.token)" }).count == runs.count, "a token was used twice")
                let discarded = try await cluster.nodes[0].cluster().members.reduce(0) {
                    $0 + Int($1.duplicatesDiscarded ?? 0)
                }
                reportMeasurement("pause of 10 s: \(reruns.count) tasks run again, \(discarded) duplicates discarded")

                let more = try await pausedNode.submit(50, "echo", "1")
                let last = try await cluster.awaitOutcomes(of: more, from: others)
                #expect(last.allSatisfy { $0.status == "completed" })
            }
        }

        /// The node's old ledger still has tasks under its new owner, so the resumed node needs a new ledger.
        @Test func resumedNodeOwnsNewTasksWhileItsOldTasksRunElsewhere() async throws {
            try await LocalCluster.run { cluster in
                let pausedNode = cluster.nodes[2]
                // Submit more tasks than can finish before the node resumes.
                let ids = try await pausedNode.submit(600, "sleep", #"{"milliseconds": 200}"#)
                try pausedNode.signal(SIGSTOP)
                try await cluster.waitUntil("the node's ledger has failed over", within: .seconds(10)) {
                    try await cluster.nodes[0].cluster().failovers.contains { $0.from == pausedNode.name }
                }
                try pausedNode.signal(SIGCONT)
                try await cluster.waitUntil("the node accepts its own tasks again", within: .seconds(10)) {
                    guard await ClusterClient.isNodeReady(at: pausedNode.url) else { return false }
                    return try await pausedNode.submit("echo", "1").node == pausedNode.name
                }
                let open = try await cluster.nodes[0].cluster().members.reduce(0) { $0 + Int($1.load.open) }
                #expect(open > 0, "the failed-over tasks were still unfinished")
                let tasks = try await cluster.awaitOutcomes(of: ids, from: cluster.nodes, within: .seconds(60))
                #expect(tasks.allSatisfy { $0.status == "completed" })
            }
        }
    }
}
