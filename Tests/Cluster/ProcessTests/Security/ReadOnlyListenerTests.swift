import ApusAPIModel
import ApusMutator
import ApusPrimitives
import HTTPTypes
import Testing

@testable import ApusClientCommands

extension ProcessTests {
    @Suite(.secondTier) struct ReadOnlyListener {
        /// The `--read-only` address serves the API and the dashboard, but rejects changes.
        @Test func readOnlyListenerServesReadsAndRejectsWrites() async throws {
            let port = try LocalCluster.choosePorts(1)[0]
            let options = LocalCluster.Options(
                nodes: 1, hasRedis: false, firstNodeArguments: ["--read-only", "127.0.0.1:\(port)"])
            try await LocalCluster.run(options) { cluster in
                let task = try await cluster.nodes[0].submit(json: #"{"task_type": "noop", "delay": 600}"#).id
                func sendReadOnly(_ method: HTTPRequest.Method, _ path: String) async throws -> ClusterClient.Response {
                    try await ClusterClient.send(
                        method, path, to: "http://127.0.0.1:\(port)", body: method == .get ? nil : [],
                        timeout: .seconds(30))
                }
                #expect(
                    try await sendReadOnly(.get, "/api/tasks/\(task)").decodeSuccessBody(as: TaskDocument.self).id
                        == task)
                #expect(try await sendReadOnly(.get, "/").status == 200)
                let rejected = try await sendReadOnly(.delete, "/api/tasks/\(task)")
                #expect(rejected.status == 403)
                #expect(rejected.problem.message.contains("is read-only"))
                #expect(try await cluster.nodes[0].task(task).status == "scheduled")
                let metrics = String(decoding: try await sendReadOnly(.get, "/metrics").body, as: UTF8.self)
                #expect(metrics.contains(#"{operation="submitTask",code="2xx"} 1"#), "both addresses count together")
            }
        }
    }
}
