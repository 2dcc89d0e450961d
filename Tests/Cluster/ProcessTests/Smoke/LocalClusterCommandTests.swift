import ApusAPIModel
import Foundation
import Testing

@testable import ApusClientCommands

extension ProcessTests {
    /// The commands that manage a local cluster, run as a user would type them.
    @Suite(.needsClusterTools) struct LocalClusterCommands {
        private let supervisor: Supervisor
        private let home: String

        init() throws {
            supervisor = try Supervisor()
            home = supervisor.directory + "/home"
        }

        /// Runs a command and returns its output. Throws unless the exit code is `code`.
        @discardableResult
        private func apus(_ arguments: String..., code: Int32 = 0) async throws -> String {
            let (actual, output) = try await Binary.run(arguments, home: home)
            // Register the processes that `up` started, so that they are killed when the test ends.
            if let state = try LocalClusterDirectory(environment: ["APUS_HOME": home]).loadState() {
                for process in state.nodes.compactMap(\.process) + [state.redis?.process].compactMap(\.self) {
                    try supervisor.adopt(process)
                }
            }
            guard actual == code else {
                throw HarnessError("apus \(arguments) exited with \(actual), expected \(code):\n\(output)")
            }
            return output
        }

        @Test func commandsManageLocalClusterFromUpToDown() async throws {
            do {
                try await runLifecycleScenario()
            } catch {
                try await supervisor.tearDown()
                throw error
            }
            try await supervisor.tearDown()
        }

