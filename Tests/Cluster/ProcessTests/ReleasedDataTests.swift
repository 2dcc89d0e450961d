import ApusAPIModel
import ApusAPIReports
import ApusMutator
import ApusPrimitives
import Foundation
import Testing

@testable import ApusClientCommands

extension ProcessTests {
    /// Data directories written by earlier releases. `Released/VERSION` holds each directory and the API responses that
    /// its nodes returned.
    @Suite(.secondTier) struct ReleasedData {
        private static let fixtureDirectory = URL(filePath: #filePath).deletingLastPathComponent().appending(
            path: "Released")
        /// The retention period of failed tasks. Other tasks use their own `result_ttl`.
        private static let deadLetterSeconds = 30 * 86_400.0

        /// The cluster loads all old data, continues writing in the current format, and loads the combined data after a
        /// restart.
        @Test(arguments: [(1, "local"), (2, "local-56d9")])
        func dataFromEarlierReleaseLoadsCompletely(_ version: Int, clusterName name: String) async throws {
            let directory = Self.fixtureDirectory.appending(path: "\(version)")
            let data = try Data(contentsOf: directory.appending(path: "expected.json"))
            let expected = try #require(try JSONSerialization.jsonObject(with: data) as? [String: [String: Any]])
            let options = LocalCluster.Options(
                name: name, archive: directory.appending(path: "data.tar.gz").path(percentEncoded: false))
            try await LocalCluster.run(options) { cluster in
                try await expectDocuments(expected, at: cluster.nodes[1])
                let ids = try await cluster.nodes[2].submit(20, "echo", "1")
                #expect(try await cluster.awaitOutcomes(of: ids).allSatisfy { $0.status == "completed" })

                for node in cluster.nodes { try await node.kill() }
                for node in cluster.nodes { try node.start() }
                try await cluster.awaitHealthy()
                try await expectDocuments(expected, at: cluster.nodes[0])
                #expect(try await cluster.awaitOutcomes(of: ids).allSatisfy { $0.status == "completed" })
            }
        }

        /// Apus 1.1 wrote this journal, and then rejected it at its next startup. The workload was:
        ///
        /// - 2,500 tasks with short keys, followed by a snapshot
        /// - 2,050 dead letters retried at once with 64 slots
        /// - a chain of 1,000 tasks with a `gather`
        /// - a step that lists its parent twice, once in uppercase
        /// - a `for_each` with a 62-character ref, and a `for_each` whose item contains 400,000 `\b` characters
        /// - a schedule with jitter and an expiry of one year
        @Test func journalRejectedByItsOwnReleaseLoadsCompletely() async throws {
            let directory = Self.fixtureDirectory.appending(path: "2-refused/data.tar.gz")
            let options = LocalCluster.Options(
                nodes: 1, name: "local", nodeArguments: ["--copies", "1"],
                archive: directory.path(percentEncoded: false))
            try await LocalCluster.run(options) { cluster in
                let node = cluster.nodes[0]
                let halted = try await depth(of: "halted", at: node)
                #expect(halted["pending"] == 2502 && halted["blocked"] == 1001, "\(halted)")
                #expect(try await depth(of: "dead", at: node).values.reduce(0, +) == 2050)

                #expect(try await node.send(.patch, "/api/queues/halted", body: #"{"paused": false}"#).status == 200)
                try await cluster.waitUntil("all tasks have run", within: .seconds(60)) {
                    try await depth(of: "halted", at: node)["completed"] == 3503
                }
                for id in ["01a2a038-dcfd-77ca-8000-047dcd1671ab", "01a2a038-de48-748f-8000-07ee804ddbf8"] {
                    let workflow = try await node.get("/api/workflows/\(id)", as: WorkflowDocument.self)
                    #expect(workflow.status == "completed" && workflow.progress.completed == workflow.progress.total)
                }
                try await node.kill()
                try node.start()
                try await cluster.awaitHealthy()
                #expect(try await depth(of: "halted", at: node)["completed"] == 3503)
            }
        }

        private func depth(of queue: String, at node: TestNode) async throws -> [String: Int] {
            try await node.get("/api/queues/\(queue)", as: QueueDocument.self).depth
        }

        private func expectDocuments(_ expected: [String: [String: Any]], at node: TestNode) async throws {
            let paths = [
                "workflow": "/api/workflows/", "schedules": "/api/schedules", "subscriptions": "/api/subscriptions",
            ]
            var compared = 0
            for (name, recorded) in expected where !Self.isOutdated(recorded) {
                let path = paths[name.hasPrefix("workflow") ? "workflow" : name] ?? "/api/tasks/"
                let response = try await node.send(
                    .get, path + (path.hasSuffix("/") ? recorded["id"] as? String ?? "" : ""))
                #expect(response.status == 200, "\(name): \(response.problem)")
                let actual = try JSONSerialization.jsonObject(with: Data(response.body))
                #expect(Self.differences(recorded, actual, name) == [])
                compared += 1
            }
            #expect(compared >= 6, "the other tasks have run or were evicted")
        }

        private static func seconds(_ time: Any?) -> Double? {
            guard let text = time as? String else { return nil }
            let style = Date.ISO8601FormatStyle(includingFractionalSeconds: true)
            return try? Date(text, strategy: style).timeIntervalSince1970
        }

        /// Returns whether a recorded document no longer applies. The fixtures date from December 2026, so finished
        /// tasks eventually expire and scheduled tasks eventually run.
        private static func isOutdated(_ task: [String: Any]) -> Bool {
            let now = Date.now.timeIntervalSince1970
            if let end = task["looked_at_until"] as? Double { return now > end }
            if let end = seconds(task["finished_at"]) {
                let retention =
                    task["status"] as? String == "failed" ? deadLetterSeconds : task["result_ttl"] as? Double
                return now > end + (retention ?? 0)
            }
            return seconds(task["run_at"]).map { now > $0 } ?? false
        }

        /// Describes each recorded value that `actual` lacks or contradicts. Additional fields in `actual` are allowed.
        private static func differences(_ recorded: Any, _ actual: Any?, _ pointer: String) -> [String] {
            switch (recorded, actual) {
            case (let recorded as [String: Any], let actual as [String: Any]):
                return recorded.filter { $0.key != "looked_at_until" }.flatMap {
                    differences($1, actual[$0], "\(pointer)/\($0)")
                }
            case (let recorded as [Any], let actual as [Any]) where recorded.count == actual.count:
                return zip(recorded, actual).enumerated().flatMap { differences($1.0, $1.1, "\(pointer)/\($0)") }
            case (let recorded as NSObject, let actual as NSObject) where recorded == actual: return []
            default:
                // Timestamps on a replica can be off by the replication delay.
                if let recorded = seconds(recorded), let actual = seconds(actual), abs(recorded - actual) < 0.5 {
                    return []
                }
                return ["\(pointer): \(actual ?? "nothing") instead of \(recorded)"]
            }
        }
    }
}
