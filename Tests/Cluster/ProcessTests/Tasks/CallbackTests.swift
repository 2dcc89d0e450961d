import ApusAPIModel
import ApusMutator
import ApusPrimitives
import Foundation
import Testing

@testable import ApusClientCommands

extension ProcessTests {
    /// A task with a `callback_url` triggers a webhook when it finishes, even if nodes crash.
    @Suite(.secondTier) struct Callbacks {
        private static let secret =
            "whsec_" + Data((0..<32).map { _ in UInt8.random(in: 0...255) }).base64EncodedString()

        /// Runs `body` with a cluster that has the webhook secret, and with a free port for the receiver.
        private func withCallbackCluster(_ body: (LocalCluster, UInt16) async throws -> Void) async throws {
            let directory = FileManager.default.temporaryDirectory.path + "/apus-callbacks-\(UUID().uuidString)"
            try FileManager.default.createDirectory(atPath: directory, withIntermediateDirectories: false)
            defer { try? FileManager.default.removeItem(atPath: directory) }
            let file = directory + "/secrets"
            try Data((Self.secret + "\n").utf8).write(to: URL(filePath: file))
            let port = try LocalCluster.choosePorts(1)[0]
            try await LocalCluster.run(LocalCluster.Options(nodeArguments: ["--callback-secrets", file])) { cluster in
                try await body(cluster, port)
            }
        }

        private func taskJSON(_ type: String, _ payload: String, _ port: UInt16, _ extraFields: String = "") -> String {
            "{\"task_type\": \"\(type)\", \"payload\": \(payload)\(extraFields), "
                + "\"callback_url\": \"http://127.0.0.1:\(port)/ended\"}"
        }

