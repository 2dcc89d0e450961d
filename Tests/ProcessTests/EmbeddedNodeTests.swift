import Apus
import ApusNode
import Foundation
import Testing

@testable import ApusClientCommands

extension ProcessTests {
    /// A node in a program of a user: this process.
    @Suite struct EmbeddedNodes {
        struct Double: TaskParameters {
            static let taskType = "double"
            typealias Output = Int
            var number: Int
        }

        struct Sum: TaskParameters {
            static let taskType = "sum"
            typealias Output = [Int]
        }

        struct Later: TaskParameters { static let taskType = "later" }

        private static var handlers: Handlers {
            var handlers = Handlers()
            handlers.add(Double.self) { task, context in
                if task.number < 0 { throw PermanentError("negative") }
                context.progress(0.5)
                guard let saved = try context.saved(Int.self) else {
                    try await context.save(task.number)
                    throw RetryAfter(.milliseconds(10))
                }
                return 2 * saved
            }
            handlers.add(Sum.self) { _, context in
                var results: [Int] = []
                for parent in context.parents { results.append(try await parent.result(Int.self)) }
                // What it asks, it asks this node.
                return results + [try await context.client.submit(Double(number: 5)).result()]
            }
            return handlers
        }

        @Test func itRunsTasksOfTheWholeClusterAndLeaves() async throws {
            let folder = FileManager.default.temporaryDirectory.path + "/apus-embedded-\(UUID().uuidString)"
            defer { try? FileManager.default.removeItem(atPath: folder) }
            try await LocalCluster.run { cluster in
                let ports = try LocalCluster.choosePorts(2)
                var options = NodeOptions()
                options.name = "shop-1"
                options.cluster = "test"
                options.http = "127.0.0.1:\(ports[0])"
                options.peer = "127.0.0.1:\(ports[1])"
                options.data = folder
                options.seeds = cluster.nodes.map { "127.0.0.1:\($0.peerPort)" }
                let node = try ApusNode.Node(options, handlers: Self.handlers)
                let running = Task { try await node.run() }
                defer { running.cancel() }

                // From another node, which knows the type from this one.
                let client = Client(cluster.nodes[1].url)
                var first: TaskHandle<Double>?
                try await cluster.await("the type is known") {
                    do { first = try await client.submit(Double(number: 4)) } catch is Refused { return false }
                    return true
                }
                let known = try #require(first)
                #expect(try await known.result() == 8)
                let own = try await node.client.submit(Double(number: 7))
                #expect(try await own.result() == 14)
                let sum = try await node.client.submit(Sum(), options: TaskOptions(dependsOn: [known.id, own.id]))
                #expect(try await sum.result() == [8, 14, 10])
                // Nobody has served it yet.
                let later = try await node.client.submit(Later())
                await #expect(throws: StillOpen.self) { try await later.result(timeout: .zero) }
                try await later.cancel()
                let negative = try await node.client.submit(Double(number: -1))
                let error = await #expect(throws: TaskFailed.self) { try await negative.result() }
                #expect(error?.failure?.type == "permanent")

                running.cancel()
                try await running.value
                try await cluster.awaitHealthy()
                #expect(try await Client(cluster.nodes[0].url).task(Double.self, id: own.id).result() == 14)
            }
        }

        @Test func whatIsWrongWithItsOptionsIsNamed() throws {
            func refusal(_ change: (inout NodeOptions) -> Void) -> String? {
                var options = NodeOptions()
                change(&options)
                let error = #expect(throws: InvalidOption.self) { try ApusNode.Node(options, handlers: Self.handlers) }
                return error?.description
            }
            #expect(refusal { $0.name = "A b" }?.hasPrefix("name: ") == true)
            #expect(refusal { $0.http = "8000" }?.hasPrefix("http: ") == true)
            #expect(refusal { $0.seeds = ["x"] }?.hasPrefix("seeds: ") == true)
            #expect(refusal { $0.slots = 0 }?.hasPrefix("slots: ") == true)
            #expect(refusal { $0.redis = "http://x" }?.hasPrefix("redis: ") == true)
        }
    }
}
