import ApusAPIModel
import ApusEventLoop
import ApusMutator
import ApusPrimitives
import ApusWebServer
import Foundation
import HTTPTypes
import Synchronization
import Testing

@testable import ApusClientCommands

extension ProcessTests {
    /// Named secrets. An HTTP server and a program receive a secret and echo it, but the cluster never stores it.
    @Suite(.secondTier) struct Secrets {
        private static let secret = "tok_4f9a1c77e2b05d38"

        /// The requests that the test server has received.
        private final class RequestLog: Sendable {
            let entries = Mutex<[(key: String, isFromOutside: Bool)]>([])
            var count: Int { entries.withLock { $0.count } }
        }

        /// Echoes the `Authorization` header. `/refuse` responds with 401, and `/hold` blocks the first request until
        /// its client disconnects.
        private static func handleRequest(_ request: Request, _ requests: RequestLog, _ directory: String) async
            -> Response
        {
            let key = request.headers[.authorization] ?? ""
            let processes = (try? FileManager.default.contentsOfDirectory(atPath: "/proc")) ?? []
            let isFromSubprocess = processes.filter { Int($0) != nil }.contains { process in
                let words = ((try? SettingFile.read(at: "/proc/\(process)/cmdline")) ?? []).split(separator: 0)
                return [directory, "--attempt"].allSatisfy { words.contains(Array($0.utf8)[...]) }
            }
            requests.entries.withLock { $0.append((key, isFromSubprocess)) }
            if request.head.path == "/hold", requests.count == 1 {
                await withCheckedContinuation { continuation in request.client.onDisconnect { continuation.resume() } }
            }
            return Response(
                status: request.head.path == "/refuse" ? .unauthorized : .ok,
                headers: [.contentType: "application/json", .eTag: key], body: Array(#"{"seen":"\#(key)"}"#.utf8))
        }

        private static let program = """
            #!/bin/sh
            printf '{"progress": 0.5, "note": "note %s", "checkpoint": "checkpoint %s"}\\n' "$KEY" "$KEY" >&3
            if [ "$TASK_ATTEMPT" = 1 ]; then echo "wrong $KEY" >&2; exit 1; fi
            echo "[\\"$KEY\\", ${#KEY}, $TASK_CHECKPOINT]"
            """

        private func withCluster(
            nodes: Int, _ body: (LocalCluster, _ url: String, RequestLog) async throws -> Void
        ) async throws {
            let supervisor = try Supervisor()
            let (directory, requests, loop) = (
                supervisor.directory + "/secrets", RequestLog(), try EventLoop(name: "test-server")
            )
            loop.start()
            let server = HTTPServer(
                on: TCPNetwork(on: loop, keepAlive: nil), scheduler: loop, settings: ServerSettings(),
                runsInline: { _ in false }, faultResponse: { _ in Response(status: .badRequest) },
                handler: { await Self.handleRequest($0, requests, directory) })
            await #expect(throws: Never.self) {
                let url = "http://\(try await server.start(at: Address(host: "127.0.0.1", port: 0)) { _ in })"
                try FileManager.default.createDirectory(atPath: directory, withIntermediateDirectories: true)
                for (path, text) in [
                    (directory + "/partner", Self.secret + "\n"), (supervisor.directory + "/tell", Self.program),
                    (directory + "/allow", "partner = http \(url)\npartner = exec tell\n"),
                ] {
                    try text.write(toFile: path, atomically: true, encoding: .utf8)
                }
                chmod(supervisor.directory + "/tell", 0o755)
                var options = LocalCluster.Options(nodes: nodes)
                options.nodeArguments = [
                    "--secrets", directory, "--programs", supervisor.directory, "--log-level", "trace",
                ]
                options.environment = ["TEST_APUS_TRAP": "1", "SWIFT_BACKTRACE": "enable=no"]
                try await LocalCluster.run(options) { try await body($0, url, requests) }
            }
            await server.shutdown()
            await loop.shutdown()
            try await supervisor.tearDown()
        }

        private func httpPayload(_ url: String) -> String {
            #"{"url": "\#(url)", "headers": {"Authorization": {"secret": "partner", "prefix": "Bearer "}}}"#
        }

        /// Expects the secret to appear nowhere. Responses, Redis and journals must each contain the masked value,
        /// which proves that the search covered the right data.
        private func expectNoSecret(in cluster: LocalCluster, of ids: [TaskID]) async throws {
            try await cluster.waitUntil("Redis has the results") {
                try cluster.redis.results(of: ids.map(\.description), cluster: cluster.name) == ids.count
            }
            var contentsBySource: [String: [Data]] = [:]
            let paths =
                ids.flatMap { id in ["", "/events", "/why"].map { "/api/tasks/\(id)\($0)" } }
                + ["/api/tasks", "/api/dead-letters", "/api/dead-letters/groups", "/api/history", "/metrics"]
            for node in cluster.nodes {
                for path in paths {
                    contentsBySource["answers", default: []].append(Data(try await node.send(.get, path).body))
                }
            }
            guard case .array(let keys) = try cluster.redis.execute("KEYS", "*") else { throw HarnessError("no keys") }
            for case .text(let key) in keys {
                var value = try cluster.redis.execute("MGET", key)
                if value == .array([.null]) { value = try cluster.redis.execute("SMEMBERS", key) }
                contentsBySource["Redis", default: []].append(Data("\(key) \(value)".utf8))
                if case .array(let values) = value, case .bytes(let bytes)? = values.first {
                    contentsBySource["Redis", default: []].append(Data(bytes))
                }
            }
            // Search the journals, the logs, the work directory and the captured event stream.
            let root = URL(filePath: cluster.workDirectory).deletingLastPathComponent()
            for name in try FileManager.default.subpathsOfDirectory(atPath: root.path) {
                let path = root.appending(path: name).path
                let type = try? FileManager.default.attributesOfItem(atPath: path)[.type] as? FileAttributeType
                guard type == .typeRegular, let content = FileManager.default.contents(atPath: path) else { continue }
                #expect(content.range(of: Data(Self.secret.utf8)) == nil, "\(name)")
                if name.contains("journal-") { contentsBySource["journals", default: []].append(content) }
            }
            for source in ["answers", "Redis", "journals"] {
                let contents = contentsBySource[source] ?? []
                #expect(contents.allSatisfy { $0.range(of: Data(Self.secret.utf8)) == nil }, "\(source)")
                #expect(contents.contains { $0.range(of: Data("Bearer ***".utf8)) != nil }, "\(source)")
            }
        }

        @Test func secretNeverAppearsInJournalsLogsRedisResponsesOrEvents() async throws {
            try await withCluster(nodes: 2) { cluster, url, requests in
                let (node, events) = (cluster.nodes[0], cluster.workDirectory + "/events")
                let exec = """
                    {"task_type": "exec", "retry": {"backoff": "none"},
                     "payload": {"program": "tell", "environment": {"KEY": {"secret": "partner"}}}}
                    """
                let ids = [
                    try await node.submit("http", httpPayload(url)).id,
                    try await node.submit("http", httpPayload(url + "/refuse")).id,
                    try await node.submit(json: exec).id,
                ]
                let followed = ids.map(\.description).joined(separator: ",")
                let watcher = try launchDetached(
                    executable: "/usr/bin/curl",
                    arguments: ["-siN", "--max-time", "120", "\(node.url)/api/events?task=\(followed)"],
                    environment: [:],
                    logPath: events)
                defer { kill(watcher.pid, SIGKILL) }
                func streamContains(_ text: String) -> Bool {
                    (try? String(contentsOfFile: events, encoding: .utf8))?.contains(text) == true
                }
                let tasks = try await cluster.awaitOutcomes(of: ids)
                let (succeeded, rejected, program) = (
                    tasks.first { $0.id == ids[0] }, tasks.first { $0.id == ids[1] }, tasks.first { $0.id == ids[2] }
                )
                #expect(
                    requests.entries.withLock { $0.map(\.key) } == Array(repeating: "Bearer " + Self.secret, count: 2))
                #expect(succeeded?.result?.text.contains(#""seen":"Bearer ***""#) == true)
                #expect(rejected?.error?.message.hasSuffix(#"401: {"seen":"Bearer ***"}"#) == true)
                #expect(program?.result?.text.filter { $0 != " " } == #"["***",20,"checkpoint***"]"#)
                try await cluster.waitUntil("the stream has reported the tasks") { streamContains("Bearer ***") }
                try await expectNoSecret(in: cluster, of: ids)
            }
        }

        /// A task that was running when its node crashed is rerun in an isolated subprocess.
        @Test func isolatedTaskReceivesSecretWithoutLeakingIt() async throws {
            try await withCluster(nodes: 1) { cluster, url, requests in
                let node = cluster.nodes[0]
                let id = try await node.submit("http", httpPayload(url + "/hold")).id
                try await cluster.waitUntil("the server has received a request") { requests.count == 1 }
                // The node may crash before it responds.
                _ = try? await node.submit(json: #"{"task_type": "trap", "max_retries": 0}"#)
                try await cluster.waitUntil("the node has exited") { !node.isAlive }
                try node.start()
                try await cluster.awaitHealthy()
                let task = try await cluster.awaitOutcomes(of: [id]).first
                #expect(task?.result?.text.contains(#""seen":"Bearer ***""#) == true)
                let entries = requests.entries.withLock { $0 }
                #expect(entries.map(\.isFromOutside) == [false, true] && entries.last?.key == "Bearer " + Self.secret)
                try await expectNoSecret(in: cluster, of: [id])
            }
        }
    }
}
