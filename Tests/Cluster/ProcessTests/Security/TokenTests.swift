import Apus
import ApusAPIModel
import ApusMutator
import ApusPrimitives
import Foundation
import Testing

@testable import ApusClientCommands

extension ProcessTests {
    /// API tokens on real nodes. A revocation is in effect on all nodes by the time its request returns.
    @Suite(.secondTier) struct Tokens {
        /// A request that curl runs in the background, so that it can be a long poll or a stream.
        private struct CurlRequest {
            let process: ProcessIdentity
            let log: String

            init(_ node: TestNode, _ path: String, as token: String?, body: String? = nil) throws {
                log = "\(node.log).\(UUID().uuidString)"
                var arguments = ["-sN", "--max-time", "90", "-w", "\n%{http_code}", node.url + path]
                if let token { arguments += ["-H", "Authorization: Bearer \(token)"] }
                if let body { arguments += ["--json", body] }
                process = try launchDetached(
                    executable: try #require(findExecutable("curl")), arguments: arguments, environment: [:],
                    logPath: log)
            }

            var text: String { get throws { try String(contentsOfFile: log, encoding: .utf8) } }

            func status() async throws -> Int? {
                _ = try await exitCode(of: process, within: .seconds(40))
                return Int(try text.suffix(3))
            }
        }

        private func status(_ node: TestNode, _ path: String, as token: String?) async throws -> Int? {
            try await CurlRequest(node, path, as: token).status()
        }

        /// Runs an `apus token` subcommand, and returns its output.
        @discardableResult
        private func runTokenCommand(_ arguments: String, at node: TestNode, as token: String = "", code: Int32 = 0)
            async throws
            -> String
        {
            let log = "\(node.log).\(UUID().uuidString)"
            let process = try LaunchContext().launch(
                try Binary.path(), ["token"] + arguments.split(separator: " ").map(String.init) + ["--node", node.url],
                environment: ["APUS_TOKEN": token], log: log)
            let actual = try await exitCode(of: process, within: .seconds(40))
            let output = try String(contentsOfFile: log, encoding: .utf8).trimmingCharacters(in: .newlines)
            try #require(actual == code, "token \(arguments): \(output)")
            return output
        }

        private struct Twice: TaskParameters {
            static let taskType = "double"
            typealias Output = Int
            var number: Int
        }

        @Test func revocationEndsPollsStreamsAndLeasesOnOtherNodes() async throws {
            try await LocalCluster.run { cluster in
                let (first, second, third) = (cluster.nodes[0], cluster.nodes[1], cluster.nodes[2])
                let replacementToken = try await runTokenCommand(
                    "add heir --scopes submit,work --types double", at: first)
                let token = try await runTokenCommand("add shop --scopes read,work", at: first)
                let delayed = try await first.submit(json: #"{"task_type": "echo", "delay": 600}"#)
                let leaseBody = #"{"worker": "old", "task_types": ["double"], "lease_seconds": 5, "wait": 50"#
                #expect(
                    try await CurlRequest(second, "/api/leases", as: token, body: leaseBody + #", "max": 0}"#).status()
                        == 200)
                let client = Client(third.url, token: replacementToken)
                let handle = try await client.submit(Twice(number: 21))
                let leased = try CurlRequest(second, "/api/leases", as: token, body: leaseBody + "}")
                #expect(try await leased.status() == 200)
                let lease = try #require(try leased.text.firstMatch(of: /"lease":"([^"]+)"/)).output.1

                let poll = try CurlRequest(second, "/api/tasks/\(delayed.id)?wait=50", as: token)
                let leasePoll = try CurlRequest(
                    second, "/api/leases", as: token, body: leaseBody + #", "max": 2, "holding": ["\#(lease)"]}"#)
                let stream = try CurlRequest(third, "/api/events", as: token)
                try await cluster.waitUntil("the stream has started") { try stream.text.contains("event: sample") }

                try await runTokenCommand("revoke shop", at: first)
                for node in cluster.nodes { #expect(try await status(node, "/health", as: token) == 401) }
                #expect(
                    try await CurlRequest(third, "/api/leases/\(lease)/complete", as: token, body: "{}").status() == 401
                )
                #expect(try await poll.status() == 401)
                #expect(try await leasePoll.status() == 401)
                #expect(try await stream.status() == 200)
                let rejection = await #expect(throws: Refused.self) {
                    try await Client(first.url, token: token).call("GET", "/health")
                }
                #expect(rejection?.status == 401)

                // Another worker takes over the task that the revoked worker held.
                var handlers = Handlers()
                handlers.add(Twice.self) { task, _ in 2 * task.number }
                let worker = Worker(third.url, token: replacementToken, handlers: handlers)
                let running = Task { try await worker.run() }
                let id = try #require(TaskID(handle.id))
                let task = try await cluster.awaitOutcomes(of: [id])[0]
                running.cancel()
                try await running.value
                #expect(task.result?.text == "42" && task.submittedBy == "heir")
                for node in cluster.nodes {
                    #expect(try !String(contentsOfFile: node.log, encoding: .utf8).contains(token))
                }
                #expect(try String(contentsOfFile: first.log, encoding: .utf8).contains("revokeToken"))
            }
        }

        @Test(.enabled("requires network namespaces") { await NetworkNamespace.isAvailable })
        func allNodesRequireTokensAndIsolatedNodeNeverAcceptsRevokedToken() async throws {
            var options = LocalCluster.Options()
            (options.hasNetwork, options.hasRedis) = (true, false)
            try await LocalCluster.run(options) { cluster in
                let network = try #require(cluster.network)
                let (first, third) = (cluster.nodes[0], cluster.nodes[2])
                let admin = try await runTokenCommand("add operator --scopes admin", at: first)
                let token = try await runTokenCommand("add shop --scopes read", at: first)
                #expect(
                    try await runTokenCommand("require", at: first, as: admin, code: 1).contains(
                        "last hour from 127.0.0.1"))
                try await runTokenCommand("require --yes", at: first, as: admin)
                for node in cluster.nodes { #expect(try await status(node, "/api/tasks", as: nil) == 401) }
                try await cluster.waitUntil("the token is accepted") {
                    try await status(third, "/api/tasks", as: token) == 200
                }

                network.isolate([2])
                try await runTokenCommand("revoke shop", at: first, as: admin)
                #expect(try await status(third, "/api/tasks", as: token) == 503)
                #expect(try await status(third, "/health", as: admin) == 200)

                // The restarted node reads from its disk that tokens are required, without contacting any peer.
                try await third.kill()
                try third.start()
                try await cluster.waitUntil("the node is listening") {
                    try await status(third, "/livez", as: nil) == 200
                }
                #expect(try await status(third, "/health", as: nil) == 401)
                #expect(try await status(third, "/api/tasks", as: token) == 503)

                network.heal()
                try await cluster.waitUntil("the node has learned of the revocation") {
                    try await status(third, "/api/tasks", as: token) == 401
                }
                try await cluster.waitUntil("the node is ready") { try await status(third, "/readyz", as: nil) == 200 }
                try await runTokenCommand("relax", at: first, as: admin)
                try await cluster.awaitHealthy()
            }
        }
    }
}
