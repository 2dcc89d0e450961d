import ApusMutator
import ApusPrimitives
import Foundation
import Testing

@testable import ApusClientCommands

extension ProcessTests {
    /// Task type settings: an HTTP endpoint to which nodes post tasks, and a circuit breaker.
    @Suite(.secondTier) struct Endpoints {
        /// A Python web application that logs each request and responds with the status code given in the payload.
        /// For status 0, it waits until the node closes the connection, and then creates the file `closed`.
        private static let application = """
            import http.server, json, sys

            class Application(http.server.BaseHTTPRequestHandler):
                protocol_version = "HTTP/1.1"

                def do_POST(self):
                    payload = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
                    names = ["Idempotency-Key", "Apus-Task-Type", "Apus-Lease", "webhook-signature"]
                    with open("asked", "a") as log:
                        log.write(json.dumps({"payload": payload} | {name: self.headers[name] for name in names}) + "\\n")
                    if payload["status"] == 0:
                        self.rfile.read()
                        return open("closed", "w").close()
                    answer = json.dumps({"seen": payload}).encode()
                    self.send_response(payload["status"])
                    self.send_header("Content-Length", str(len(answer)))
                    self.end_headers()
                    self.wfile.write(answer)

                def log_message(self, *arguments):
                    pass

            server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Application)
            with open("port", "w") as file:
                file.write(f"{server.server_port}\\n")
            server.serve_forever()
            """

        private struct LoggedRequest: Decodable {
            struct Payload: Decodable { var status: Int }
            var payload: Payload
            var lease: String
            var type: String
            var signature: String

            enum CodingKeys: String, CodingKey {
                case payload
                case lease = "Apus-Lease"
                case type = "Apus-Task-Type"
                case signature = "webhook-signature"
            }
        }

        private func loggedRequests(_ supervisor: Supervisor) throws -> [LoggedRequest] {
            let text = try String(contentsOfFile: supervisor.directory + "/asked", encoding: .utf8)
            // The last line may be incomplete.
            return text.split(separator: "\n").compactMap {
                try? JSONDecoder().decode(LoggedRequest.self, from: Data($0.utf8))
            }
        }

