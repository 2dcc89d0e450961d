import ApusMutator
import ApusPrimitives
import ApusService
import Foundation
import Testing

@testable import ApusClientCommands

extension ProcessTests {
    /// The client commands against real nodes, run from a shell as a user or a script would run them.
    @Suite(.secondTier) struct ClientCommands {
        private struct Shell {
            let cluster: LocalCluster

            /// Runs `apus LINE`, and returns its standard output followed by its standard error.
            @discardableResult
            func callAsFunction(_ line: String, code: Int32 = 0) async throws -> String {
                let output = try await run(line)
                guard output.code == code else {
                    throw HarnessError("apus \(line) exited with \(output.code): \(output.standard)\(output.error)")
                }
                return output.standard + output.error
            }

            func run(_ line: String) async throws -> (code: Int32, standard: String, error: String) {
                let log = "\(cluster.workDirectory)/output-\(UUID().uuidString)"
                let process = try launchDetached(
                    executable: "/bin/sh", arguments: ["-c", "{ \"$0\" \(line)\n} 2>'\(log).error'", Binary.path()],
                    environment: Binary.environment.merging(["APUS_URL": cluster.nodes[0].url]) { $1 }, logPath: log)
                let code = try await exitCode(of: process, within: .seconds(60))
                let standard = try String(contentsOfFile: log, encoding: .utf8)
                return (code, standard, try String(contentsOfFile: log + ".error", encoding: .utf8))
            }

            /// Returns the output of `apus LINE --json`, which must be a single document.
            func json(_ line: String, code: Int32 = 0) async throws -> JSONValue {
                try JSONDecoder().decode(JSONValue.self, from: Data(try await self(line + " --json", code: code).utf8))
            }

            /// Runs `apus LINE`, and returns the ID at the start of its output.
            func id(_ line: String) async throws -> String { String(try await self(line).prefix(36)) }

            func writeInputFile(_ contents: String, encoding: String.Encoding = .utf8) throws -> String {
                let path = "\(cluster.workDirectory)/input-\(UUID().uuidString)"
                try contents.data(using: encoding)?.write(to: URL(filePath: path))
                return path
            }

            func awaitOutput(of line: String, containing text: String) async throws {
                let appeared = try await pollUntil(within: .seconds(30), every: .milliseconds(100)) {
                    try await run(line).standard.contains(text)
                }
                guard appeared else { throw HarnessError("apus \(line) never printed \(text)") }
            }
        }

        private func withShell(nodes: Int = 1, _ body: (Shell) async throws -> Void) async throws {
            try await LocalCluster.run(.init(nodes: nodes, hasRedis: false)) { try await body(Shell(cluster: $0)) }
        }

        /// A task that fails on its first attempt, because its payload is invalid.
        private static let failingSubmission = #"submit sleep '{"milliseconds": "x"}' --retries 0"#

