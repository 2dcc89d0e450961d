import ApusAPIModel
import ApusAPIReports
import ApusMutator
import ApusPrimitives
import Foundation
import Testing

@testable import ApusClientCommands

extension ProcessTests {
    /// Queue settings changed on one node apply to all nodes, and survive the loss of a node.
    @Suite(.secondTier) struct Queues {
        @Test func nodeRunsOnlyConfiguredQueuesButAcceptsTasksForAll() async throws {
            try await LocalCluster.run(.init(nodeArguments: ["--queues", "default"])) { cluster in
                let mail = #"{"task_type": "sleep", "payload": {"milliseconds": 1}, "queue": "mail"}"#
                let ids = try await cluster.nodes[0].submit(Array(repeating: mail, count: 30))
                try await cluster.awaitAlert(at: cluster.nodes[1], containing: "queue mail", "30 tasks waiting")
                let why = try await cluster.nodes[1].send(.get, "/api/tasks/\(ids[0])/why").body
                #expect(
                    String(decoding: why, as: UTF8.self).contains(
                        #"No live node serves queue \"mail\". Add it to a node's --queues."#))

                #expect(try await cluster.nodes[2].terminate(within: .seconds(30)) == 0)
                let mailer = cluster.nodes[2].overriding(["--queues", "mail"])
                try mailer.start()
                let nodes = [cluster.nodes[0], cluster.nodes[1], mailer]
                try await cluster.awaitHealthy(nodes)
                let others = try await mailer.submit(30, "echo", "1")
                #expect(try await cluster.awaitOutcomes(of: ids, from: nodes).allSatisfy { $0.worker == mailer.name })
                #expect(
                    try await cluster.awaitOutcomes(of: others, from: nodes).allSatisfy {
                        $0.status == "completed" && $0.worker != mailer.name
                    })
                try await cluster.awaitStatus(at: mailer)
            }
        }

        private func updateSettings(_ node: TestNode, _ queue: String, _ body: String) async throws
            -> QueueSettingsDocument
        {
            let response = try await node.send(.patch, "/api/queues/\(queue)", body: body)
            #expect(response.status == 200, "\(response.status)")
            return try response.decodeSuccessBody(as: QueueSettingsDocument.self)
        }

        private func depth(_ node: TestNode, _ queue: String) async throws -> [String: Int] {
            try await node.get("/api/queues/\(queue)", as: QueueDocument.self).depth
        }

        private func taskJSON(_ queue: String, _ extraFields: String = "") -> String {
            "{\"task_type\": \"noop\", \"queue\": \"\(queue)\"\(extraFields)}"
        }

        @Test func queuePauseAppliesToAllNodesAndSurvivesCrashOfOriginatingNode() async throws {
            try await LocalCluster.run { cluster in
                let (first, second, third) = (cluster.nodes[0], cluster.nodes[1], cluster.nodes[2])
                #expect(try await updateSettings(first, "mail", #"{"paused": true, "timeout": 7}"#).isPaused)
                try await cluster.waitUntil("the other nodes have the setting") {
                    let settings = try await third.get("/api/queues/mail", as: QueueDocument.self).settings
                    return settings.isPaused && settings.timeout == 7
                }
                let onSecond = try await second.submit((0..<10).map { _ in taskJSON("mail") })
                let onThird = try await third.submit((0..<10).map { _ in taskJSON("mail") })
                let other = try await second.submit([taskJSON("other")])
                _ = try await third.get("/api/tasks/\(other[0])?wait=20", as: TaskDocument.self)
                #expect(try await depth(third, "mail")["pending"] == 20)
                let why = try await first.get("/api/tasks/\(onThird[0])/why", as: TaskExplanationDocument.self)
                #expect(why.reason == "queue_paused")
                #expect(try await first.get("/api/tasks/\(onSecond[0])", as: TaskDocument.self).timeout == 7)

                try await first.kill()
                try await cluster.awaitHealthy([second, third], within: .seconds(10))
                #expect(try await depth(second, "mail")["pending"] == 20)
                #expect(try await updateSettings(third, "mail", #"{"paused": false}"#).isPaused == false)
                try await cluster.waitUntil("all tasks have run") {
                    try await self.depth(second, "mail")["completed"] == 20
                }
            }
        }

