import ApusPrimitives
import Foundation
import Testing

@testable import ApusClientCommands

extension ProcessTests {
    /// Types of tasks with settings: an endpoint to which nodes post them, and a circuit breaker.
    @Suite struct Endpoints {
        /// A web application in Python that answers as the payload says, and writes down who has asked.
        private static let application = """
            import http.server, json, sys

            class Application(http.server.BaseHTTPRequestHandler):
                protocol_version = "HTTP/1.1"

                def do_POST(self):
                    payload = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
                    names = ["Idempotency-Key", "Apus-Task-Type", "Apus-Lease", "webhook-signature"]
                    with open("asked", "a") as log:
                        log.write(json.dumps({"payload": payload} | {name: self.headers[name] for name in names}) + "\\n")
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

        private struct Asked: Decodable {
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

        private func polled(_ supervisor: Supervisor) throws -> [Asked] {
            let text = try String(contentsOfFile: supervisor.folder + "/asked", encoding: .utf8)
            // The last line may still be written.
            return text.split(separator: "\n").compactMap { try? JSONDecoder().decode(Asked.self, from: Data($0.utf8)) }
        }

        /// A node asks for the tasks of endpoints all the time, which says nothing about their types.
        @Test func aTypeKeepsItsTimeUntilATaskIsPosted() async throws {
            let secret = "whsec_\(Data(repeating: 7, count: 32).base64EncodedString())"
            let options = LocalCluster.Options(nodes: 1, environment: ["APUS_CALLBACK_SECRETS": secret])
            try await LocalCluster.run(options) { cluster in
                let node = cluster.nodes[0]
                func since(_ type: String) async throws -> String? {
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
                    toFile: node.data + "/task-types", atomically: true, encoding: .utf8)
                try node.start()
                try await cluster.awaitHealthy()
                let stored = "2023-11-14T22:13:20.000Z"
                _ = try await cluster.outcomes(of: [node.accept(#"{"task_type": "busy", "max_retries": 0}"#).id])
                #expect(try await since("quiet") == stored)
                #expect(try await since("busy").map { $0 > stored } == true)
            }
        }

        private func withApplication(_ body: (LocalCluster, Supervisor) async throws -> Void) async throws {
            let supervisor = try Supervisor()
            let secrets = supervisor.folder + "/secrets"
            try "whsec_\(Data(repeating: 7, count: 32).base64EncodedString())\n".write(
                toFile: secrets, atomically: true, encoding: .utf8)
            try "".write(toFile: supervisor.folder + "/asked", atomically: true, encoding: .utf8)
            try await LocalCluster.run(LocalCluster.Options(ofAll: ["--callback-secrets", secrets])) { cluster in
                do {
                    let application = try launchDetached(
                        "/bin/sh", ["-c", "cd \"$0\" && exec python3 -c \"$1\"", supervisor.folder, Self.application],
                        environment: Binary.environment, log: supervisor.folder + "/application.log")
                    try supervisor.adopt(application)
                    try await cluster.await("the application listens") {
                        (try? String(contentsOfFile: supervisor.folder + "/port", encoding: .utf8))?.hasSuffix("\n")
                            == true
                    }
                    let port = try String(contentsOfFile: supervisor.folder + "/port", encoding: .utf8)
                    let endpoint = "http://127.0.0.1:\(port.trimmingCharacters(in: .whitespacesAndNewlines))/tasks"
                    let answer = try await cluster.nodes[0].send(
                        .patch, "/api/task-types/invoice", body: #"{"endpoint": "\#(endpoint)"}"#)
                    #expect(answer.status == 200)
                    try await body(cluster, supervisor)
                } catch {
                    try await supervisor.end()
                    throw error
                }
                try await supervisor.end()
            }
        }

        private func task(_ status: Int, retries: Int = 0) -> String {
            #"{"task_type": "invoice", "payload": {"status": \#(status)}, "max_retries": \#(retries)}"#
        }

        @Test func nodesPostTasksToAnApplication() async throws {
            try await withApplication { cluster, supervisor in
                try await cluster.await("the type is known") {
                    try await cluster.nodes[1].send(.post, "/api/tasks", body: task(200)).status == 202
                }
                let ids = try await cluster.nodes[2].submit([200, 404, 503].map { task($0) })
                let ended = try await cluster.outcomes(of: ids)
                let tasks = ids.compactMap { id in ended.first { $0.id == id } }
                #expect(tasks.map(\.status) == ["completed", "failed", "failed"])
                #expect(tasks[0].result?.text == #"{"seen":{"status":200}}"#)
                #expect(tasks[1].error?.type == "http_status" && tasks[1].error?.isRetryable == false)
                #expect(tasks[2].error?.isRetryable == true)

                // It says later how this one has ended.
                let later = try await cluster.nodes[0].accept(task(202)).id
                try await cluster.await("the application has it") {
                    try polled(supervisor).contains { $0.payload.status == 202 }
                }
                let lease = try #require(try polled(supervisor).first { $0.payload.status == 202 })
                #expect(lease.type == "invoice" && lease.signature.hasPrefix("v1,"))
                let answer = try await cluster.nodes[1].send(
                    .post, "/api/leases/\(lease.lease)/complete", body: #"{"result": "later"}"#)
                #expect(answer.status == 200)
                #expect(try await cluster.outcomes(of: [later]).first?.result?.text == #""later""#)
            }
        }

        /// Approvals by people, say: they may be open for days.
        @Test func tasksThatAnApplicationKeepsHoldUpNoOthers() async throws {
            try await withApplication { cluster, supervisor in
                try await cluster.await("the type is known") {
                    try await cluster.nodes[1].send(.post, "/api/tasks", body: task(200)).status == 202
                }
                // More than all nodes post at a time, and than one worker may have at one of them.
                let count = 3200
                // It refuses some of so many connections at once.
                _ = try await cluster.nodes[0].submit((0..<count).map { _ in task(202, retries: 50) })
                try await cluster.await("the application has them all", within: .seconds(120)) {
                    try polled(supervisor).count { $0.payload.status == 202 } == count
                }
                let last = try await cluster.nodes[2].accept(task(200)).id
                #expect(try await cluster.outcomes(of: [last]).first?.status == "completed")
            }
        }

        @Test func aBreakerHoldsBackWhatWouldFail() async throws {
            try await withApplication { cluster, supervisor in
                let node = cluster.nodes[0]
                let rule = #"{"breaker": {"failures": 3, "rest": 2}, "concurrency_per_node": 1}"#
                #expect(try await node.send(.patch, "/api/task-types/invoice", body: rule).status == 200)
                try await cluster.await("the type is known") {
                    try await node.send(.post, "/api/tasks", body: task(200)).status == 202
                }
                let ids = try await node.submit(Array(repeating: task(503), count: 5) + [task(200), task(200)])
                var wasOpen = false
                var wasShown = false
                try await cluster.await("all have ended") {
                    let why = try await node.send(.get, "/api/tasks/\(ids[6])/why")
                    wasOpen = wasOpen || String(decoding: why.body, as: UTF8.self).contains(#""reason":"breaker_open""#)
                    let queues = try await cluster.nodes[1].send(.get, "/api/queues")
                    wasShown =
                        wasShown
                        || String(decoding: queues.body, as: UTF8.self).contains(#""held_task_types":["invoice"]"#)
                    return try await node.task(ids[6]).status == "completed"
                }
                #expect(wasOpen && wasShown)
                let ended = try await cluster.outcomes(of: ids)
                let tasks = ids.compactMap { id in ended.first { $0.id == id } }
                // What waited has used no attempt.
                #expect(tasks.allSatisfy { $0.attempt == 1 })
                #expect(tasks.map(\.status) == Array(repeating: "failed", count: 5) + ["completed", "completed"])
            }
        }
    }
}
