import Foundation

@testable import ApusClientCommands

/// Runs the commands of manual pages in a temporary directory with its own local cluster. The commands are adapted as
/// follows:
///
/// | On the page | In the test |
/// | --- | --- |
/// | `./cluster` | the executable under test; `up` uses free ports, and `node` only prints its settings |
/// | `127.0.0.1:8000` and so on | the addresses of the nodes |
/// | `127.0.0.1:8088` | a free port |
/// | `redis-cli -p 6400` | the cluster's Redis |
/// | `ID` | the most recent ID that started a line of output |
struct ManualRunner {
    private let supervisor: Supervisor
    private let directory: String
    private let environment: [String: String]
    private let sparePort: UInt16
    private var adopted: Set<ProcessIdentity> = []
    private var lastID = "ID"
    /// Whether the previous command runs in the background and may not be ready yet. If so, the current command is
    /// retried until its output matches.
    private var followsBackgroundCommand = false
    /// The `export` commands seen so far on this page, which are replayed before each command.
    private var exports = ""

    /// - Parameter project: The directory that contains `Sources`, which commands may read.
    init(project: URL, supervisor: Supervisor) throws {
        self.supervisor = supervisor
        directory = supervisor.directory + "/project"
        environment = Binary.environment.merging(["APUS_HOME": directory + "/.cluster"]) { $1 }
        sparePort = try LocalCluster.choosePorts(1)[0]
        let files = FileManager.default
        try files.createDirectory(atPath: directory, withIntermediateDirectories: true)
        try files.createSymbolicLink(
            atPath: directory + "/Sources", withDestinationPath: project.appending(path: "Sources").path)
        let script = """
            #!/bin/sh
            case $1 in
            up) set -- "$@" --ports auto ;;
            node) set -- "$@" --print-config ;;
            esac
            exec '\(try Binary.path())' "$@"

            """
        try script.write(toFile: directory + "/cluster", atomically: true, encoding: .utf8)
        try files.setAttributes([.posixPermissions: 0o755], ofItemAtPath: directory + "/cluster")
    }

    /// Runs the page's commands in order. Throws at the first command whose exit code or output differs from the page.
    mutating func runPage(_ page: ManualPage) async throws {
        guard let first = page.steps.first else { return }
        if !first.command.hasPrefix("./cluster up") {
            try await run(.init(line: 0, command: "./cluster up 3"), code: 0)
        }
        exports = ""
        var backgroundProcesses: [ProcessIdentity] = []
        defer { for process in backgroundProcesses { process.sendSignal(SIGTERM) } }
        for (index, step) in page.steps.enumerated() where step.command != "echo $?" {
            if step.runsInBackground {
                backgroundProcesses.append(try launchShell(try substitutingLocalValues(step.command), log: "/beside"))
                continue
            }
            followsBackgroundCommand = index > 0 && page.steps[index - 1].runsInBackground
            let next = page.steps.dropFirst(index + 1).first
            if let next, next.command == "echo $?" {
                try await run(step, code: Int32(next.output.trimmed) ?? 0)
            } else {
                // If the page shows a problem document, `curl --fail-with-body` exits with 22.
                try await run(step, code: step.output.hasPrefix(#"{"type":"/docs#"#) ? 22 : 0)
            }
        }
    }

    private mutating func run(_ step: ManualPage.Step, code: Int32) async throws {
        let command = try substitutingLocalValues(step.command)
        if command.hasPrefix("export ") { exports += command + "\n" }
        var (actual, printed) = try await runInBash(command)
        func mismatch() -> String? {
            if actual != code { return "exits with \(actual), not \(code)" }
            // Whether a task is still ready when `submit` prints it depends on timing.
            let expected =
                command.hasPrefix("./cluster submit") ? step.output.replacing("ready", with: "") : step.output
            return Self.missingWord(in: printed, expected: expected).map { "does not print \"\($0)\"" }
        }
        if followsBackgroundCommand || Self.isReadOnly(command) {
            // The page shows the state after all work is done, but the cluster may still be busy, even with tasks from
            // an earlier page.
            _ = try await pollUntil(within: .seconds(20), every: .milliseconds(100)) {
                if mismatch() != nil { (actual, printed) = try await runInBash(command) }
                return mismatch() == nil
            }
        }
        try adoptCluster()
        if let mismatch = mismatch() { throw HarnessError("line \(step.line): \(command)\n\(mismatch):\n\(printed)") }
        if let match = printed.firstMatch(of: /(?m)^(?:\{"id":")?([0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12})/) {
            lastID = String(match.output.1)
        }
    }

    /// Runs a command to completion. The timeout is long because a 10 s drill can take over a minute on a busy machine.
    private func runInBash(_ command: String) async throws -> (code: Int32, output: String) {
        let process = try launchShell(command, log: "/output")
        func output() throws -> String { try String(contentsOfFile: supervisor.directory + "/output", encoding: .utf8) }
        do {
            return (try await exitCode(of: process, within: .seconds(280)), try output())
        } catch {
            throw HarnessError("\(command)\n\(error):\n\(try output())")
        }
    }

    private func launchShell(_ command: String, log name: String) throws -> ProcessIdentity {
        guard let timeout = findExecutable("timeout") else { throw HarnessError("`timeout` is not installed") }
        let log = supervisor.directory + name
        try? FileManager.default.removeItem(atPath: log)
        let script = #"cd "$0"; curl() { command curl --fail-with-body "$@"; }; eval "$1"; eval "$2""#
        return try launchDetached(
            executable: timeout,
            arguments: ["--kill-after=5", "300", "bash", "-c", script, directory, exports, command],
            environment: environment,
            logPath: log
        )
    }

    /// Returns whether a command is safe to repeat until its output matches the page.
    private static func isReadOnly(_ command: String) -> Bool {
        if command.hasPrefix("curl ") { return !command.contains(#/ (?:--json|--data\S*|-d|-X|-N) /#) }
        return command == "./cluster dlq" || command.hasPrefix("./cluster status")
    }

    /// Returns the first expected word that the command did not print. Words with digits are ignored, because numbers,
    /// IDs and times vary.
    private static func missingWord(in printed: String, expected: String) -> Substring? {
        func words(_ text: String) -> [Substring] {
            text.split { !$0.isLetter && !$0.isNumber && $0 != "_" }
                .filter { word in word.count > 2 && !word.contains(where: \.isNumber) }
        }
        let actual = Set(words(printed))
        return words(expected).first { !actual.contains($0) }
    }

    // MARK: Adapting commands to the test cluster

    private var state: LocalClusterState? {
        get throws { try LocalClusterDirectory(environment: environment).loadState() }
    }

    /// Registers the processes that `up` started, so that they are killed when the test ends.
    private mutating func adoptCluster() throws {
        guard let state = try state else { return }
        for process in state.nodes.compactMap(\.process) + [state.redis?.process].compactMap(\.self)
        where adopted.insert(process).inserted {
            try supervisor.adopt(process)
        }
    }

    private func substitutingLocalValues(_ text: String) throws -> String {
        let state = try state
        let nodes = state?.nodes ?? []
        let text = text.replacing("redis-cli -p 6400", with: "redis-cli -p \(state?.redis?.port ?? 6400)")
        return text.replacing(/\bID\b/, with: lastID).replacing(/\b(127\.0\.0\.1\W+)(80\d\d)\b/) { match in
            let port = nodes.first { 7999 + $0.index == Int(match.output.2) }?.httpPort ?? sparePort
            return match.output.1 + String(port)
        }
    }
}
