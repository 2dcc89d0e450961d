import ApusAPIModel
import ApusPrimitives
import ArgumentParser
import Foundation

struct Submit: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        abstract: "Submits a task, or many of one kind.",
        discussion: """
            Example: apus submit sleep '{"milliseconds": 50}' --count 400 --wait
            Exit code with --wait: 0 if every task completed, else 1.
            """)

    @Argument(help: "Which handler: echo, sleep, email ...")
    var type: String

    @Argument(help: ArgumentHelp("Any JSON value. (default: null)", valueName: "json"))
    var payload: String?

    @OptionGroup var options: TaskOptions

    @Option(help: "Seconds until it may start.")
    var delay: Double?

    @Option(
        help: ArgumentHelp(
            "A task with this key that has not begun takes it in. {{payload.NAME}} stands for that value.",
            valueName: "key"))
    var unique: String?

    @Option(help: ArgumentHelp("With --unique: keep, replace or append. (default: keep)", valueName: "how"))
    var onRepeat: String?

    @Option(help: "How many of it.")
    var count = 1

    @Flag(help: "Waits until all of them have ended.")
    var wait = false

    @Flag(help: "Prints the answers as JSON, one a line.")
    var json = false

    @OptionGroup var client: ClientOptions

    /// Tasks of one request, when there are many.
    private static let batch = 1000
    private static let countRange = 1...1_000_000

    func run() async throws {
        guard Self.countRange.contains(count) else {
            throw CommandFailure(
                "--count \(count): expected \(Self.countRange.lowerBound) to \(Self.countRange.upperBound)")
        }
        let client = try client.client()
        var task = try options.task(type, payload: payload)
        task.delay = delay
        if count == 1 {
            try await submitOne(try body(of: task), client)
        } else {
            try await submitMany(try body(of: task), client)
        }
    }

    private func body(of task: SubmissionDocument) throws -> RawJSON {
        let body = JSONWriter.bytes(of: task)
        guard let unique else {
            if onRepeat != nil { throw ValidationError("--on-repeat needs --unique KEY.") }
            return RawJSON(body)
        }
        let fields = [("key", unique), ("on_repeat", onRepeat ?? "keep")].map { ($0, JSONWriter.bytes(of: $1)) }
        let member = jsonObject([("unique", jsonObject(fields))])
        return RawJSON(Array(body.dropLast()) + Array(",".utf8) + member.dropFirst())
    }

    private func submitOne(_ task: RawJSON, _ client: ClusterClient) async throws {
        let (accepted, answer) = try await client.ask(
            .post, "/api/tasks", body: JSONWriter.bytes(of: task), limit: .seconds(30), as: AcceptedDocument.self)
        if json {
            say(json: answer.body)
        } else {
            let holders = accepted.durability.holders.joined(separator: ", ")
            say("\(accepted.id)  \(accepted.status) at \(accepted.node); \(accepted.durability.level): \(holders)")
            if accepted.isTakenIn == true { say("this task was there before, and has taken the request in") }
        }
        guard wait else { return }
        let (document, body) = try await client.outcome(of: accepted.id)
        if json { say(json: body) } else { say(TaskReport(task: document).lines(terminal: .output)) }
        if document.status != "completed" { throw ExitCode(1) }
    }

    private func submitMany(_ task: RawJSON, _ client: ClusterClient) async throws {
        let begin = ContinuousClock.now
        let progress = Progress()
        var ids: [TaskID] = []
        var rejected: [String: Int] = [:]
        var weakest: Set<String> = []
        // Each node gets its part, in many turns: so the tasks of all nodes are equally old, and none has to wait for those of
        // another. A node that is not ready leaves its turn to the others.
        let size = min(Self.batch, max(25, count / 48))
        for (turn, start) in stride(from: 0, to: count, by: size).enumerated() {
            let tasks = Array(repeating: task, count: min(size, count - start))
            var place = client
            if let node = client.nodes.dropFirst(turn % max(1, client.nodes.count)).first,
                await ClusterClient.isReady(node)
            {
                place = ClusterClient(nodes: [node])
            }
            let (batch, answer) = try await place.ask(
                .post, "/api/tasks/batch", body: JSONWriter.bytes(of: tasks), limit: .seconds(60),
                as: BatchDocument.self)
            if json { say(json: answer.body) }
            for case .accepted(let id) in batch.results { ids.append(id) }
            for case .rejected(let problem) in batch.results {
                rejected["\(problem.title): \(problem.detail)", default: 0] += 1
            }
            if let durability = batch.durability { weakest.insert(durability) }
            if !json { await progress.show("submitted \(start + tasks.count) of \(count)") }
        }
        await progress.end()
        if !json {
            let levels = weakest.isEmpty ? "" : " (\(weakest.sorted().joined(separator: ", ")))"
            say(
                "accepted \(ids.count), rejected \(count - ids.count) in \(shown(ContinuousClock.now - begin, digits: 2))\(levels)"
            )
            for (reason, times) in rejected.sorted(by: { $0.key < $1.key }) { say("  \(times) times: \(reason)") }
        }
        if wait { try await awaitAll(ids, client) }
        if ids.count < count { throw ExitCode(1) }
    }

    /// Tells how long the tasks took by their own times: to ask for all of them takes longer.
    private func awaitAll(_ ids: [TaskID], _ client: ClusterClient) async throws {
        let progress = Progress()
        var outcomes: [String: Int] = [:]
        var first: Timestamp?
        var last: Timestamp?
        for id in ids {
            // One after the other: the first ones wait for long, the last ones have ended by then.
            let task = try await client.outcome(of: id).document
            outcomes[task.status, default: 0] += 1
            first = min(first ?? task.createdAt, task.createdAt)
            last = [last, task.finishedAt].compactMap(\.self).max()
            let ended = outcomes.values.reduce(0, +)
            if !json, ended % max(1, ids.count / 20) == 0 { await progress.show("\(ended) of \(ids.count) have ended") }
        }
        await progress.end()
        let summary = outcomes.sorted { $0.key < $1.key }.map { "\($0.value) \($0.key)" }.joined(separator: ", ")
        if !json {
            let span = first.flatMap { first in last.map { max(0, $0.milliseconds - first.milliseconds) } } ?? 0
            say("\(summary.isEmpty ? "nothing" : summary) after \(shown(.milliseconds(span), digits: 2))")
        }
        if outcomes.keys.contains(where: { $0 != "completed" }) { throw ExitCode(1) }
    }
}
