import Foundation

@testable import ApusClientCommands

/// Follows pages of the manual in a folder, and with a local cluster, of its own. What is true elsewhere is replaced:
///
/// | the page | here |
/// | --- | --- |
/// | `./cluster` | the program that is tested; `up` takes free ports, and `node` only shows its settings |
/// | `127.0.0.1:8000` and so on, `127.0.0.1:8088` | the addresses of the nodes, and a free one |
/// | `redis-cli -p 6400` | the Redis of the cluster |
/// | `ID` | the id with which the last answer began |
struct ManualReader {
    private let supervisor: Supervisor
    private let folder: String
    private let environment: [String: String]
    private let ownPort: UInt16
    private var adopted: Set<ProcessIdentity> = []
    private var id = "ID"
    /// What the command needs may not have begun yet: it is repeated until it does what the page says.
    private var isBesideNew = false
    /// What the reader has exported in his terminal on this page.
    private var exports = ""

    /// - Parameter project: the folder with `Sources`, which pages may read.
    init(project: URL, supervisor: Supervisor) throws {
        self.supervisor = supervisor
        folder = supervisor.folder + "/project"
        environment = Binary.environment.merging(["APUS_HOME": folder + "/.cluster"]) { $1 }
        ownPort = try LocalCluster.choosePorts(1)[0]
        let files = FileManager.default
        try files.createDirectory(atPath: folder, withIntermediateDirectories: true)
        try files.createSymbolicLink(
            atPath: folder + "/Sources", withDestinationPath: project.appending(path: "Sources").path)
        let script = """
            #!/bin/sh
            case $1 in
            up) set -- "$@" --ports auto ;;
            node) set -- "$@" --print-config ;;
            esac
            exec '\(try Binary.path())' "$@"

            """
        try script.write(toFile: folder + "/cluster", atomically: true, encoding: .utf8)
        try files.setAttributes([.posixPermissions: 0o755], ofItemAtPath: folder + "/cluster")
    }

    /// Throws at the first command that does not do what the page says.
    mutating func follow(_ page: ManualPage) async throws {
        guard let first = page.steps.first else { return }
        if !first.command.hasPrefix("./cluster up") {
            try await run(.init(line: 0, command: "./cluster up 3"), code: 0)
        }
        exports = ""
        var beside: [ProcessIdentity] = []
        defer { for process in beside { process.signal(SIGTERM) } }
        for (index, step) in page.steps.enumerated() where step.command != "echo $?" {
            if step.isGoingOn {
                beside.append(try start(try here(step.command), log: "/beside"))
                continue
            }
            isBesideNew = index > 0 && page.steps[index - 1].isGoingOn
            let next = page.steps.dropFirst(index + 1).first
            if let next, next.command == "echo $?" {
                try await run(step, code: Int32(next.output.trimmed) ?? 0)
            } else {
                // An error that is shown is one for `curl --fail-with-body`.
                try await run(step, code: step.output.hasPrefix(#"{"type":"/docs#"#) ? 22 : 0)
            }
        }
    }

    private mutating func run(_ step: ManualPage.Step, code: Int32) async throws {
        let command = try here(step.command)
        if command.hasPrefix("export ") { exports += command + "\n" }
        var (actual, printed) = try await bash(command)
        func fault() -> String? {
            if actual != code { return "exits with \(actual), not \(code)" }
            // How far a task is when its submission is answered is a matter of milliseconds.
            let said = command.hasPrefix("./cluster submit") ? step.output.replacing("pending", with: "") : step.output
            return Self.missingWord(in: printed, saidToBe: said).map { "does not print \"\($0)\"" }
        }
        if isBesideNew || Self.onlyReads(command) {
            // The page shows a cluster that has done what it was asked for, and an earlier page may have left it work.
            _ = try await pollUntil(within: .seconds(20), every: .milliseconds(100)) {
                if fault() != nil { (actual, printed) = try await bash(command) }
                return fault() == nil
            }
        }
        try adoptCluster()
        if let fault = fault() { throw HarnessError("line \(step.line): \(command)\n\(fault):\n\(printed)") }
        if let match = printed.firstMatch(of: /(?m)^(?:\{"id":")?([0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12})/) {
            id = String(match.output.1)
        }
    }

    /// Runs it to its end. The limit is for what hangs: on a busy machine a drill of 10 s takes more than a minute.
    private func bash(_ command: String) async throws -> (code: Int32, output: String) {
        let process = try start(command, log: "/output")
        func output() throws -> String { try String(contentsOfFile: supervisor.folder + "/output", encoding: .utf8) }
        do {
            return (try await exitCode(of: process, within: .seconds(280)), try output())
        } catch {
            throw HarnessError("\(command)\n\(error):\n\(try output())")
        }
    }

    private func start(_ command: String, log name: String) throws -> ProcessIdentity {
        guard let timeout = findExecutable("timeout") else { throw HarnessError("there is no `timeout`") }
        let log = supervisor.folder + name
        try? FileManager.default.removeItem(atPath: log)
        let script = #"cd "$0"; curl() { command curl --fail-with-body "$@"; }; eval "$1"; eval "$2""#
        return try launchDetached(
            timeout, ["--kill-after=5", "300", "bash", "-c", script, folder, exports, command],
            environment: environment,
            log: log
        )
    }

    /// Whether a command may be repeated until it prints what the page shows.
    private static func onlyReads(_ command: String) -> Bool {
        if command.hasPrefix("curl ") { return !command.contains(#/ (?:--json|--data\S*|-d|-X|-N) /#) }
        return command == "./cluster dlq" || command.hasPrefix("./cluster status")
    }

    /// A word that the page shows and the command has not printed. Numbers, ids and times are others each time.
    private static func missingWord(in printed: String, saidToBe said: String) -> Substring? {
        func words(_ text: String) -> [Substring] {
            text.split { !$0.isLetter && !$0.isNumber && $0 != "_" }
                .filter { word in word.count > 2 && !word.contains(where: \.isNumber) }
        }
        let actual = Set(words(printed))
        return words(said).first { !actual.contains($0) }
    }

    // MARK: What is true here

    private var state: LocalClusterState? {
        get throws { try LocalClusterDirectory(environment: environment).loadState() }
    }

    /// What `up` has started ends with the test.
    private mutating func adoptCluster() throws {
        guard let state = try state else { return }
        for process in state.nodes.compactMap(\.process) + [state.redis?.process].compactMap(\.self)
        where adopted.insert(process).inserted {
            try supervisor.adopt(process)
        }
    }

    private func here(_ text: String) throws -> String {
        let state = try state
        let nodes = state?.nodes ?? []
        let text = text.replacing("redis-cli -p 6400", with: "redis-cli -p \(state?.redis?.port ?? 6400)")
        return text.replacing(/\bID\b/, with: id).replacing(/\b(127\.0\.0\.1\W+)(80\d\d)\b/) { match in
            let port = nodes.first { 7999 + $0.index == Int(match.output.2) }?.httpPort ?? ownPort
            return match.output.1 + String(port)
        }
    }
}
