import ApusAPIModel
import ApusPrimitives
import HTTPTypes
import Testing

@testable import ApusClientCommands

extension ProcessTests {
    @Suite struct Reading {
        /// The second address of a node shows all, and takes nothing.
        @Test func whoOnlyLooksSeesEverythingAndChangesNothing() async throws {
            let port = try LocalCluster.choosePorts(1)[0]
            let options = LocalCluster.Options(
                nodes: 1, hasRedis: false, ofTheFirst: ["--read-only", "127.0.0.1:\(port)"])
            try await LocalCluster.run(options) { cluster in
                let task = try await cluster.nodes[0].accept(#"{"task_type": "noop", "delay": 600}"#).id
                func ask(_ method: HTTPRequest.Method, _ path: String) async throws -> ClusterClient.Response {
                    try await ClusterClient.send(
                        method, path, to: "http://127.0.0.1:\(port)", body: method == .get ? nil : [],
                        timeout: .seconds(30))
                }
                #expect(try await ask(.get, "/api/tasks/\(task)").document(as: TaskDocument.self).id == task)
                #expect(try await ask(.get, "/").status == 200)
                let refused = try await ask(.delete, "/api/tasks/\(task)")
                #expect(refused.status == 403)
                #expect(refused.problem.message.contains("is read-only"))
                #expect(try await cluster.nodes[0].task(task).status == "scheduled")
                let metrics = String(decoding: try await ask(.get, "/metrics").body, as: UTF8.self)
                #expect(metrics.contains(#"{operation="submitTask",code="2xx"} 1"#), "both addresses count together")
            }
        }
    }
}
