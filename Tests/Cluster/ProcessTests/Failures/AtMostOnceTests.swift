import ApusAPIModel
import ApusMutator
import ApusPrimitives
import Testing

@testable import ApusClientCommands

extension ProcessTests {
    /// With `delivery: at_most_once`, a task that may have started never starts again unless a client retries it
    /// explicitly.
    @Suite(.secondTier) struct AtMostOnce {
        @Test func interruptedTaskFailsAndRunsAgainOnlyAfterManualRetry() async throws {
            try await LocalCluster.run(.init(slots: 1, hasRedis: false)) { cluster in
                let file = #""count_file": "runs.txt""#
                let task =
                    "{\"task_type\": \"sleep\", \"delivery\": \"at_most_once\", \"max_retries\": 5, "
                    + "\"payload\": {\"seconds\": 30, \(file)}}"
                let id = try await cluster.nodes[0].submit([task])[0]
                try await cluster.waitUntil("the task is running") { try cluster.runs().count == 1 }
                let workerName = try #require(try cluster.runs().first?.node)
                let worker = try #require(cluster.nodes.first { $0.name == workerName })
                let others = cluster.nodes.filter { $0.name != workerName }
                try await worker.kill()
                try await cluster.awaitHealthy(others, within: .seconds(15))

                let finished = try #require(try await cluster.awaitOutcomes(of: [id], from: others).first)
                #expect(finished.status == "failed")
                #expect(finished.error?.type == "interrupted")
                #expect(finished.error?.isRetryable == false)
                #expect(try cluster.runs().count == 1, "the task started once")

                // Restarting the killed node with its stale state must not change the outcome.
                try worker.start()
                try await cluster.awaitHealthy(within: .seconds(15))
                #expect(try await worker.task(id).status == "failed")
                #expect(try cluster.runs().count == 1)

                let again = try await others[1].send(.post, "/api/tasks/\(id)/retry").decodeSuccessBody(
                    as: TaskDocument.self)
                #expect(again.run == 2)
                try await cluster.waitUntil("the new run has started") { try cluster.runs().count == 2 }
                let cancelled = try await others[0].send(.delete, "/api/tasks/\(id)")
                #expect([200, 202].contains(cancelled.status))
                let last = try #require(try await cluster.awaitOutcomes(of: [id], from: others).first)
                #expect(last.status == "cancelled")
                #expect(try cluster.runs().count == 2)
            }
        }

        /// The task is not retried automatically, despite `max_retries`.
        @Test func failedTaskIsNotRetriedAndReturns410AfterPurge() async throws {
            try await LocalCluster.run(.init(hasRedis: false)) { cluster in
                let task = #"{"task_type": "fail", "delivery": "at_most_once", "max_retries": 3, "payload": {}}"#
                let ids = try await cluster.nodes[0].submit([task]) + (try await cluster.nodes[2].submit([task]))
                for finished in try await cluster.awaitOutcomes(of: ids) {
                    #expect(finished.status == "failed")
                    #expect(finished.attempt == 1)
                }
                _ = try await cluster.nodes[1].send(.post, "/api/dead-letters/purge")
                for (id, node) in zip(ids, cluster.nodes) {
                    let gone = try await node.send(.get, "/api/tasks/\(id)")
                    #expect(gone.status == 410, "the task exists and has finished")
                }
                let unknownID = TaskID(high: ids[0].high, low: ids[0].low ^ 1)
                #expect(try await cluster.nodes[0].send(.get, "/api/tasks/\(unknownID)").status == 404)
            }
        }
    }
}