        @Test func rateLimitAppliesAcrossWholeCluster() async throws {
            try await LocalCluster.run { cluster in
                let (first, second, third) = (cluster.nodes[0], cluster.nodes[1], cluster.nodes[2])
                #expect(try await updateSettings(second, "mail", #"{"rate_limit": 50}"#).rateLimit == 50)
                for node in [first, second, third] {
                    _ = try await node.submit((0..<200).map { _ in taskJSON("mail") })
                }
                func completed() async throws -> Int { try await depth(third, "mail")["completed"] ?? 0 }
                try await cluster.waitUntil("tasks are completing") { try await completed() > 10 }
                let clock = ContinuousClock()
                let (startTime, before) = (clock.now, try await completed())
                try await cluster.waitUntil("some of the tasks have finished") { try await completed() >= before + 200 }
                // The interval must enclose both counts, or a slow request would inflate the rate.
                let after = try await completed()
                let seconds = Double((clock.now - startTime).milliseconds) / 1000
                let rate = Double(after - before) / seconds
                reportMeasurement("rate limit 50 a second on three nodes: \(rate) a second over \(seconds) s")
                #expect((30...54).contains(rate), "\(rate)")
            }
        }

        /// Compares the percentiles that a queue reports with exact percentiles computed from its tasks.
        @Test func queueLatencyPercentilesMatchTaskTimestamps() async throws {
            try await LocalCluster.run(.init(slots: 2)) { cluster in
                var ids: [TaskID] = []
                for number in 0..<60 {
                    let node = cluster.nodes[number % cluster.nodes.count]
                    let payload = "{\"milliseconds\": \(50 + 5 * number)}"
                    ids += try await node.submit([
                        "{\"task_type\": \"sleep\", \"queue\": \"mail\", \"payload\": \(payload)}"
                    ])
                }
                var waits: [Double] = []
                var runs: [Double] = []
                for id in ids {
                    let task = try await cluster.nodes[0].get("/api/tasks/\(id)?wait=30", as: TaskDocument.self)
                    let (startedAt, finishedAt) = (try #require(task.startedAt), try #require(task.finishedAt))
                    waits.append(Double(startedAt.milliseconds - task.createdAt.milliseconds) / 1000)
                    runs.append(Double(finishedAt.milliseconds - startedAt.milliseconds) / 1000)
                }
                let recent = try await cluster.nodes[1].get("/api/queues/mail", as: QueueDocument.self).recent
                func expectPercentiles(
                    _ reported: QueueDocument.Recent.DurationStats, _ values: [Double], _ name: String
                ) {
                    let sorted = values.sorted()
                    for (quantile, reported) in [(0.5, reported.p50), (0.95, reported.p95), (0.99, reported.p99)] {
                        let exact = sorted[Int((quantile * Double(sorted.count)).rounded(.up)) - 1]
                        reportMeasurement(
                            "\(name), \(quantile): the queue reports \(reported ?? -1) s, its tasks \(exact) s")
                        // The sketch has a relative error of 1/16. Task timestamps are whole milliseconds and can come
                        // from two nodes.
                        #expect(abs((reported ?? -1) - exact) <= exact * 0.08 + 0.02, "\(name) \(quantile)")
                    }
                }
                expectPercentiles(recent.wait, waits, "waiting")
                expectPercentiles(recent.run, runs, "running")
            }
        }

        @Test func fullQueueRejectsSubmissionsWith503() async throws {
            try await LocalCluster.run { cluster in
                let (first, second) = (cluster.nodes[0], cluster.nodes[1])
                _ = try await updateSettings(first, "mail", #"{"paused": true, "max_length": 7}"#)
                _ = try await second.submit((0..<7).map { _ in taskJSON("mail") })
                try await cluster.waitUntil("the queue is full") {
                    let response = try await second.send(.post, "/api/tasks", body: self.taskJSON("mail"))
                    return response.status == 503
                }
                #expect(try await depth(first, "mail")["pending"] == 7)
            }
        }
    }
}
