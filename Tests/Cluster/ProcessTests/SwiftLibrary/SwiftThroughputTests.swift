import Apus
import ApusMutator
import Foundation
import Synchronization
import Testing

@testable import ApusClientCommands

extension ProcessTests {
    /// The Swift library's prefetching and its choice of idempotency keys, against real nodes.
    @Suite(.secondTier) struct SwiftThroughput {
        struct Step: TaskParameters {
            static let taskType = "step"
            typealias Output = Int
            var seconds = 0.0
        }

        private func document(_ path: String, from client: Client) async throws -> [String: Any] {
            try #require(try JSONSerialization.jsonObject(with: try await client.call("GET", path)) as? [String: Any])
        }

        @Test func generatedKeysKeepTasksOnTheClientsNode() async throws {
            try await LocalCluster.run { cluster in
                let client = Client(cluster.nodes[1].url)
                try await cluster.waitUntil("a whole batch has one owner") {
                    var owners: Set<String?> = []
                    for handle in try await client.submit(contentsOf: Array(repeating: Step(), count: 30)) {
                        owners.insert(try await document("/api/tasks/\(handle.id)", from: client)["node"] as? String)
                    }
                    return owners.count == 1 && !owners.contains(nil)
                }
            }
        }

        @Test func aBacklogOfShortTasksIsPrefetchedWithinTheSlots() async throws {
            try await LocalCluster.run { cluster in
                let running = Mutex(0)
                var handlers = Handlers()
                handlers.add(Step.self) { task, _ in
                    let count = running.withLock {
                        $0 += 1; return $0
                    }
                    defer { running.withLock { $0 -= 1 } }
                    try await Task.sleep(for: .seconds(task.seconds))
                    return count
                }
                let worker = Worker(cluster.nodes[0].url, handlers: handlers, slots: 2)
                let work = Task { try await worker.run() }
                defer { work.cancel() }
                let client = Client(cluster.nodes[0].url)
                try await cluster.waitUntil("the worker holds more than twice its slots") {
                    let handles = try await client.submit(contentsOf: Array(repeating: Step(seconds: 0.02), count: 40))
                    var mostHeld = 0
                    for handle in handles {
                        #expect(try await handle.result() <= 2)
                        let held = try await document("/api/tasks?status=processing", from: client)["tasks"] as? [Any]
                        mostHeld = max(mostHeld, held?.count ?? 0)
                    }
                    return mostHeld > 4
                }
            }
        }

        @Test func aPrefetchedTaskThatStartsAndIsReleasedGetsTheNextAttemptNumber() async throws {
            try await LocalCluster.run { cluster in
                let started = Mutex(Set<String>())
                var handlers = Handlers()
                handlers.add(Step.self) { _, context in
                    if started.withLock({ $0.insert(context.id).inserted }) {
                        withUnsafeCurrentTask { $0?.cancel() }
                        throw CancellationError()
                    }
                    return context.attempt
                }
                let worker = Worker(cluster.nodes[0].url, handlers: handlers, slots: 1)
                let running = Task { try await worker.run() }
                defer { running.cancel() }
                let client = Client(cluster.nodes[0].url)
                for handle in try await client.submit(contentsOf: Array(repeating: Step(), count: 60)) {
                    #expect(try await handle.result() == 2)
                }
            }
        }

        @Test func tasksBehindASlowTaskAreReturnedAndLoseNoAttempt() async throws {
            try await LocalCluster.run { cluster in
                var handlers = Handlers()
                handlers.add(Step.self) { task, context in
                    if task.seconds > 0 { try await Task.sleep(for: .seconds(task.seconds)) }
                    return context.attempt
                }
                let worker = Worker(cluster.nodes[0].url, handlers: handlers, slots: 1)
                let running = Task { try await worker.run() }
                defer { running.cancel() }
                let client = Client(cluster.nodes[0].url)
                try await cluster.waitUntil("the worker returns a prefetched task") {
                    let quick = Array(repeating: Step(), count: 10)
                    let handles = try await client.submit(contentsOf: quick + [Step(seconds: 0.4)] + quick)
                    var wasReturned = false
                    for handle in handles {
                        #expect(try await handle.result() == 1)
                        let events = try await client.call("GET", "/api/tasks/\(handle.id)/events")
                        wasReturned = wasReturned || String(decoding: events, as: UTF8.self).contains("interrupted")
                    }
                    return wasReturned
                }
            }
        }
    }
}