        private func runLifecycleScenario() async throws {
            try await apus("status", code: 2)
            let up = try await apus("up", "3", "--ports", "auto", "--slots", "2")
            #expect(up.contains("Started Redis on port"))
            #expect(up.contains("3 nodes ready after"))
            let isOptimized = try !Binary.path().lowercased().contains("/debug")
            #expect(up.contains("unoptimized debug build on node-1, node-2, node-3") != isOptimized, "\(up)")
            #expect(try await apus("version").contains("unoptimized") != isOptimized)
            try await awaitStatus(0)
            #expect(try await apus("up", "3").contains("Already running: node-1, node-2, node-3"))

            let id = try await apus("submit", "echo", #"{"a": [1, 2]}"#).prefix(36)
            let task = try await apus("get", String(id), "--wait")
            #expect(task.contains("completed") && task.contains(#"{"a": [1, 2]}"#), "\(task)")
            let many = try await apus("submit", "sleep", #"{"milliseconds": 5}"#, "--count", "50", "--wait")
            #expect(many.contains("50 completed"), "\(many)")
            #expect(try await apus("submit", "noop", "--wait").contains("result    null"))
            #expect(try await apus("list", "--limit", "10", "--status", "completed").contains("sleep"))
            #expect(try await apus("workers").contains("of 6 busy"))
            #expect(try await apus("queues").contains("default"))
            #expect(try await apus("submit", "ecko", code: 1).contains("echo"))
            #expect(try await apus("submit", "echo", "{", code: 1).contains("not valid JSON"))
            try await checkCommandsWithoutTerminal()

            #expect(try await apus("kill", "node-2").contains("Killed node-2"))
            #expect(try await apus("status", code: 1).contains("node-2: killed"))
            #expect(try await apus("kill", "2", code: 1).contains("not running"))
            #expect(try await apus("pause", "3").contains("Paused node-3"))
            #expect(try await apus("status", code: 1).contains("node-3: paused"))
            #expect(try await apus("resume", "3").contains("Resumed node-3"))
            #expect(try await apus("restart", "2").contains("Started node-2"))
            try await awaitStatus(0)
            #expect(try await apus("drain", "1").contains("draining"))
            #expect(try await apus("logs", "1", "-n", "5").isEmpty == false)

            let state = try LocalClusterDirectory(environment: ["APUS_HOME": home]).requireState()
            let down = try await apus("down", "--wipe")
            #expect(down.contains("Stopped node-1, node-2, node-3") && down.contains("Stopped Redis"), "\(down)")
            #expect(!down.lowercased().contains("killed"), "all nodes left gracefully: \(down)")
            #expect(state.nodes.allSatisfy { $0.process?.isAlive != true } && state.redis?.process?.isAlive != true)
            #expect(try FileManager.default.contentsOfDirectory(atPath: home).sorted() == ["callback-secrets", "lock"])
        }

        /// Checks the interactive commands when their output goes to a file or pipe, and the output formats that
        /// scripts use.
        private func checkCommandsWithoutTerminal() async throws {
            let types = try await apus("top", "--once")
            #expect(types.hasPrefix("TYPE ") && types.contains("\nsleep ") && !types.contains("\u{1B}"), "\(types)")
            #expect(try await apus("top", "--by", "node").contains("\nnode-3 "))
            for signal in [SIGINT, SIGTERM] { try await checkTopRestoresTerminal(after: signal) }
            let watch = try await runPipeline("status --watch | head -n 40")
            #expect(watch.count { $0.hasPrefix("Cluster: ") } > 1, "the command runs until its reader exits: \(watch)")

            #expect(try await apus("queues", "set", "default", "weight=2", "--json").contains(#""weight":2"#))
            #expect(try await apus("schedule", "set", "tick", "noop", "--every", "1h", "--json").hasPrefix("{"))
            #expect(try await apus("schedule", "delete", "tick", "--json") == "")
            #expect(
                try await apus("log-level", "2", "debug", "--for", "1m")
                    == "Log level of node-2 set to debug for 60s.\n")
            #expect(try await apus("log-level", "2", "loud", code: 1).contains("debug"))
        }

        /// Checks that `top` restores the terminal when a signal terminates it.
        private func checkTopRestoresTerminal(after signal: Int32) async throws {
            let log = supervisor.directory + "/screen-\(signal)"
            func screen() -> String {
                FileManager.default.contents(atPath: log).map { String(decoding: $0, as: UTF8.self) } ?? ""
            }
            // `script` gives the program a pseudo-terminal and copies its output to the log.
            guard let script = findExecutable("script") else { throw HarnessError("`script` is not installed") }
            let terminal = try launchDetached(
                executable: script,
                arguments: ["--quiet", "--flush", "--return", "--command", "exec '\(Binary.path())' top", "/dev/null"],
                environment: Binary.environment.merging(["APUS_HOME": home, "TERM": "xterm"]) { $1 }, logPath: log)
            let isDrawn = try await pollUntil(within: .seconds(20), every: .milliseconds(20)) {
                screen().contains("SLOT TIME")
            }
            #expect(isDrawn && screen().hasPrefix("\u{1B}[?1049h"), "\(screen())")
            let children = "/proc/\(terminal.pid)/task/\(terminal.pid)/children"
            let program = try String(contentsOfFile: children, encoding: .utf8).split(separator: " ").first
            kill(try #require(program.flatMap { pid_t($0) }), signal)
            #expect(try await exitCode(of: terminal, within: .seconds(20)) == 128 + signal)
            #expect(screen().hasSuffix("\u{1B}[?1049l"))
        }

        /// Runs `apus PIPELINE` in a shell, and returns the output lines.
        private func runPipeline(_ pipeline: String) async throws -> [Substring] {
            let log = supervisor.directory + "/piped"
            let shell = try launchDetached(
                executable: "/bin/sh", arguments: ["-c", "\"$0\" \(pipeline)", Binary.path()],
                environment: Binary.environment.merging(["APUS_HOME": home]) { $1 }, logPath: log)
            _ = try await exitCode(of: shell, within: .seconds(30))
            return try String(contentsOfFile: log, encoding: .utf8).split(separator: "\n")
        }

        private func awaitStatus(_ code: Int32) async throws {
            var last = ""
            let reached = try await pollUntil(within: .seconds(20), every: .milliseconds(100)) {
                let (actual, output) = try await Binary.run(["status"], home: home)
                last = output
                return actual == code
            }
            guard reached else { throw HarnessError("the status did not become \(code):\n\(last)") }
        }
    }
}
