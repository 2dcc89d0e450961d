import Apus
import ApusMutator
import Foundation
import Synchronization
import Testing

extension ProcessTests {
    /// Uses every public name that `Apus` had in its first release, with all parameters. Add to this test, but never
    /// remove from it.
    @Suite(.secondTier) struct SwiftLibrary {
        struct Sum: TaskParameters {
            static let taskType = "sum"
            static var formerTypes: [String] { ["add"] }
            static var options: TaskOptions { TaskOptions(queue: "numbers", metadata: ["from": "type"]) }
            struct Output: Codable, Equatable {
                var total: Int
                var metadata: [String: String]
                var parents: [Int]
            }
            var numbers: [Int]
        }

        struct Fail: TaskParameters {
            static let taskType = "fail-in-swift"
            var isFinal: Bool
        }

        struct Linger: TaskParameters {
            static let taskType = "linger"
            typealias Output = NoOutput
        }

        private func handlers(_ onStart: @escaping @Sendable () -> Void) -> Handlers {
            var handlers = Handlers()
            handlers.add(Sum.self) { task, context in
                #expect(context.taskType == "sum" && context.queue == "numbers" && context.attempt == 1)
                #expect(!context.id.isEmpty && !context.token.isEmpty && context.deadline > .now)
                var none = Handlers()
                none.add(Linger.self) { _, _ in }
                _ = Worker("http://127.0.0.1:1", handlers: none, logger: context.logger)
                context.progress(0.5)
                context.progress(0.75, "three quarters")
                try await context.save(["row": 3])
                #expect(try context.saved([String: Int].self) == nil)
                var parents: [Int] = []
                for parent in context.parents {
                    #expect(!parent.id.isEmpty && parent.status == "completed")
                    parents.append(try await parent.result(Sum.Output.self).total)
                }
                return Sum.Output(total: task.numbers.reduce(0, +), metadata: context.metadata, parents: parents)
            }
            handlers.add(Fail.self) { task, context in
                if task.isFinal { throw PermanentError("for good") }
                let later = RetryAfter(.milliseconds(10))
                throw context.attempt == 1 ? later : RetryAfter(later.rest, "attempt \(context.attempt)")
            }
            handlers.add(Linger.self) { _, _ in
                onStart()
                try await Task.sleep(for: .seconds(60))
            }
            return handlers
        }

        @Test func publicAPIOfFirstReleaseStillCompilesAndWorks() async throws {
            try await LocalCluster.run { cluster in
                let urls = cluster.nodes.map(\.url)
                let hasStarted = Mutex(false)
                let handlers = handlers { hasStarted.withLock { $0 = true } }
                #expect(handlers.taskTypes == ["add", "fail-in-swift", "linger", "sum"])
                var worker = Worker(
                    urls[0], urls[1], handlers: handlers, slots: 3, queues: ["default", "numbers"])
                worker.leaseTime = .seconds(20)
                worker.stopTime = .seconds(5)
                let untilSignal: (Worker) -> () async throws -> Void = Worker.runUntilSignal
                _ = untilSignal
                let running = Task { [worker] in try await worker.run() }
                let client = Client(urls[1], urls[2])
                var first: TaskHandle<Sum>?
                try await cluster.waitUntil("the type is known") {
                    do { first = try await client.submit(Sum(numbers: [1, 2])) } catch is Refused { return false }
                    return true
                }
                let sum = try #require(first)
                #expect(try await sum.result() == Sum.Output(total: 3, metadata: ["from": "type"], parents: []))
                var options = TaskOptions(
                    queue: "numbers", priority: 7, delay: 0.1, maxRetries: 2, timeout: 30, idempotencyKey: "sum-1",
                    orderingKey: "sums", metadata: ["from": "here"], dependsOn: [sum.id], isAtMostOnce: true)
                let second = try await client.submit(Sum(numbers: [4]), options: options)
                let expected = Sum.Output(total: 4, metadata: ["from": "here"], parents: [3])
                #expect(try await second.result(timeout: .seconds(30)) == expected)
                #expect(try await client.submit(Sum(numbers: [4]), options: options).id == second.id)
                #expect(try await client.task(Sum.self, id: second.id).result() == expected)
                options.idempotencyKey = nil
                #expect(options != TaskOptions() && options.priority == 7 && options.dependsOn == [sum.id])

                let final = try await client.submit(Fail(isFinal: true))
                let failed = await #expect(throws: TaskFailed.self) { try await final.result() }
                #expect(failed?.id == final.id && failed?.status == "failed" && failed?.failure?.type == "permanent")
                #expect(failed?.description.contains("for good") == true)
                let tried = try await client.submit(Fail(isFinal: false), options: TaskOptions(maxRetries: 1))
                let again = await #expect(throws: TaskFailed.self) { try await tried.result() }
                #expect(again?.failure?.message == "attempt 2")

                let lingering = try await client.submit(Linger())
                try await cluster.waitUntil("the task is running") { hasStarted.withLock { $0 } }
                let open = await #expect(throws: StillOpen.self) { try await lingering.resultIfFinished() }
                #expect(open?.id == lingering.id)
                try await lingering.cancel()
                await #expect(throws: TaskFailed.self) { try await lingering.result() }

                let queue = try await client.call("PATCH", "/api/queues/numbers", ["rate_limit": 100])
                #expect(!queue.isEmpty)
                let rejected = await #expect(throws: Refused.self) { try await client.call("GET", "/api/tasks/none") }
                #expect(rejected.map { $0.status >= 400 && !$0.detail.isEmpty && !$0.description.isEmpty } == true)
                running.cancel()
                try await running.value
            }
        }
    }
}
