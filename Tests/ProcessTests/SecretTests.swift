import ApusAPIModel
import ApusEventLoop
import ApusPrimitives
import ApusWebServer
import Foundation
import HTTPTypes
import Synchronization
import Testing

@testable import ApusClientCommands

extension ProcessTests {
    /// Secrets by name: a server and a program get one and repeat it, and the cluster keeps it nowhere.
    @Suite struct Secrets {
        private static let secret = "tok_4f9a1c77e2b05d38"

        /// What the server was asked.
        private final class Asked: Sendable {
            let all = Mutex<[(key: String, isFromOutside: Bool)]>([])
            var count: Int { all.withLock { $0.count } }
        }

        /// Repeats `Authorization`: with 401 at `/refuse`, and at `/hold` only to the second who asks.
        private static func answer(_ request: Request, _ polled: Asked, _ folder: String) async -> Response {
            let key = request.headers[.authorization] ?? ""
            let processes = (try? FileManager.default.contentsOfDirectory(atPath: "/proc")) ?? []
            let isFromOutside = processes.filter { Int($0) != nil }.contains { process in
                let words = ((try? SettingFile.read(at: "/proc/\(process)/cmdline")) ?? []).split(separator: 0)
                return [folder, "--attempt"].allSatisfy { words.contains(Array($0.utf8)[...]) }
            }
            polled.all.withLock { $0.append((key, isFromOutside)) }
            if request.head.path == "/hold", polled.count == 1 {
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
            nodes: Int, _ body: (LocalCluster, _ url: String, Asked) async throws -> Void
        ) async throws {
            let supervisor = try Supervisor()
            let (folder, polled, loop) = (supervisor.folder + "/secrets", Asked(), try EventLoop(name: "test-server"))
            loop.start()
            let server = HTTPServer(
                on: TCPNetwork(on: loop, keepAlive: nil), scheduler: loop, settings: ServerSettings(),
                runsInline: { _ in false }, faultResponse: { _ in Response(status: .badRequest) },
                handler: { await Self.answer($0, polled, folder) })
            await #expect(throws: Never.self) {
                let url = "http://\(try await server.start(at: Address(host: "127.0.0.1", port: 0)) { _ in })"
                try FileManager.default.createDirectory(atPath: folder, withIntermediateDirectories: true)
                for (path, text) in [
                    (folder + "/partner", Self.secret + "\n"), (supervisor.folder + "/tell", Self.program),
                    (folder + "/allow", "partner = http \(url)\npartner = exec tell\n"),
                ] {
                    try text.write(toFile: path, atomically: true, encoding: .utf8)
                }
                chmod(supervisor.folder + "/tell", 0o755)
                var options = LocalCluster.Options(nodes: nodes)
                options.ofAll = ["--secrets", folder, "--programs", supervisor.folder, "--log-level", "trace"]
                options.environment = ["TEST_APUS_TRAP": "1", "SWIFT_BACKTRACE": "enable=no"]
                try await LocalCluster.run(options) { try await body($0, url, polled) }
            }
            await server.shutdown()
            await loop.shutdown()
            try await supervisor.end()
        }

        private func request(_ url: String) -> String {
            #"{"url": "\#(url)", "headers": {"Authorization": {"secret": "partner", "prefix": "Bearer "}}}"#
        }

