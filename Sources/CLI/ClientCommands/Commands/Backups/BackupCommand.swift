import ApusPrimitives
import ApusService
import ArgumentParser
import Foundation
import HTTPTypes

struct BackupCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "backup", abstract: "Back up a running cluster to a file.",
        discussion: """
            The backup contains settings, idempotency keys, workflows, and tasks with their payloads and results. It does not \
            contain API tokens. Use `apus restore` to import it into any cluster.
            """)

    @Argument(
        help:
            "The file to write. It appears only once the backup is complete, and only its owner can read it. (default: standard output)"
    )
    var file: String?

    @Flag(help: "Back up only the settings, for use with `apus apply`.")
    var onlySettings = false

    @Option(help: "The maximum number of lines per second, to limit the load on the cluster. (default: no limit)")
    var rate: Int?

    @OptionGroup var options: CommonOptions

    func validate() throws {
        guard rate.map({ $0 > 0 }) ?? true else { throw ValidationError("--rate must be at least 1") }
    }

    func run() async throws {
        var nodes = RetryingClient(try options.cluster.makeClient())
        var usesStandardOutput = false
        let end = try await BackupDestination.withOutputHandle(forPath: file ?? "-") { output in
            usesStandardOutput = output.fileDescriptor == STDOUT_FILENO
            return try await downloadBackup(from: &nodes, to: output)
        }
        let (tasks, workflows, keys, settings) = (end.tasks ?? 0, end.workflows ?? 0, end.keys ?? 0, end.settings ?? 0)
        let missing = end.missingResults ?? 0
        guard options.json else {
            printToStandardError(
                "Backed up \(formatBackupCounts(tasks: tasks, workflows: workflows, keys: keys, settings: settings)).")
            if missing > 0 {
                printWarning("the backup omits \(pluralize(missing, "large result")) (lost, or too large to export)")
            }
            return
        }
        let counts = [
            "tasks": tasks, "workflows": workflows, "keys": keys, "settings": settings, "missing_results": missing,
        ]
        let summary = JSONWriter.encodedBytes(of: counts)
        // If the backup goes to standard output, print the summary to standard error, so that it does not become part
        // of the backup.
        if usesStandardOutput {
            printToStandardError(String(decoding: summary, as: UTF8.self))
        } else {
            printJSON(summary)
        }
    }

    private func downloadBackup(from nodes: inout RetryingClient, to output: FileHandle) async throws
        -> BackupFile.ControlLine
    {
        var path = "/api/export" + (onlySettings ? "?only_settings=true" : "")
        while true {
            let pageStart = ContinuousClock.now
            let page = try await nodes.sendWithRetry(.get, path).body
            guard let last = BackupFile.ControlLine(lastLineOf: page[...]), last.after != nil || last.kind == "end"
            else {
                throw CommandFailure(
                    "the response from /api/export is not part of a backup; check that the URL points to an Apus node")
            }
            do {
                try output.write(contentsOf: page)
            } catch {
                throw CommandFailure("cannot write the backup: \(error.localizedDescription)")
            }
            guard let after = last.after else { return last }
            path = "/api/export?after=\(after)"
            if let rate { try await Task.sleep(until: pageStart + .seconds(BackupText.lineCount(of: page)) / rate) }
        }
    }
}

/// Formats the contents of a backup: `3 tasks, 1 workflow, 0 keys and 2 settings`.
func formatBackupCounts(tasks: Int, workflows: Int, keys: Int, settings: Int) -> String {
    "\(pluralize(tasks, "task")), \(pluralize(workflows, "workflow")), \(pluralize(keys, "key")) and \(pluralize(settings, "setting"))"
}

/// Sends idempotent requests, and retries transient failures on any reachable node for long enough to outlast a
/// failover.
struct RetryingClient {
    private let cluster: ClusterClient
    private var node: String?

    init(_ cluster: ClusterClient) { self.cluster = cluster }

    /// Sends a request until a node responds with 200. Throws on a permanent error or when the retry deadline passes.
    mutating func sendWithRetry(
        _ method: HTTPRequest.Method, _ path: String, body: [UInt8]? = nil
    ) async throws -> ClusterClient.Response {
        // Fail immediately if the cluster is unreachable from the start.
        if node == nil { node = try await cluster.findReachableNodeURL() }
        let deadline = ContinuousClock.now + Limits.backupRetryTimeout
        var isRetry = false
        while true {
            var failure: CommandFailure
            var isTransient = true
            do {
                if isRetry { node = try await cluster.findReachableNodeURL() }
                let response = try await ClusterClient.send(
                    method, path, to: node ?? "", body: body, timeout: .seconds(30))
                if response.status == 200 { return response }
                failure = response.problem
                isTransient = response.status == 429 || response.status > 500
            } catch let transportFailure as CommandFailure {
                failure = transportFailure
            }
            guard isTransient, ContinuousClock.now < deadline else { throw failure }
            isRetry = true
            try await Task.sleep(for: .milliseconds(250))
        }
    }
}
