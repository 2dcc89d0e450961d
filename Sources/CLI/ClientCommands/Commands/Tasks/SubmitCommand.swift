import ApusAPIModel
import ApusPrimitives
import ArgumentParser
import Foundation

struct SubmitCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "submit", abstract: "Submit a task.", usage: "apus submit <type> [<json>] [<options>]",
        discussion: """
            Examples:
              apus submit echo '{"hello": "world"}' --result
              apus submit email @mail.json --delay 5m --priority high
              apus submit sleep '{"milliseconds": 50}' --count 400 --wait

            With --wait or --result, the exit code is 1 unless every task completes.
            """)

    @Argument(help: "The task type, such as echo, sleep or email.")
    var type: String

    @Argument(help: .jsonHelp(describing: "The payload"))
    var payload: String?

    @OptionGroup(title: "Task options") var options: TaskFieldOptions

    @OptionGroup(title: "Timing and dependencies") var timing: TimingOptions

    @OptionGroup(title: "Idempotency and deduplication") var deduplication: DeduplicationOptions

    @Option(help: "The number of identical tasks to submit.")
    var count = 1

    @Flag(help: "Wait until the tasks finish. With --json, print the submission response and then the finished task.")
    var wait = false

    @Flag(help: "Wait, and print only the task's result. With --json, print only the finished task.")
    var result = false

    @OptionGroup var output: CommonOptions

    private var json: Bool { output.json }

    /// The maximum number of tasks in one batch request.
    private static let maxBatchSize = 1000
    private static let countRange = 1...1_000_000

    func validate() throws {
        if result, count != 1 { throw ValidationError("--result is for a single task; use --wait with --count") }
    }

    func run() async throws {
        guard Self.countRange.contains(count) else {
            throw CommandFailure(
                "--count must be between \(Self.countRange.lowerBound) and \(Self.countRange.upperBound), got \(count)")
        }
        var task = try options.taskFields(taskType: type, payload: payload)
        let client = try output.cluster.makeClient()
        var parents: [TaskID] = []
        for id in timing.dependsOn { parents.append(try await client.resolveTaskID(fullOrShort: id)) }
        timing.addFields(to: &task, parents: parents)
        deduplication.addFields(to: &task)
        if count == 1 {
            try await submitSingleTask(json: task.bytes, using: client)
        } else {
            try await submitCopies(of: VerbatimJSON(task.bytes), using: client)
        }
    }

    private func submitSingleTask(json task: [UInt8], using client: ClusterClient) async throws {
        let (accepted, response) = try await client.request(
            .post, "/api/tasks", body: task, timeout: .seconds(30), as: AcceptedDocument.self)
        if result { return try await client.waitAndPrintResult(of: accepted.id, printsWholeTask: json) }
        output.printResponse(response, orLines: Self.renderLines(of: accepted))
        guard wait else { return }
        let (document, body) = try await client.waitForOutcome(of: accepted.id)
        output.printTask(document, responseBody: body)
        if document.status != "completed" { throw ExitCode(1) }
    }

    /// Formats the response to a submission. The ID comes first, because scripts read it from there.
    private static func renderLines(of task: AcceptedDocument) -> [String] {
        let replicas = task.durability.holders.filter { $0 != task.node }
        let replication = replicas.isEmpty ? "not replicated" : "replicated to " + replicas.joined(separator: ", ")
        let note = task.durability.level == "degraded" ? " (degraded: fewer replicas than configured)" : ""
        return ["\(task.id)  \(statusDisplayText(task.status)), owned by \(task.node), \(replication)\(note)"]
            + (task.isCoalesced == true ? ["Merged into an existing task with the same deduplication key."] : [])
    }

    private var showsProgress: Bool { !json && Terminal.output.isInteractive }

    private func submitCopies(of task: VerbatimJSON, using client: ClusterClient) async throws {
        let startTime = ContinuousClock.now
        let progress = ProgressLine()
        var ids: [TaskID] = []
        var rejected: [String: Int] = [:]
        var durabilityLevels: Set<String> = []
        // Send many small batches to the nodes in turn. Every node then holds tasks of about the same age, so no node's
        // tasks have to wait until another node's older tasks have run. If a node is not ready, its batch goes to
        // another node.
        let size = min(Self.maxBatchSize, max(25, count / 48))
        for (batchIndex, start) in stride(from: 0, to: count, by: size).enumerated() {
            let tasks = Array(repeating: task, count: min(size, count - start))
            var target = client
            if let node = client.nodes.dropFirst(batchIndex % max(1, client.nodes.count)).first,
                await ClusterClient.isNodeReady(at: node)
            {
                target = ClusterClient(nodes: [node])
            }
            let (batch, response) = try await target.request(
                .post, "/api/tasks/batch", body: JSONWriter.encodedBytes(of: tasks), timeout: .seconds(60),
                as: BatchDocument.self)
            if json { printJSON(response.body) }
            for case .accepted(let id) in batch.results { ids.append(id) }
            for case .rejected(let problem) in batch.results {
                rejected[problem.errorMessage(commandLineArguments: CommandLine.arguments), default: 0] += 1
            }
            if let durability = batch.durability { durabilityLevels.insert(durability) }
            if showsProgress { await progress.show("Submitted \(start + tasks.count) of \(count)") }
        }
        await progress.finish()
        if !json {
            let levels = durabilityLevels.isEmpty ? "" : " (\(durabilityLevels.sorted().joined(separator: ", ")))"
            let elapsed = formatDuration(ContinuousClock.now - startTime, decimalPlaces: 2)
            printOutput("Submitted \(pluralize(ids.count, "task")) in \(elapsed)\(levels).")
        }
        for (reason, times) in rejected.sorted(by: { $0.key < $1.key }) {
            CommandFailure("\(pluralize(times, "task")) rejected: \(reason)").printReport(
                commandLineArguments: CommandLine.arguments)
        }
        if wait { try await waitForTasks(ids, using: client) }
        if ids.count < count { throw ExitCode(1) }
    }

    /// Waits for all tasks to finish, and prints a summary. The elapsed time is computed from the tasks' own
    /// timestamps, so that it excludes the time spent polling.
    private func waitForTasks(_ ids: [TaskID], using client: ClusterClient) async throws {
        let progress = ProgressLine()
        var outcomes: [String: Int] = [:]
        var first: Timestamp?
        var last: Timestamp?
        for id in ids {
            // Waiting for one task at a time is fast enough, because the other tasks keep running in the meantime.
            let task = try await client.waitForOutcome(of: id).document
            outcomes[task.status, default: 0] += 1
            first = min(first ?? task.createdAt, task.createdAt)
            last = [last, task.finishedAt].compactMap(\.self).max()
            let finished = outcomes.values.reduce(0, +)
            if showsProgress, finished % max(1, ids.count / 20) == 0 {
                await progress.show("\(finished) of \(ids.count) finished")
            }
        }
        await progress.finish()
        let summary = outcomes.sorted { $0.key < $1.key }.map { "\($0.value) \($0.key)" }.joined(separator: ", ")
        if !json, !ids.isEmpty {
            let elapsedMilliseconds =
                first.flatMap { first in last.map { max(0, $0.milliseconds - first.milliseconds) } } ?? 0
            printOutput(
                "Finished in \(formatDuration(.milliseconds(elapsedMilliseconds), decimalPlaces: 2)): \(summary).")
        }
        if outcomes.keys.contains(where: { $0 != "completed" }) { throw ExitCode(1) }
    }
}