        /// In each kind of place the mask is found: so the search has looked where the secret would be.
        private func expectNoSecret(in cluster: LocalCluster, of ids: [TaskID]) async throws {
            try await cluster.await("Redis has the results") {
                try cluster.redis.results(of: ids.map(\.description), cluster: cluster.name) == ids.count
            }
            var places: [String: [Data]] = [:]
            let paths =
                ids.flatMap { id in ["", "/events", "/why"].map { "/api/tasks/\(id)\($0)" } }
                + ["/api/tasks", "/api/dead-letters", "/api/dead-letters/groups", "/api/history", "/metrics"]
            for node in cluster.nodes {
                for path in paths { places["answers", default: []].append(Data(try await node.send(.get, path).body)) }
            }
            guard case .many(let keys) = try cluster.redis.ask("KEYS", "*") else { throw HarnessError("no keys") }
            for case .text(let key) in keys {
                var value = try cluster.redis.ask("MGET", key)
                if value == .many([.nothing]) { value = try cluster.redis.ask("SMEMBERS", key) }
                places["Redis", default: []].append(Data("\(key) \(value)".utf8))
            }
            // Journals, logs, the work folder, and what was written down of the stream of events.
            let root = URL(filePath: cluster.work).deletingLastPathComponent()
            for name in try FileManager.default.subpathsOfDirectory(atPath: root.path) {
                let path = root.appending(path: name).path
                let type = try? FileManager.default.attributesOfItem(atPath: path)[.type] as? FileAttributeType
                guard type == .typeRegular, let content = FileManager.default.contents(atPath: path) else { continue }
                #expect(content.range(of: Data(Self.secret.utf8)) == nil, "\(name)")
                if name.contains("journal-") { places["journals", default: []].append(content) }
            }
            for place in ["answers", "Redis", "journals"] {
                let contents = places[place] ?? []
                #expect(contents.allSatisfy { $0.range(of: Data(Self.secret.utf8)) == nil }, "\(place)")
                #expect(contents.contains { $0.range(of: Data("Bearer ***".utf8)) != nil }, "\(place)")
            }
        }

        @Test func noJournalLogKeyAnswerOrEventContainsThem() async throws {
            try await withCluster(nodes: 2) { cluster, url, polled in
                let (node, events) = (cluster.nodes[0], cluster.work + "/events")
                let exec = """
                    {"task_type": "exec", "retry": {"backoff": "none"},
                     "payload": {"program": "tell", "environment": {"KEY": {"secret": "partner"}}}}
                    """
                let ids = [
                    try await node.submit("http", request(url)).id,
                    try await node.submit("http", request(url + "/refuse")).id, try await node.accept(exec).id,
                ]
                let followed = ids.map(\.description).joined(separator: ",")
                let watcher = try launchDetached(
                    "/usr/bin/curl", ["-siN", "--max-time", "120", "\(node.url)/api/events?task=\(followed)"],
                    environment: [:],
                    log: events)
                defer { kill(watcher.pid, SIGKILL) }
                func heard(_ text: String) -> Bool {
                    (try? String(contentsOfFile: events, encoding: .utf8))?.contains(text) == true
                }
                let tasks = try await cluster.outcomes(of: ids)
                let (fine, refused, program) = (
                    tasks.first { $0.id == ids[0] }, tasks.first { $0.id == ids[1] }, tasks.first { $0.id == ids[2] }
                )
                #expect(polled.all.withLock { $0.map(\.key) } == Array(repeating: "Bearer " + Self.secret, count: 2))
                #expect(fine?.result?.text.contains(#""seen":"Bearer ***""#) == true)
                #expect(refused?.error?.message.hasSuffix(#"401: {"seen":"Bearer ***"}"#) == true)
                #expect(program?.result?.text.filter { $0 != " " } == #"["***",20,"checkpoint***"]"#)
                try await cluster.await("the stream has told of them") { heard("Bearer ***") }
                try await expectNoSecret(in: cluster, of: ids)
            }
        }

        /// A task that ran when its node ended by a fault runs in a process of its own afterwards.
        @Test func aTaskInAProcessOfItsOwnHasThemAsWell() async throws {
            try await withCluster(nodes: 1) { cluster, url, polled in
                let node = cluster.nodes[0]
                let id = try await node.submit("http", request(url + "/hold")).id
                try await cluster.await("the server is asked") { polled.count == 1 }
                // It may end before it answers.
                _ = try? await node.accept(#"{"task_type": "trap", "max_retries": 0}"#)
                try await cluster.await("the node has ended") { !node.isAlive }
                try node.start()
                try await cluster.awaitHealthy()
                let task = try await cluster.outcomes(of: [id]).first
                #expect(task?.result?.text.contains(#""seen":"Bearer ***""#) == true)
                let all = polled.all.withLock { $0 }
                #expect(all.map(\.isFromOutside) == [false, true] && all.last?.key == "Bearer " + Self.secret)
                try await expectNoSecret(in: cluster, of: [id])
            }
        }
    }
}
