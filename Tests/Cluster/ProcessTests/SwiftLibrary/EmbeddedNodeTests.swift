import Apus
import ApusMutator
import ApusNode
import Foundation
import Testing

@testable import ApusClientCommands

extension ProcessTests {
    /// A node embedded in a user's program, which here is the test process.
    @Suite(.secondTier) struct EmbeddedNodes {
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
                // `context.client` sends its requests to the embedded node.
                return results + [try await context.client.submit(Double(number: 5)).result()]
            }
            return handlers
        }

        @Test func embeddedNodeRunsTasksFromOtherNodesAndLeavesGracefully() async throws {
            let directory = FileManager.default.temporaryDirectory.path + "/apus-embedded-\(UUID().uuidString)"
            defer { try? FileManager.default.removeItem(atPath: directory) }
            try await LocalCluster.run { cluster in
                let ports = try LocalCluster.choosePorts(2)
                var options = NodeOptions()
                options.name = "shop-1"
                options.cluster = "test"
                options.http = "127.0.0.1:\(ports[0])"
                options.peer = "127.0.0.1:\(ports[1])"
                options.data = directory
                options.seeds = cluster.nodes.map { "localhost:\($0.peerPort)" }
                let node = try ApusNode.Node(options, handlers: Self.handlers)
                let running = Task { try await node.run() }
                defer { running.cancel() }

                // Submit through another node, which learns the task type from the embedded node.
                let client = Client(cluster.nodes[1].url)
                var first: TaskHandle<Double>?
                try await cluster.waitUntil("the type is known") {
                    do { first = try await client.submit(Double(number: 4)) } catch is Refused { return false }
                    return true
                }
                let remote = try #require(first)
                #expect(try await remote.result() == 8)
                let local = try await node.client.submit(Double(number: 7))
                #expect(try await local.result() == 14)
                let sum = try await node.client.submit(Sum(), options: TaskOptions(dependsOn: [remote.id, local.id]))
                #expect(try await sum.result() == [8, 14, 10])
                // No handler has ever served this type.
                let later = try await node.client.submit(Later())
                await #expect(throws: StillOpen.self) { try await later.resultIfFinished() }
                try await later.cancel()
                let negative = try await node.client.submit(Double(number: -1))
                let error = await #expect(throws: TaskFailed.self) { try await negative.result() }
                #expect(error?.failure?.type == "permanent")

                running.cancel()
                try await running.value
                try await cluster.awaitHealthy()
                #expect(try await Client(cluster.nodes[0].url).task(Double.self, id: local.id).result() == 14)
            }
        }

        @Test func stepFilesBelongToTheirTaskAndHandlersSeeTheShutdown() async throws {
            let directory = FileManager.default.temporaryDirectory.path + "/apus-embedded-\(UUID().uuidString)"
            defer { try? FileManager.default.removeItem(atPath: directory) }
            let ports = try LocalCluster.choosePorts(2)
            var options = NodeOptions()
            (options.http, options.peer, options.data) = ("127.0.0.1:\(ports[0])", "127.0.0.1:\(ports[1])", directory)
            let (events, event) = AsyncStream<String>.makeStream()
            var handlers = Handlers()
            handlers.add(Later.self) { _, context in
                defer { event.finish() }
                try await context.step("large") { String(repeating: "x", count: 5000) }
                let task = try Apus.RawJSON(
                    validating: try await context.client.call("GET", "/api/tasks/\(context.id)"))
                event.yield("expires \(task["checkpoint"]?["apus:file"]?["expires"] ?? .null)")
                while !context.isStopping { try await Task.sleep(for: .milliseconds(10)) }
                event.yield("stopping")
            }
            let node = try ApusNode.Node(options, handlers: handlers)
            let running = Task { try await node.run() }
            defer { running.cancel() }
            try await node.client.submit(Later())
            var seen: [String] = []
            for await event in events {
                seen.append(event)
                running.cancel()
            }
            try await running.value
            #expect(seen == ["expires 253402300799", "stopping"])
        }

        @Test func invalidOptionErrorNamesTheOption() throws {
            func errorMessage(_ change: (inout NodeOptions) -> Void) -> String? {
                var options = NodeOptions()
                change(&options)
                let error = #expect(throws: InvalidOption.self) { try ApusNode.Node(options, handlers: Self.handlers) }
                return error?.description
            }
            #expect(errorMessage { $0.name = "A b" }?.hasPrefix("name: ") == true)
            #expect(errorMessage { $0.http = "8000" }?.hasPrefix("http: ") == true)
            #expect(errorMessage { $0.seeds = ["x"] }?.hasPrefix("seeds: ") == true)
            #expect(errorMessage { $0 = .from(environment: ["APUS_ZONE": "a b"]) }?.hasPrefix("zone: ") == true)
            #expect(
                errorMessage { $0 = .from(environment: ["APUS_MAX_MEMORY": "127M"]) }?.hasPrefix("maxMemory: ") == true)
            for name in ["APUS_TOKENS", "APUS_SLOTS", "APUS_TRUSTED_NETWORK"] {
                #expect(errorMessage { $0 = .from(environment: [name: "many"]) }?.hasPrefix("\(name): ") == true)
            }
            #expect(errorMessage { $0.slots = 0 }?.hasPrefix("slots: ") == true)
            #expect(errorMessage { $0.redis = "http://x" }?.hasPrefix("redis: ") == true)
        }
    }
}
