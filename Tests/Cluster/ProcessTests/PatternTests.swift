import Apus
import ApusMutator
import ApusTesting
import Foundation
import Testing

@testable import ApusClientCommands

extension ProcessTests {
    /// Common usage patterns of the Swift library, in memory and with real nodes. The fan-out example must match the
    /// manual page "Swift".
    @Suite(.secondTier) struct Patterns {
        // Work queue

        struct Thumbnail: TaskParameters {
            static let taskType = "thumbnail"
            static let options = TaskOptions(priority: 3)
            typealias Output = String
            var path: String
        }

        // Request and reply

        struct Quote: TaskParameters {
            static let taskType = "quote"
            typealias Output = Int
            var prices: [Int]
        }

        // Fan-out and gather

        struct CountWords: TaskParameters {
            static let taskType = "count_words"
            typealias Output = Int
            var text: String
        }

        struct AddUp: TaskParameters {
            static let taskType = "add_up"
            typealias Output = Int
        }

        // Saga

        struct Step: Encodable {
            var ref: String
            var task_type: String
            var depends_on: [String] = []
            var compensate: [String: String]?
        }

        struct Pay: TaskParameters {
            static let taskType = "pay"
            typealias Output = Int
        }

        struct Refund: TaskParameters { static let taskType = "refund" }
        struct Ship: TaskParameters { static let taskType = "ship" }

        // Idempotent submission

        struct Charge: TaskParameters {
            static let taskType = "charge"
            typealias Output = String
            var amount: Int
        }

        private static var handlers: Handlers {
            var handlers = Handlers()
            handlers.add(Thumbnail.self) { task, _ in task.path + ".small" }
            handlers.add(Quote.self) { task, _ in task.prices.reduce(0, +) }
            handlers.add(CountWords.self) { task, _ in task.text.split(separator: " ").count }
            handlers.add(AddUp.self) { _, context in
                var sum = 0
                for part in context.parents { sum += try await part.result(Int.self) }
                return sum
            }
            handlers.add(Pay.self) { _, _ in 12 }
            handlers.add(Refund.self) { _, context in
                let paid = try await context.parents.first?.result(Int.self)
                #expect(paid == 12)
            }
            handlers.add(Ship.self) { _, _ in throw PermanentError("nothing is left") }
            handlers.add(Charge.self) { task, context in "\(task.amount) under \(context.id)" }
            return handlers
        }

        /// Runs the examples that work with both a real cluster and an in-memory cluster.
        private func runExamples(_ client: Client) async throws {
            let thumbnail = try await client.submit(Thumbnail(path: "a.png"))
            #expect(try await thumbnail.result() == "a.png.small")

            let total = try await client.submit(Quote(prices: [3, 4])).result(timeout: .seconds(10))
            #expect(total == 7)

            let one = try await client.submit(CountWords(text: "one two"))
            let other = try await client.submit(CountWords(text: "three"))
            let words = try await client.submit(AddUp(), options: TaskOptions(dependsOn: [one.id, other.id])).result()
            #expect(words == 3)

            let first = try await client.submit(Charge(amount: 12), options: TaskOptions(idempotencyKey: "order-8"))
            let again = try await client.submit(Charge(amount: 12), options: TaskOptions(idempotencyKey: "order-8"))
            #expect(first.id == again.id)
            #expect(try await again.result() == "12 under \(first.id)")

            let failed = try await client.submit(Ship())
            let error = await #expect(throws: TaskFailed.self) { try await failed.result() }
            #expect(error?.failure?.type == "permanent" && error?.failure?.message == "nothing is left")
            let after = try await client.submit(AddUp(), options: TaskOptions(dependsOn: [failed.id]))
            #expect(
                await #expect(throws: TaskFailed.self) { try await after.result() }?.failure?.type
                    == "dependency_failed")
        }

        @Test func theExamplesWorkWithoutACluster() async throws {
            let cluster = TestCluster(Self.handlers)
            try await runExamples(cluster.client)
            #expect(await cluster.failures.map(\.taskType) == ["ship"])
        }

        @Test func theExamplesWorkWithACluster() async throws {
            try await LocalCluster.run { cluster in
                let client = Client(cluster.nodes[1].url)
                let worker = Worker(cluster.nodes[0].url, handlers: Self.handlers)
                let working = Task { try await worker.run() }
                // Cancel the worker even if the test fails. Otherwise it would connect to the next cluster at this
                // address.
                defer { working.cancel() }
                try await cluster.waitUntil("the worker has polled") {
                    do { try await client.submit(Thumbnail(path: "")) } catch is Refused { return false }
                    return true
                }
                try await runExamples(client)

                let steps = [
                    Step(ref: "pay", task_type: "pay", compensate: ["task_type": "refund"]),
                    Step(ref: "ship", task_type: "ship", depends_on: ["pay"]),
                ]
                let order = try await client.call("POST", "/api/workflows", ["tasks": steps])
                struct Accepted: Decodable { var id: String }
                struct Workflow: Decodable {
                    struct Task: Decodable { var task_type, status: String }
                    var status: String
                    var tasks: [Task]
                }
                let id = try JSONDecoder().decode(Accepted.self, from: order).id
                try await cluster.waitUntil("the order is compensated") {
                    let state = try JSONDecoder().decode(
                        Workflow.self, from: try await client.call("GET", "/api/workflows/\(id)"))
                    return state.status == "failed"
                        && state.tasks.contains { $0.task_type == "refund" && $0.status == "completed" }
                }

                try await client.call("PATCH", "/api/queues/texts", ["rate_limit": 10, "concurrency": 2])
                let breaker = ["failures": 5, "rest": 30]
                try await client.call("PATCH", "/api/task-types/text_message", ["breaker": breaker])
                working.cancel()
                try await working.value
            }
        }

        /// In a `TestCluster`, time passes only when the test advances it.
        @Test func advancingTestClockRunsDelayedTasksAndRetries() async throws {
            struct Flaky: TaskParameters {
                static let taskType = "flaky"
                typealias Output = Int
            }
            var handlers = Handlers()
            handlers.add(Flaky.self) { _, context in
                guard try context.saved(Int.self) == 7 else {
                    try await context.save(7)
                    throw Unready()
                }
                return context.attempt
            }
            let cluster = TestCluster(handlers)
            let task = try await cluster.client.submit(Flaky(), options: TaskOptions(delay: 60))
            await #expect(throws: StillOpen.self) { try await task.result() }
            await cluster.advance(by: .seconds(60))
            #expect(await cluster.failures.map(\.type) == ["Unready"])
            await #expect(throws: StillOpen.self) { try await task.result() }
            await cluster.advance(by: .seconds(1))
            #expect(try await task.result() == 2)
            #expect(await cluster.time == .seconds(61))
            await #expect(throws: Refused.self) { try await cluster.client.submit(Thumbnail(path: "")) }
        }

        private struct Unready: Error {}
    }
}
