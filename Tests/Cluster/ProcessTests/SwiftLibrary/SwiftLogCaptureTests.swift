import Apus
import ApusMutator
import ApusNode
import Foundation
import Logging
import Testing

extension ProcessTests {
    /// The log lines of Swift handlers reach the task, from a worker and from an embedded node.
    @Suite(.secondTier) struct SwiftLogCapture {
        struct Charge: TaskParameters {
            static let taskType = "charge"
            var hangs: Bool
        }

        private static var handlers: Handlers {
            var handlers = Handlers()
            handlers.add(Charge.self) { task, context in
                context.logger.warning("calling the bank")
                if task.hangs { try await Task.sleep(for: .seconds(600)) }
                throw PermanentError("declined")
            }
            return handlers
        }

        @Test(arguments: [false, true]) func errorsAndTimeoutsHaveTheirLines(isEmbedded: Bool) async throws {
            let directory = FileManager.default.temporaryDirectory.path + "/apus-logs-\(UUID().uuidString)"
            defer { try? FileManager.default.removeItem(atPath: directory) }
            try await LocalCluster.run { cluster in
                let ports = try LocalCluster.choosePorts(2)
                var options = NodeOptions()
                (options.http, options.peer) = ("127.0.0.1:\(ports[0])", "127.0.0.1:\(ports[1])")
                var worker = Worker(cluster.nodes[0].url, handlers: Self.handlers)
                (options.data, options.capturesLogs, worker.capturesLogs) = (directory, true, true)
                let node = isEmbedded ? try ApusNode.Node(options, handlers: Self.handlers) : nil
                let running = Task { [worker] in if let node { try await node.run() } else { try await worker.run() } }
                defer { running.cancel() }
                let client = node?.client ?? Client(cluster.nodes[1].url)
                for hangs in [false, true] {
                    let task = try await client.submit(
                        Charge(hangs: hangs), options: TaskOptions(maxRetries: 0, timeout: hangs ? 3 : 60))
                    let failed = await #expect(throws: TaskFailed.self) { try await task.result(timeout: .seconds(60)) }
                    #expect(failed?.failure?.type == (hangs ? "timeout" : "permanent"))
                    try await cluster.waitUntil("the task has its log line") {
                        let error = await #expect(throws: TaskFailed.self) { try await task.result() }
                        return error?.logs.last?.hasSuffix("calling the bank") == true
                    }
                }
                running.cancel()
                try await running.value
            }
        }
    }
}