        /// A node polls for endpoint tasks continuously, so polling alone must not update a type's `workers_since`.
        @Test func workersSinceIsUnchangedUntilTaskIsPostedToEndpoint() async throws {
            let secret = "whsec_\(Data(repeating: 7, count: 32).base64EncodedString())"
            let options = LocalCluster.Options(nodes: 1, environment: ["APUS_CALLBACK_SECRETS": secret])
            try await LocalCluster.run(options) { cluster in
                let node = cluster.nodes[0]
                func workersSince(_ type: String) async throws -> String? {
                    let body = try await node.send(.get, "/api/task-types").body
                    let all = try JSONSerialization.jsonObject(with: Data(body)) as? [String: Any]
                    let types = all?["task_types"] as? [[String: Any]]
                    return types?.first { $0["name"] as? String == type }?["workers_since"] as? String
                }
                for type in ["quiet", "busy"] {
                    let body = #"{"endpoint": "\#(node.url)/nowhere"}"#
                    #expect(try await node.send(.patch, "/api/task-types/\(type)", body: body).status == 200)
                }
                #expect(try await node.terminate(within: .seconds(30)) == 0)
                try "served 1700000000000 busy\nserved 1700000000000 quiet\n".write(
                    toFile: node.dataDirectory + "/task-types", atomically: true, encoding: .utf8)
                try node.start()
                try await cluster.awaitHealthy()
                let stored = "2023-11-14T22:13:20.000Z"
                _ = try await cluster.awaitOutcomes(of: [
                    node.submit(json: #"{"task_type": "busy", "max_retries": 0}"#).id
                ])
                #expect(try await workersSince("quiet") == stored)
                #expect(try await workersSince("busy").map { $0 > stored } == true)
            }
        }

        private func withApplication(
            postsFromFirstNodeOnly: Bool = false, _ body: (LocalCluster, Supervisor) async throws -> Void
        ) async throws {
            let supervisor = try Supervisor()
            let secrets = supervisor.directory + "/secrets"
            try "whsec_\(Data(repeating: 7, count: 32).base64EncodedString())\n".write(
                toFile: secrets, atomically: true, encoding: .utf8)
            try "".write(toFile: supervisor.directory + "/asked", atomically: true, encoding: .utf8)
            let arguments = ["--callback-secrets", secrets]
            let options: LocalCluster.Options =
                postsFromFirstNodeOnly ? .init(firstNodeArguments: arguments) : .init(nodeArguments: arguments)
            try await LocalCluster.run(options) { cluster in
                do {
                    let application = try launchDetached(
                        executable: "/bin/sh",
                        arguments: [
                            "-c", "cd \"$0\" && exec python3 -c \"$1\"", supervisor.directory, Self.application,
                        ],
                        environment: Binary.environment, logPath: supervisor.directory + "/application.log")
                    try supervisor.adopt(application)
                    try await cluster.waitUntil("the application is listening") {
                        (try? String(contentsOfFile: supervisor.directory + "/port", encoding: .utf8))?.hasSuffix("\n")
                            == true
                    }
                    let port = try String(contentsOfFile: supervisor.directory + "/port", encoding: .utf8)
                    let endpoint = "http://127.0.0.1:\(port.trimmingCharacters(in: .whitespacesAndNewlines))/tasks"
                    let response = try await cluster.nodes[0].send(
                        .patch, "/api/task-types/invoice", body: #"{"endpoint": "\#(endpoint)"}"#)
                    #expect(response.status == 200)
                    try await body(cluster, supervisor)
                } catch {
                    try await supervisor.tearDown()
                    throw error
                }
                try await supervisor.tearDown()
            }
        }

        private func taskJSON(_ status: Int, retries: Int = 0) -> String {
            #"{"task_type": "invoice", "payload": {"status": \#(status)}, "max_retries": \#(retries)}"#
        }

        @Test func nodesPostTasksToAnApplication() async throws {
            try await withApplication { cluster, supervisor in
                try await cluster.waitUntil("the type is known") {
                    try await cluster.nodes[1].send(.post, "/api/tasks", body: taskJSON(200)).status == 202
                }
                let ids = try await cluster.nodes[2].submit([200, 404, 503].map { taskJSON($0) })
                let finished = try await cluster.awaitOutcomes(of: ids)
                let tasks = ids.compactMap { id in finished.first { $0.id == id } }
                #expect(tasks.map(\.status) == ["completed", "failed", "failed"])
                #expect(tasks[0].result?.text == #"{"seen":{"status":200}}"#)
                #expect(tasks[1].error?.type == "http_status" && tasks[1].error?.isRetryable == false)
                #expect(tasks[2].error?.isRetryable == true)

                // With status 202, the application reports the outcome later.
                let later = try await cluster.nodes[0].submit(json: taskJSON(202)).id
                try await cluster.waitUntil("the application has received the task") {
                    try loggedRequests(supervisor).contains { $0.payload.status == 202 }
                }
                let lease = try #require(try loggedRequests(supervisor).first { $0.payload.status == 202 })
                #expect(lease.type == "invoice" && lease.signature.hasPrefix("v1,"))
                let response = try await cluster.nodes[1].send(
                    .post, "/api/leases/\(lease.lease)/complete", body: #"{"result": "later"}"#)
                #expect(response.status == 200)
                #expect(try await cluster.awaitOutcomes(of: [later]).first?.result?.text == #""later""#)
            }
        }

        /// An owner without a quorum postpones its deadlines, so the HTTP client is the first to notice the timeout.
        @Test func requestThatOutlastsItsAttemptFailsAsTimeout() async throws {
            try await withApplication(postsFromFirstNodeOnly: true) { cluster, supervisor in
                let owner = cluster.nodes[0]
                try await cluster.waitUntil("the type is known") {
                    try await owner.send(.post, "/api/tasks", body: taskJSON(200)).status == 202
                }
                let task = #"{"task_type": "invoice", "payload": {"status": 0}, "max_retries": 0, "timeout": 6}"#
                let ids = try await owner.submit([task])
                try await cluster.waitUntil("the application has received the task") {
                    try loggedRequests(supervisor).contains { $0.payload.status == 0 }
                }
                for node in cluster.nodes.dropFirst() { try node.signal(SIGSTOP) }
                try await cluster.waitUntil("the request has timed out") {
                    FileManager.default.fileExists(atPath: supervisor.directory + "/closed")
                }
                for node in cluster.nodes.dropFirst() { try node.signal(SIGCONT) }
                #expect(try await cluster.awaitOutcomes(of: ids).map(\.error?.type) == ["timeout"])
            }
        }

        /// Such tasks, for example manual approvals, can stay unfinished for days.
        @Test func tasksAwaitingExternalCompletionDoNotBlockOthers() async throws {
            try await withApplication { cluster, supervisor in
                try await cluster.waitUntil("the type is known") {
                    try await cluster.nodes[1].send(.post, "/api/tasks", body: taskJSON(200)).status == 202
                }
                // Exceeds both the number of concurrent posts of all nodes and the number of leases that one worker may
                // hold at one node.
                let count = 3200
                // Retries are needed because the application rejects some of the many simultaneous connections.
                _ = try await cluster.nodes[0].submit((0..<count).map { _ in taskJSON(202, retries: 50) })
                try await cluster.waitUntil("the application has received all tasks", within: .seconds(120)) {
                    try loggedRequests(supervisor).count { $0.payload.status == 202 } == count
                }
                let last = try await cluster.nodes[2].submit(json: taskJSON(200)).id
                #expect(try await cluster.awaitOutcomes(of: [last]).first?.status == "completed")
            }
        }

        @Test func openCircuitBreakerDelaysTasksWithoutUsingAttempts() async throws {
            try await withApplication { cluster, supervisor in
                let node = cluster.nodes[0]
                let rule = #"{"breaker": {"failures": 3, "rest": 2}, "concurrency_per_node": 1}"#
                #expect(try await node.send(.patch, "/api/task-types/invoice", body: rule).status == 200)
                try await cluster.waitUntil("the type is known") {
                    try await node.send(.post, "/api/tasks", body: taskJSON(200)).status == 202
                }
                let ids = try await node.submit(
                    Array(repeating: taskJSON(503), count: 5) + [taskJSON(200), taskJSON(200)])
                var wasOpen = false
                var wasShown = false
                try await cluster.waitUntil("all tasks have finished") {
                    let why = try await node.send(.get, "/api/tasks/\(ids[6])/why")
                    wasOpen = wasOpen || String(decoding: why.body, as: UTF8.self).contains(#""reason":"breaker_open""#)
                    let queues = try await cluster.nodes[1].send(.get, "/api/queues")
                    wasShown =
                        wasShown
                        || String(decoding: queues.body, as: UTF8.self).contains(#""held_task_types":["invoice"]"#)
                    return try await node.task(ids[6]).status == "completed"
                }
                #expect(wasOpen && wasShown)
                let finished = try await cluster.awaitOutcomes(of: ids)
                let tasks = ids.compactMap { id in finished.first { $0.id == id } }
                // Waiting for the breaker does not use an attempt.
                #expect(tasks.allSatisfy { $0.attempt == 1 })
                #expect(tasks.map(\.status) == Array(repeating: "failed", count: 5) + ["completed", "completed"])
            }
        }
    }
}
