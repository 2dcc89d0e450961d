import Apus
import ApusAPIModel
import ApusPrimitives
import Foundation
import Testing

@testable import ApusClientCommands

extension ProcessTests {
    /// Tokens at real nodes: a revocation holds at all of them when it is answered.
    @Suite struct Tokens {
        /// A request of curl, which may take long.
        private struct Asking {
            let process: ProcessIdentity
            let log: String

            init(_ node: TestNode, _ path: String, as token: String?, body: String? = nil) throws {
                log = "\(node.log).\(UUID().uuidString)"
                var words = ["-sN", "--max-time", "90", "-w", "\n%{http_code}", node.url + path]
                if let token { words += ["-H", "Authorization: Bearer \(token)"] }
                if let body { words += ["--json", body] }
                process = try launchDetached(try #require(findExecutable("curl")), words, environment: [:], log: log)
            }

            var text: String { get throws { try String(contentsOfFile: log, encoding: .utf8) } }

            func status() async throws -> Int? {
                _ = try await exitCode(of: process, within: .seconds(40))
                return Int(try text.suffix(3))
            }
        }

        private func status(_ node: TestNode, _ path: String, as token: String?) async throws -> Int? {
            try await Asking(node, path, as: token).status()
        }

        /// A verb of `apus token`. Returns what it printed.
        @discardableResult
        private func verb(_ words: String, at node: TestNode, as token: String = "", code: Int32 = 0) async throws
            -> String
        {
            let log = "\(node.log).\(UUID().uuidString)"
            let process = try Place().launch(
                try Binary.path(), ["token"] + words.split(separator: " ").map(String.init) + ["--node", node.url],
                environment: ["APUS_TOKEN": token], log: log)
            let actual = try await exitCode(of: process, within: .seconds(40))
            let output = try String(contentsOfFile: log, encoding: .utf8).trimmingCharacters(in: .newlines)
            try #require(actual == code, "token \(words): \(output)")
            return output
        }

        private struct Twice: TaskParameters {
            static let taskType = "double"
            typealias Output = Int
            var number: Int
        }

        @Test func aRevocationEndsPollsStreamsAndLeasesAtOtherNodes() async throws {
            try await LocalCluster.run { cluster in
                let (first, second, third) = (cluster.nodes[0], cluster.nodes[1], cluster.nodes[2])
                let successor = try await verb("add heir --scopes submit,work --types double", at: first)
                let token = try await verb("add shop --scopes read,work", at: first)
                let late = try await first.accept(#"{"task_type": "echo", "delay": 600}"#)
                let asking = #"{"worker": "old", "task_types": ["double"], "lease_seconds": 5, "wait": 50"#
                #expect(
                    try await Asking(second, "/api/leases", as: token, body: asking + #", "max": 0}"#).status() == 200)
                let client = Client(third.url, token: successor)
                let handle = try await client.submit(Twice(number: 21))
                let leased = try Asking(second, "/api/leases", as: token, body: asking + "}")
                #expect(try await leased.status() == 200)
                let lease = try #require(try leased.text.firstMatch(of: /"lease":"([^"]+)"/)).output.1

                let poll = try Asking(second, "/api/tasks/\(late.id)?wait=50", as: token)
                let more = try Asking(
                    second, "/api/leases", as: token, body: asking + #", "max": 2, "holding": ["\#(lease)"]}"#)
                let stream = try Asking(third, "/api/events", as: token)
                try await cluster.await("the stream has begun") { try stream.text.contains("event: sample") }

                try await verb("revoke shop", at: first)
                for node in cluster.nodes { #expect(try await status(node, "/health", as: token) == 401) }
                #expect(try await Asking(third, "/api/leases/\(lease)/complete", as: token, body: "{}").status() == 401)
                #expect(try await poll.status() == 401)
                #expect(try await more.status() == 401)
                #expect(try await stream.status() == 200)
                let refusal = await #expect(throws: Refused.self) {
                    try await Client(first.url, token: token).call("GET", "/health")
                }
                #expect(refusal?.status == 401)

                // The task that the revoked worker had goes to another one.
                var handlers = Handlers()
                handlers.add(Twice.self) { task, _ in 2 * task.number }
                let worker = Worker(third.url, token: successor, handlers: handlers)
                let running = Task { try await worker.run() }
                let id = try #require(TaskID(handle.id))
                let task = try await cluster.outcomes(of: [id])[0]
                running.cancel()
                try await running.value
                #expect(task.result?.text == "42" && task.submittedBy == "heir")
                for node in cluster.nodes {
                    #expect(try !String(contentsOfFile: node.log, encoding: .utf8).contains(token))
                }
                #expect(try String(contentsOfFile: first.log, encoding: .utf8).contains("revokeToken"))
            }
        }

        @Test(.enabled("network namespaces are permitted") { await NetworkNamespace.arePermitted })
        func theyAreRequiredEverywhereAndANodeThatIsCutOffTakesNoRevokedOne() async throws {
            var options = LocalCluster.Options()
            (options.hasNetwork, options.hasRedis) = (true, false)
            try await LocalCluster.run(options) { cluster in
                let network = try #require(cluster.network)
                let (first, third) = (cluster.nodes[0], cluster.nodes[2])
                let admin = try await verb("add operator --scopes admin", at: first)
                let token = try await verb("add shop --scopes read", at: first)
                #expect(try await verb("require", at: first, as: admin, code: 1).contains("last hour from 127.0.0.1"))
                try await verb("require --yes", at: first, as: admin)
                for node in cluster.nodes { #expect(try await status(node, "/api/tasks", as: nil) == 401) }
                try await cluster.await("the token is taken") {
                    try await status(third, "/api/tasks", as: token) == 200
                }

                network.isolate([2])
                try await verb("revoke shop", at: first, as: admin)
                #expect(try await status(third, "/api/tasks", as: token) == 503)
                #expect(try await status(third, "/health", as: admin) == 200)

                // Its disk tells it that tokens are required, before any other node does.
                try await third.kill()
                try third.start()
                try await cluster.await("it listens") { try await status(third, "/livez", as: nil) == 200 }
                #expect(try await status(third, "/health", as: nil) == 401)
                #expect(try await status(third, "/api/tasks", as: token) == 503)

                network.heal()
                try await cluster.await("it has heard of the revocation") {
                    try await status(third, "/api/tasks", as: token) == 401
                }
                try await cluster.await("it is ready") { try await status(third, "/readyz", as: nil) == 200 }
                try await verb("relax", at: first, as: admin)
                try await cluster.awaitHealthy()
            }
        }
    }
}