        @Test func allCallbacksAreDeliveredDespiteOwnerCrashAndReceiverOutage() async throws {
            try await withCallbackCluster { cluster, port in
                let (owner, others) = (cluster.nodes[0], Array(cluster.nodes.dropFirst()))
                // Durations are staggered so that some tasks are about to finish whenever the owner is killed.
                let tasks = (0..<200).map { taskJSON("sleep", "{\"milliseconds\": \($0 % 20)}", port) }
                let ids = try await owner.submit(tasks)
                try await cluster.waitUntil("some tasks have finished") {
                    try await others[0].send(.get, "/api/tasks?status=completed&task_type=sleep&limit=100").body.count
                        > 5000
                }
                try await owner.kill()
                try await cluster.awaitHealthy(others, within: .seconds(10))
                let finished = try await cluster.awaitOutcomes(of: ids, from: others)
                #expect(finished.count == ids.count && finished.allSatisfy { $0.status == "completed" })
                let receiver = try await WebhookReceiver(port: port, secret: Self.secret)
                let startTime = ContinuousClock.now
                try await cluster.waitUntil("all callbacks are delivered", within: .seconds(60)) {
                    Set(receiver.deliveries.map(\.message.data.id)) == Set(ids)
                }
                reportMeasurement(
                    "200 callbacks delivered \(ContinuousClock.now - startTime) after their receiver started")
                let deliveries = receiver.deliveries
                #expect(receiver.violations == [])
                #expect(
                    deliveries.allSatisfy {
                        $0.message.type == "task.completed" && $0.message.data.status == "completed"
                    })
                #expect(
                    Set(deliveries.map(\.id)).count == ids.count, "each outcome has one message, whichever node sent it"
                )
                // On every node, the task document contains the ID of the webhook message.
                for (position, id) in ids.enumerated() where position % 20 == 0 {
                    let callback = try #require(try await others[position % 2].task(id).callback)
                    #expect(
                        Set(deliveries.filter { $0.message.data.id == id }.map(\.id)) == [
                            "\(try #require(callback.taskID))"
                        ])
                }
                await receiver.stop()
            }
        }

        @Test func everyFinalStatusAndEveryRetriedRunTriggersCallback() async throws {
            try await withCallbackCluster { cluster, port in
                let (first, second) = (cluster.nodes[0], cluster.nodes[1])
                let receiver = try await WebhookReceiver(port: port, secret: Self.secret)
                let waiting = ", \"delay\": 600"
                let failed = try await first.submit(json: taskJSON("fail", "{\"retryable\": false}", port)).id
                let cancelled = try await first.submit(json: taskJSON("echo", "1", port, waiting)).id
                let expired = try await second.submit(
                    json: taskJSON("echo", "1", port, ", \"expires_in\": 0.5, \"delay\": 0.4")
                )
                .id
                _ = try await second.send(.delete, "/api/tasks/\(cancelled)")
                func deliveredEvents(for id: TaskID) -> [String] {
                    receiver.deliveries.filter { $0.message.data.id == id }.map {
                        "\($0.message.type) \($0.message.data.run)"
                    }
                }
                try await cluster.waitUntil("the callbacks of the failed and cancelled tasks are delivered") {
                    !deliveredEvents(for: failed).isEmpty && !deliveredEvents(for: cancelled).isEmpty
                }
                #expect(
                    deliveredEvents(for: failed) == ["task.failed 1"]
                        && deliveredEvents(for: cancelled) == ["task.cancelled 1"])
                let finalStatus = try await second.get("/api/tasks/\(expired)?wait=20", as: TaskDocument.self).status
                try await cluster.waitUntil("the third callback is delivered") {
                    deliveredEvents(for: expired) == ["task.\(finalStatus) 1"]
                }
                #expect(try await second.send(.post, "/api/tasks/\(failed)/retry").status == 200)
                try await cluster.waitUntil("the callback of the new run is delivered") {
                    deliveredEvents(for: failed) == ["task.failed 1", "task.failed 2"]
                }
                let ids = receiver.deliveries.filter { $0.message.data.id == failed }.map(\.id)
                #expect(Set(ids).count == 2)
                try await cluster.waitUntil("the delivery is reported as completed") {
                    try await second.task(failed).callback?.status == "completed"
                }
                #expect(receiver.violations == [])
                // The secret must not appear in any log or data directory.
                for node in cluster.nodes {
                    let journal = try FileManager.default.subpathsOfDirectory(atPath: node.dataDirectory)
                    for path in [node.log] + journal.map({ node.dataDirectory + "/" + $0 }) {
                        let content = FileManager.default.contents(atPath: path) ?? Data()
                        #expect(content.range(of: Data(Self.secret.dropFirst(6).utf8)) == nil, "\(path)")
                    }
                }
                await receiver.stop()
            }
        }

        @Test func callbackURLIsRejectedWithoutWebhookSecret() async throws {
            try await LocalCluster.run(LocalCluster.Options(nodes: 1)) { cluster in
                let node = cluster.nodes[0]
                let bodies = [
                    ("/api/tasks", taskJSON("echo", "1", 9)),
                    (
                        "/api/workflows",
                        "{\"chain\": [{\"task_type\": \"echo\"}], \"callback_url\": \"http://127.0.0.1:9\"}"
                    ),
                    ("/api/workflows", "{\"chain\": [\(taskJSON("echo", "1", 9))]}"),
                ]
                for (path, body) in bodies {
                    let response = try await node.send(.post, path, body: body)
                    #expect(response.status == 422)
                    let problem = try JSONDecoder().decode(ProblemDocument.self, from: Data(response.body))
                    #expect(problem.errors.map(\.pointer) == ["/callback_url"])
                    #expect(problem.detail.contains("--webhook-secrets"))
                }
                let schedule = "{\"interval\": 60, \"task\": \(taskJSON("echo", "1", 9))}"
                #expect(try await node.send(.put, "/api/schedules/s", body: schedule).status == 422)
                let batch = "[{\"task_type\": \"echo\"}, \(taskJSON("echo", "1", 9))]"
                let response = try await node.send(.post, "/api/tasks/batch", body: batch).decodeSuccessBody(
                    as: BatchDocument.self)
                #expect(response.accepted == 1 && response.rejected == 1)
            }
        }
    }
}