        @Test func submitSetsEveryTaskField() async throws {
            try await withShell { apus in
                let parent = try await apus.id("submit apus.wait")
                let line = """
                    submit echo 1 --queue q --priority critical --timeout 2m --retries 7 --backoff fixed --backoff-base 500ms \
                    --backoff-max 1m --backoff-jitter 0.5 --expires-in 2d --result-ttl 1h --metadata a=b=c --fairness-key f \
                    --submitted-by ada --idempotency-key i --idempotency-window 1h --depends-on \(parent.suffix(8)) \
                    --depends-on-signal go --on-dependency-failure run
                    """
                let id = try await apus.id(line)
                #expect(try await apus.id(line) == id)
                let task = try await apus.json("get \(id)")
                let retry: JSONValue = ["backoff": "fixed", "base": .number(0.5), "max": 60, "jitter": .number(0.5)]
                let expected: [String: JSONValue] = [
                    "queue": "q", "priority": 10, "timeout": 120, "max_retries": 7, "retry": retry, "result_ttl": 3600,
                    "metadata": ["a": "b=c"], "fairness_key": "f", "submitted_by": "ada",
                    "on_dependency_failure": "run",
                ]
                for (field, value) in expected { #expect(task[field] == value, "\(field)") }
                let why = try await apus("why \(id.suffix(8))")
                #expect(why.contains("blocker  task \(parent)") && why.contains("blocker  signal go"), "\(why)")
                try await apus("approve \(parent.suffix(8))")
                try await apus("signal go")
                #expect(try await apus("get \(id) --result") == "1\n")

                let start = Timestamp(milliseconds: Timestamp.now.milliseconds + 3_600_000).rfc3339
                let later = try await apus.id("submit noop --run-at \(start) --ordering-key k --delivery at_most_once")
                let scheduled = try await apus.json("get \(later)")
                #expect(scheduled["status"] == "scheduled" && scheduled["ordering_key"] == "k")
                #expect(scheduled["delivery"] == "at_most_once")

                let batch = "--unique u --on-repeat append --unique-size 2 --delay 1h"
                try await apus("submit echo 1 \(batch)")
                #expect(try await apus("submit echo 2 \(batch) --result") == "[1,2]\n")
            }
        }

        @Test func userSuppliedJSONIsNeverReformatted() async throws {
            let json = #"{"p": 1.10,"b":12345678901234567890.5,"e":1e999}"#
            try await withShell { apus in
                let file = try apus.writeInputFile(json + "\r\n", encoding: .utf16)
                #expect(try await apus("submit echo - --result < \(file)") == json + "\n")
                let report = try await apus("submit echo @\(file) --wait")
                #expect(report.contains("payload   \(json)\nresult    \(json)\n"), "\(report)")

                try await apus("schedules create s echo '\(json)' --every 1d")
                try await apus("schedules pause s")
                #expect(try await apus("schedules get s").contains(json))

                try await apus("subscriptions create fixed a echo '\(json)'")
                #expect(try await apus("subscriptions get fixed").contains(json))
                try await apus("subscriptions create copy b echo")
                let task = try await apus("publish b @\(file)").split(separator: "\n")[1].dropFirst(2).prefix(36)
                #expect(try await apus("get \(task) --result") == json + "\n")
            }
        }

        @Test func jsonOutputIsOneDocumentAndErrorsAreJSON() async throws {
            try await withShell { apus in
                #expect(try await apus.json("submit echo 5 --result")["result"] == 5)
                #expect(try await apus("submit echo 5 --wait --json").split(separator: "\n").count == 2)
                #expect(try await apus("submit noop --count 100").split(separator: "\n").count == 1)

                let missing = try await apus.run("schedules get nothing --json")
                #expect(missing.code == 1 && missing.standard.isEmpty)
                let error = try JSONDecoder().decode(JSONValue.self, from: Data(missing.error.utf8))["error"]
                #expect(error?["problem"]?["status"] == 404)
                #expect(try await apus.json("submit echo --delay soon", code: 64)["error"]?["exit_code"] == 64)
                #expect(try await apus("schedules get nothing", code: 1).hasPrefix("Error: "))

                let backup = "\(apus.cluster.workDirectory)/backup"
                try await apus("queues set mail timeout=5m max_bytes=2G")
                #expect(try await apus("queue get mail").contains("max_bytes=2G timeout=5m"))
                #expect(try await apus.json("backup \(backup) --only-settings")["settings"] == 1)
                #expect(try await apus.json("apply \(backup)")["changed"] == 0)
            }
        }

        @Test func deadLettersAreSelectedByTimeGroupAndShortID() async throws {
            try await withShell { apus in
                let first = String(try await apus(Self.failingSubmission + " --wait", code: 1).prefix(36))
                let between = Timestamp.now.rfc3339
                let second = String(try await apus(Self.failingSubmission + " --wait", code: 1).prefix(36))
                for list in ["list", "dlq", "dlq list"] {
                    let (since, until) = (
                        try await apus("\(list) --since \(between)"), try await apus("\(list) --until \(between)")
                    )
                    #expect(since.contains(second) && !since.contains(first), "\(since)")
                    #expect(until.contains(first) && !until.contains(second), "\(until)")
                }
                #expect(try await apus.json("dlq")["tasks"] != nil)
                let groups = try await apus.json("dlq --grouped")
                guard case .array(let errors)? = groups["errors"], case .string(let group)? = errors.first?["id"] else {
                    throw HarnessError("no error group in \(groups)")
                }
                #expect(try await apus.json("dlq retry \(group) --wait", code: 1)["failed"] == 2)
                #expect(try await apus("dlq purge \(first.suffix(8))") == "Dead letter \(first) purged.\n")
                #expect(try await apus("dlq purge --until \(between)") == "Purged 0 dead letters.\n")
                #expect(try await apus("dlq get \(second.suffix(8))").contains(second))
            }
        }

        @Test func workflowsAreListedAsPausedAndShownAsCancelling() async throws {
            try await withShell { apus in
                func workflow(sleeping milliseconds: String) async throws -> String {
                    let step =
                        #"{"ref": "a", "task_type": "sleep", "max_retries": 0, "payload": {"milliseconds": \#(milliseconds)}}"#
                    let file = try apus.writeInputFile(#"{"on_task_failure": "pause", "tasks": [\#(step)]}"#)
                    return try await apus.id("workflows create \(file)")
                }
                let (paused, running) = (try await workflow(sleeping: "[]"), try await workflow(sleeping: "60000"))
                try await apus.awaitOutput(of: "workflows list --status paused", containing: paused)
                #expect(try await apus("workflows list --status paused").contains(running) == false)
                try await apus.awaitOutput(
                    of: "list --status running --workflow \(running.suffix(8))", containing: "running")
                #expect(
                    try await apus("workflows cancel \(running.suffix(8))")
                        == "Workflow \(running) is cancelling; 1 running step will finish first.\n")
                try await apus(#"workflows retry \#(paused.suffix(8)) --payload 'a={"milliseconds": 1}'"#)
                try await apus.awaitOutput(of: "workflows list --status completed", containing: paused)
            }
        }

        @Test func shortIDResolvesOnlyWhenMatchIsCertain() async throws {
            try await withShell(nodes: 3) { apus in
                let id = try await apus.id("submit noop --delay 1h")
                let short = id.suffix(8)
                // The node's text search also matches this task.
                try await apus("submit noop --delay 1h --metadata mentions=\(short)")
                #expect(try await apus("get \(short)").contains(id))
                #expect(try await apus("cancel \(id.prefix(8))", code: 1).contains("the last 8 characters"))

                // Without a quorum there is no failover, so the tasks of these nodes stay unreachable.
                for node in apus.cluster.nodes.dropFirst() { try node.signal(SIGSTOP) }
                #expect(try await apus("cancel \(short)", code: 1).contains("cannot resolve short ID"))
            }
        }
    }
}
