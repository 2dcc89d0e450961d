import Foundation

@testable import ApusClientCommands

/// Runs the commands of manual pages on one local cluster, each page in a new directory. The commands are adapted as
/// follows:
///
/// | On the page | In the test |
/// | --- | --- |
/// | `apus` and `./cluster` | the executable under test; `up` uses free ports, and `node` only prints its settings |
/// | `python3` | the Python of the tests, with their packages |
/// | `127.0.0.1:8000`, `127.0.0.1:9324` and so on | the HTTP and SQS addresses of the nodes |
/// | ports 8088 and 8089 | free ports |
/// | `redis-cli -p 6400` | the cluster's Redis |
/// | `ID` | the most recent ID that started a line of output |
struct ManualRunner {
    private let project: URL
    private let supervisor: Supervisor
    private let environment: [String: String]
    private let sparePorts: [UInt16]
    private var directory = ""
    private var adopted: Set<ProcessIdentity> = []
    private var lastID = "ID"
    /// Whether the previous command runs in the background and may not be ready yet. If so, the current command is
    /// retried until its output matches.
    private var followsBackgroundCommand = false
    /// The `export` commands seen so far on this page, which are replayed before each command.
    private var exports = ""

    /// - Parameter project: The directory that contains `Sources` and `scripts`, which commands may read.
    init(project: URL, supervisor: Supervisor) throws {
        (self.project, self.supervisor) = (project, supervisor)
        sparePorts = try LocalCluster.choosePorts(2)
        let tools = supervisor.directory + "/bin"
        let python = ProcessInfo.processInfo.environment["APUS_PYTHON"] ?? project.path + "/.build/venv/bin/python"
        let path = [tools, URL(filePath: python).deletingLastPathComponent().path, Binary.environment["PATH"] ?? ""]
        environment = Binary.environment.merging([
            "APUS_HOME": supervisor.directory + "/cluster", "PATH": path.joined(separator: ":"),
            "AWS_EC2_METADATA_DISABLED": "true",
        ]) { $1 }
        let scripts = [
            "apus": """
            case $1 in
            up) set -- "$@" --ports auto ;;
            node) set -- "$@" --print-config ;;
            esac
            exec '\(try Binary.path())' "$@"
            """,
            "swift-example":
                "exec '\(project.path)/scripts/testing/swift-example' '\(try Binary.testBuildDirectory())' \"$@\"",
        ]
        try FileManager.default.createDirectory(atPath: tools, withIntermediateDirectories: true)
        for (name, script) in scripts {
            try "#!/bin/sh\n\(script)\n".write(toFile: "\(tools)/\(name)", atomically: true, encoding: .utf8)
            try FileManager.default.setAttributes([.posixPermissions: 0o755], ofItemAtPath: "\(tools)/\(name)")
        }
    }

    /// Runs the page's commands in order. Throws at the first command whose exit code or output differs from the page.
    ///
    /// - Parameter isReadme: Whether the page must set up its shell itself. The others rely on the installation guide.
    mutating func runPage(_ page: ManualPage, isReadme: Bool) async throws {
        guard let first = page.steps.first else { return }
        try enterNewDirectory()
        let setup = try ManualPage(Manual.page("Installation")).steps.map(\.command).filter { $0.hasPrefix("export ") }
        exports = isReadme ? "" : setup.map { $0 + "\n" }.joined()
        followsBackgroundCommand = false
        if !first.command.contains(/^(apus|\.\/cluster) up/) {
            try await run(.init(line: 0, command: "apus up 3"), code: 0)
        }
        var background: [ProcessIdentity] = []
        var failure: (any Error)?
        do { try await run(page, background: &background) } catch { failure = error }
        // The next page may need their ports.
        for process in background { process.sendSignal(SIGTERM) }
        for process in background { _ = try await exitCode(of: process, within: .seconds(60)) }
        if let failure { throw failure }
    }

    private mutating func enterNewDirectory() throws {
        directory = supervisor.directory + "/page-\(UUID())"
        try FileManager.default.createDirectory(atPath: directory, withIntermediateDirectories: true)
        let links = [
            "Sources": project.path + "/Sources", "scripts": project.path + "/scripts", "cluster": "../bin/apus",
            ".cluster": "../cluster",
        ]
        for (name, target) in links {
            try FileManager.default.createSymbolicLink(atPath: "\(directory)/\(name)", withDestinationPath: target)
        }
    }

    private mutating func run(_ page: ManualPage, background: inout [ProcessIdentity]) async throws {
        for (index, step) in page.steps.enumerated() where step.command != "echo $?" {
            if step.runsInBackground {
                background.append(try launchShell(try substitutingLocalValues(step.command), log: "/beside"))
                continue
            }
            followsBackgroundCommand = index > 0 && page.steps[index - 1].runsInBackground
            let next = page.steps.dropFirst(index + 1).first
            if let next, next.command == "echo $?" {
                try await run(step, code: Int32(next.output.trimmed) ?? 0)
            } else if step.output.contains(/Health: +degraded/) {
                try await run(step, code: 1)
            } else {
                // If the page shows a problem document, `curl --fail-with-body` exits with 22.
                try await run(step, code: step.output.hasPrefix(#"{"type":"/docs#"#) ? 22 : 0)
            }
        }
    }

    private mutating func run(_ step: ManualPage.Step, code: Int32) async throws {
        let command = try substitutingLocalValues(step.command)
        if command.hasPrefix("export ") { exports += step.command + "\n" }
        var (actual, printed) = try await runInBash(command)
        func mismatch() -> String? {
            if actual != code { return "exits with \(actual), not \(code)" }
            let missing = (step.isProgram ? Self.missingLine : Self.missingWord)(printed, step.output)
            return missing.map { "does not print \"\($0)\"" }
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
            arguments: [
                "--kill-after=5", "300", "bash", "-c", script, directory, try substitutingLocalValues(exports), command,
            ],
            environment: environment,
            logPath: log
        )
    }

    /// Returns whether a command is safe to repeat until its output matches the page.
    private static func isReadOnly(_ command: String) -> Bool {
        if command.hasPrefix("curl ") { return !command.contains(#/ (?:--json|--data\S*|-d|-X|-N) /#) }
        return command.contains(/^(apus|\.\/cluster) (dlq$|status|list)|^cat \w/)
    }

    /// Returns the first expected line that the program did not print after the previous one.
    private static func missingLine(in printed: String, expected: String) -> Substring? {
        var remaining = printed.split(separator: "\n").makeIterator()
        return expected.split(separator: "\n").first { line in
            while let next = remaining.next() { if next.contains(line) { return false } }
            return true
        }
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
        var ports = [8088: sparePorts[0], 8089: sparePorts[1]]
        for node in state?.nodes ?? [] {
            (ports[7999 + node.index], ports[9323 + node.index]) = (node.httpPort, node.sqsPort)
        }
        let text = text.replacing("redis-cli -p 6400", with: "redis-cli -p \(state?.redis?.port ?? 6400)")
        return text.replacing(/\bID\b/, with: lastID).replacing(/(127\.0\.0\.1\W+|--port )(\d{4})\b/) { match in
            // Without a cluster, no address may reach another test's node.
            match.output.1 + String(Int(match.output.2).flatMap { ports[$0] } ?? sparePorts[0])
        }
    }
}
