import ApusAPIModel
import ApusMutator
import ApusPrimitives
import Foundation
import Testing

@testable import ApusClientCommands

extension ProcessTests {
    /// Idempotency keys and ordering keys on real nodes, with concurrent submissions, a crash and a rejoin.
    @Suite(.secondTier) struct TaskKeys {
        private struct SubmissionResult: Hashable {
            var id: TaskID
            var status: UInt
            var isReplayed: Bool
        }

        private func submit(_ key: String, at node: TestNode, order: String? = nil) async throws
            -> SubmissionResult
        {
            let ordering = order.map { ", \"ordering_key\": \"\($0)\"" } ?? ""
            let body =
                "{\"task_type\": \"sleep\", \"payload\": {\"seconds\": 0.05}, "
                + "\"idempotency_key\": \"\(key)\"\(ordering)}"
            let response = try await node.send(.post, "/api/tasks", body: body)
            guard response.status == 202 || response.status == 200 else {
                throw HarnessError(
                    "\(key) at \(node.name): \(response.status) \(String(decoding: response.body, as: UTF8.self))")
            }
            let id = try JSONDecoder().decode(IDResponse.self, from: Data(response.body)).id
            return SubmissionResult(id: id, status: response.status, isReplayed: response.status == 200)
        }

        private struct IDResponse: Decodable { var id: TaskID }

        /// Submits each key to two nodes concurrently, and expects exactly one task per key. Returns the task ID for
        /// each key.
        private func submitConcurrently(_ keys: [String], _ a: TestNode, _ b: TestNode) async throws -> [String: TaskID]
        {
            var ids: [String: TaskID] = [:]
            for key in keys {
                async let first = submit(key, at: a)
                async let second = submit(key, at: b)
                let (one, other) = try await (first, second)
                #expect(one.id == other.id, "\(key)")
                #expect([one, other].count { !$0.isReplayed } == 1, "\(key) is accepted once")
                ids[key] = one.id
            }
            return ids
        }

        @Test func idempotencyKeyCreatesOneTaskDespiteRacesCrashAndRejoin() async throws {
            try await LocalCluster.run { cluster in
                let (a, b, c) = (cluster.nodes[0], cluster.nodes[1], cluster.nodes[2])
                var ids = try await submitConcurrently((0..<40).map { "first-\($0)" }, a, b)

                let other = try await c.send(
                    .post, "/api/tasks",
                    body: "{\"task_type\": \"sleep\", \"payload\": {\"seconds\": 9}, \"idempotency_key\": \"first-0\"}")
                #expect(other.status == 422)

                try await a.kill()
                // Repeated submissions must succeed even if the failover has not happened yet.
                for (key, id) in ids.sorted(by: { $0.key < $1.key }) {
                    let result = try await submit(key, at: c)
                    #expect(result.isReplayed && result.id == id, "\(key) after the crash")
                }
                ids.merge(try await submitConcurrently((0..<40).map { "second-\($0)" }, b, c)) { $1 }

                try a.start()
                try await cluster.awaitHealthy()
                try await cluster.waitUntil("the restarted node is the home of some keys") {
                    let document = try await b.cluster()
                    return document.members.count == 3
                }
                for (key, id) in ids.sorted(by: { $0.key < $1.key }) {
                    let result = try await submit(key, at: a)
                    #expect(result.isReplayed && result.id == id, "\(key) after the join")
                }
                _ = try await submitConcurrently((0..<40).map { "third-\($0)" }, a, c)
            }
        }

        @Test func tasksWithSameOrderingKeyRunInOrderAcrossNodesAndFailover() async throws {
            try await LocalCluster.run { cluster in
                var ids: [TaskID] = []
                for number in 0..<60 {
                    let node = cluster.nodes[number % 3 == 0 && number > 20 ? 1 : number % 3]
                    ids.append(
                        try await submit(
                            "order-\(number)",
                            at: number > 20 && node.name == cluster.nodes[0].name ? cluster.nodes[2] : node,
                            order: "o"
                        ).id)
                    if number == 20 { try await cluster.nodes[0].kill() }
                }
                var last: Timestamp?
                for id in ids {
                    let task = try await cluster.nodes[1].get("/api/tasks/\(id)?wait=30", as: TaskDocument.self)
                    #expect(task.status == "completed")
                    let started = try #require(task.startedAt)
                    if let last { #expect(started >= last, "\(id) started before its predecessor finished") }
                    last = task.finishedAt
                }
            }
        }
    }
}
