import ApusAPIModel
import ApusPrimitives
import Foundation
import Testing

@testable import ApusClientCommands

extension ProcessTests {
    /// Data folders that released versions left. Each is kept in `Released/VERSION`, with what its nodes told of it.
    @Suite struct ReleasedData {
        private static let folder = URL(filePath: #filePath).deletingLastPathComponent().appending(path: "Released")
        /// How long failed tasks are kept; others say it themselves.
        private static let deadLetterSeconds = 30 * 86_400.0

        /// They open whole; the cluster goes on with them, in the present format, and opens that, too.
        @Test(arguments: [(1, "local"), (2, "local-56d9")])
        func dataOfAnEarlierVersionOpensWhole(_ version: Int, ofTheCluster name: String) async throws {
            let folder = Self.folder.appending(path: "\(version)")
            let data = try Data(contentsOf: folder.appending(path: "expected.json"))
            let expected = try #require(try JSONSerialization.jsonObject(with: data) as? [String: [String: Any]])
            let options = LocalCluster.Options(
                name: name, archive: folder.appending(path: "data.tar.gz").path(percentEncoded: false))
            try await LocalCluster.run(options) { cluster in
                try await compare(expected, at: cluster.nodes[1])
                let ids = try await cluster.nodes[2].submit(20, "echo", "1")
                #expect(try await cluster.outcomes(of: ids).allSatisfy { $0.status == "completed" })

                for node in cluster.nodes { try await node.kill() }
                for node in cluster.nodes { try node.start() }
                try await cluster.awaitHealthy()
                try await compare(expected, at: cluster.nodes[0])
                #expect(try await cluster.outcomes(of: ids).allSatisfy { $0.status == "completed" })
            }
        }

        /// What Apus 1.1 wrote after these requests, and refused at its next start:
        ///
        /// - 2,500 tasks with short keys, and a snapshot; 2,050 dead letters run again at once with 64 slots;
        /// - a chain of 1,000 tasks with a `gather`; a step that names its parent twice, once in capitals;
        /// - a `for_each` with a ref of 62 letters, and one whose item has 400,000 `\b`; a schedule with jitter and an expiry of a year.
        @Test func aJournalThatItsOwnVersionRefusesOpensWhole() async throws {
            let folder = Self.folder.appending(path: "2-refused/data.tar.gz")
            let options = LocalCluster.Options(
                nodes: 1, name: "local", ofAll: ["--copies", "1"], archive: folder.path(percentEncoded: false))
            try await LocalCluster.run(options) { cluster in
                let node = cluster.nodes[0]
                let halted = try await depth(of: "halted", at: node)
                #expect(halted["pending"] == 2502 && halted["blocked"] == 1001, "\(halted)")
                #expect(try await depth(of: "dead", at: node).values.reduce(0, +) == 2050)

                #expect(try await node.send(.patch, "/api/queues/halted", body: #"{"paused": false}"#).status == 200)
                try await cluster.await("all of it has run", within: .seconds(60)) {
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

        private func compare(_ expected: [String: [String: Any]], at node: TestNode) async throws {
            let paths = [
                "workflow": "/api/workflows/", "schedules": "/api/schedules", "subscriptions": "/api/subscriptions",
            ]
            var compared = 0
            for (name, wanted) in expected where !Self.isOver(wanted) {
                let path = paths[name.hasPrefix("workflow") ? "workflow" : name] ?? "/api/tasks/"
                let answer = try await node.send(
                    .get, path + (path.hasSuffix("/") ? wanted["id"] as? String ?? "" : ""))
                #expect(answer.status == 200, "\(name): \(answer.problem)")
                let told = try JSONSerialization.jsonObject(with: Data(answer.body))
                #expect(Self.differences(wanted, told, name) == [])
                compared += 1
            }
            #expect(compared >= 6, "the others have run, or are forgotten by now")
        }

        private static func seconds(_ time: Any?) -> Double? {
            guard let text = time as? String else { return nil }
            let style = Date.ISO8601FormatStyle(includingFractionalSeconds: true)
            return try? Date(text, strategy: style).timeIntervalSince1970
        }

        /// The data is of December 2026: what had ended then is forgotten some day, and what waited for a time runs.
        private static func isOver(_ task: [String: Any]) -> Bool {
            let now = Date.now.timeIntervalSince1970
            if let end = task["looked_at_until"] as? Double { return now > end }
            if let end = seconds(task["finished_at"]) {
                let kept = task["status"] as? String == "failed" ? deadLetterSeconds : task["result_ttl"] as? Double
                return now > end + (kept ?? 0)
            }
            return seconds(task["run_at"]).map { now > $0 } ?? false
        }

        /// More than there was is right.
        private static func differences(_ wanted: Any, _ told: Any?, _ place: String) -> [String] {
            switch (wanted, told) {
            case (let wanted as [String: Any], let told as [String: Any]):
                return wanted.filter { $0.key != "looked_at_until" }.flatMap {
                    differences($1, told[$0], "\(place)/\($0)")
                }
            case (let wanted as [Any], let told as [Any]) where wanted.count == told.count:
                return zip(wanted, told).enumerated().flatMap { differences($1.0, $1.1, "\(place)/\($0)") }
            case (let wanted as NSObject, let told as NSObject) where wanted == told: return []
            default:
                // The times of a copy lack what it took to arrive.
                if let wanted = seconds(wanted), let told = seconds(told), abs(wanted - told) < 0.5 { return [] }
                return ["\(place): \(told ?? "nothing") instead of \(wanted)"]
            }
        }
    }
}
