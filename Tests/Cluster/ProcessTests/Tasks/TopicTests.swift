import ApusAPIModel
import ApusMutator
import ApusPrimitives
import Foundation
import Testing

@testable import ApusClientCommands

extension ProcessTests {
    /// Topics on real nodes. A message creates exactly one task per subscription, even if it is published repeatedly,
    /// to different nodes, or across a crash.
    @Suite(.secondTier) struct Topics {
        private func subscribe(_ name: String, to topic: String, at node: TestNode) async throws {
            let response = try await node.send(
                .put, "/api/subscriptions/\(name)",
                body: "{\"topic\": \"\(topic)\", \"task\": {\"task_type\": \"echo\", \"queue\": \"\(name)\"}}")
            #expect(response.status == 201)
        }

        private func publish(
            _ key: String, on topic: String, at node: TestNode
        ) async throws -> (message: PublishedDocument, isReplayed: Bool) {
            let response = try await node.send(
                .post, "/api/topics/\(topic)",
                body: "{\"payload\": {\"message\": \"\(key)\"}, \"idempotency_key\": \"\(key)\"}")
            guard response.status == 202 || response.status == 200 else {
                throw HarnessError("\(key): \(response.status) \(String(decoding: response.body, as: UTF8.self))")
            }
            return (try response.decodeSuccessBody(as: PublishedDocument.self), response.status == 200)
        }

        @Test func messageCreatesOneTaskPerSubscriptionDespiteCrash() async throws {
            try await LocalCluster.run { cluster in
                let (a, b, c) = (cluster.nodes[0], cluster.nodes[1], cluster.nodes[2])
                try await subscribe("billing", to: "orders.*.paid", at: a)
                try await subscribe("audit", to: "#", at: b)
                try await subscribe("stock", to: "stock.#", at: c)
                try await cluster.waitUntil("all nodes know all subscriptions") {
                    for node in [a, b, c] {
                        let all = try await node.get("/api/subscriptions", as: SubscriptionsDocument.self)
                        guard all.subscriptions.map(\.name) == ["audit", "billing", "stock"] else { return false }
                    }
                    return true
                }
                var messages: [String: PublishedDocument] = [:]
                for number in 0..<20 {
                    let key = "m\(number)"
                    async let first = publish(key, on: "orders.eu.paid", at: a)
                    async let second = publish(key, on: "orders.eu.paid", at: b)
                    let (one, other) = try await (first, second)
                    #expect(one.message == other.message, "\(key)")
                    #expect(one.isReplayed != other.isReplayed, "\(key) is published once")
                    #expect(one.message.tasks.map(\.subscription) == ["audit", "billing"])
                    messages[key] = one.message
                }
                for queue in ["billing", "audit"] {
                    let page = try await c.get("/api/tasks?queue=\(queue)&limit=100", as: TaskListDocument.self)
                    #expect(page.tasks.count == messages.count, "\(queue)")
                }
                try await a.kill()
                for (key, message) in messages.sorted(by: { $0.key < $1.key }) {
                    let again = try await publish(key, on: "orders.eu.paid", at: c)
                    #expect(again.isReplayed && again.message == message, "\(key) after the crash")
                }
                for message in messages.values {
                    for task in message.tasks {
                        let done = try await b.get("/api/tasks/\(task.id)?wait=20", as: TaskDocument.self)
                        #expect(done.status == "completed" && done.queue == task.subscription)
                        #expect(done.metadata == ["subscription": task.subscription, "topic": "orders.eu.paid"])
                    }
                }
            }
        }
    }
}
