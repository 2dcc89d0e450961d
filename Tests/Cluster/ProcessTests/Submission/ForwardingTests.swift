import ApusAPIModel
import ApusMutator
import ApusPrimitives
import HTTPTypes
import Testing

@testable import ApusClientCommands

extension ProcessTests {
    /// A node that cannot accept a task forwards it, at most one hop. If no node can accept the task, the client gets a
    /// `Retry-After` header.
    @Suite(.secondTier) struct Forwarding {
        private let longSleepPayload = #"{"seconds": 5}"#

        @Test func fullNodeForwardsSubmissions() async throws {
            try await LocalCluster.run(.init(firstNodeArguments: ["--max-queued", "5"])) { cluster in
                let full = cluster.nodes[0]
                var owners: [String: Int] = [:]
                for _ in 0..<8 { owners[try await full.submit("sleep", longSleepPayload).node, default: 0] += 1 }
                #expect(owners[full.name] == 5, "\(owners)")
                #expect(owners.values.reduce(0, +) == 8)

                let forwarded = try await full.submit("echo", "[7]")
                #expect(forwarded.node != full.name)
                #expect(forwarded.durability.level == "replicated")
                #expect(forwarded.durability.holders.first == forwarded.node)
                let done = try await cluster.awaitOutcomes(of: [forwarded.id])
                #expect(done.first?.status == "completed")
            }
        }

        @Test func drainingNodeForwardsSubmissions() async throws {
            try await LocalCluster.run { cluster in
                let draining = cluster.nodes[1]
                _ = try await draining.send(.post, "/api/cluster/drain")
                try await cluster.waitUntil("the node is draining") {
                    await !ClusterClient.isNodeReady(at: draining.url)
                }
                let accepted = try await draining.submit("echo", "1")
                #expect(accepted.node != draining.name)
                #expect(try await cluster.awaitOutcomes(of: [accepted.id]).first?.status == "completed")
            }
        }

        @Test func fullClusterResponds503WithRetryAfter() async throws {
            try await LocalCluster.run(.init(nodes: 1, firstNodeArguments: ["--max-queued", "2"])) { cluster in
                let node = cluster.nodes[0]
                for _ in 0..<2 { _ = try await node.submit("sleep", longSleepPayload) }
                let body = #"{"task_type": "echo"}"#
                let rejected = try await node.send(.post, "/api/tasks", body: body)
                #expect(rejected.status == 503)
                let headers = try await Curl.headers(of: node.url + "/api/tasks", posting: body)
                let seconds = try #require(headers["retry-after"].flatMap { Int($0) })
                #expect((1...60).contains(seconds))
            }
        }

        /// Submits nine tasks to three nodes with capacity for two each, and expects a result for each task. Repeats
        /// this through a second node.
        @Test func batchIsAcceptedUpToCapacityOfWholeCluster() async throws {
            try await LocalCluster.run(.init(nodeArguments: ["--max-queued", "2"])) { cluster in
                let task = #"{"task_type": "sleep", "payload": {"seconds": 2}}"#
                let body = "[" + Array(repeating: task, count: 9).joined(separator: ",") + "]"
                for node in cluster.nodes.prefix(2) {
                    let response = try await node.send(.post, "/api/tasks/batch", body: body)
                    #expect(response.status == 207)
                    let batch = try response.decodeSuccessBody(as: BatchDocument.self)
                    #expect(batch.accepted == 6, "\(batch)")
                    var ids: [TaskID] = []
                    for (index, result) in batch.results.enumerated() {
                        switch result {
                        case .accepted(let id):
                            #expect(index < 6, "the first ones")
                            ids.append(id)
                        case .rejected(let problem): #expect(problem.status == 503 && problem.type == "/docs#full")
                        }
                    }
                    let finished = try await cluster.awaitOutcomes(of: ids)
                    #expect(finished.allSatisfy { $0.status == "completed" })
                    #expect(Set(finished.map(\.node)).count == 3, "every node accepted its share")
                    // Finished tasks free their capacity once their outcomes are in Redis.
                    try await cluster.waitUntil("there is capacity again") {
                        try await cluster.nodes[2].cluster().members.allSatisfy {
                            $0.load.open == 0 && $0.registry.unwrittenResults == 0
                        }
                    }
                }
            }
        }

        @Test func queuedBytesLimitCausesForwardingThenRejection() async throws {
            try await LocalCluster.run(.init(nodeArguments: ["--max-queued-bytes", "200000"])) { cluster in
                let text = String(repeating: "a", count: 90_000)
                let body = #"{"task_type": "sleep", "delay": 600, "metadata": {}, "payload": {"text": "\#(text)"}}"#
                var owners: [String: Int] = [:]
                for _ in 0..<6 {
                    let response = try await cluster.nodes[0].send(.post, "/api/tasks", body: body)
                    owners[try response.decodeSuccessBody(as: AcceptedDocument.self).node, default: 0] += 1
                }
                #expect(owners == ["node-1": 2, "node-2": 2, "node-3": 2])
                #expect(try await cluster.nodes[1].send(.post, "/api/tasks", body: body).status == 503)
                let small = try await cluster.nodes[1].submit("echo", "1")
                #expect(try await cluster.awaitOutcomes(of: [small.id]).first?.status == "completed")
                #expect(try await cluster.nodes[2].cluster().queuedBytes > 540_000)
            }
        }
    }
}
