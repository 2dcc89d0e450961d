import ApusAPIModel
import ApusAPIReports
import ApusPrimitives
import ArgumentParser
import Foundation

struct WhyCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(commandName: "why", abstract: "Explain why a task is not running.")

    @Argument(help: .taskID)
    var id: String

    @OptionGroup var options: CommonOptions

    func run() async throws {
        let client = try options.cluster.makeClient()
        let id = try await client.resolveTaskID(fullOrShort: id)
        let (diagnosis, response) = try await client.request(
            .get, "/api/tasks/\(id)/why", as: TaskExplanationDocument.self)
        options.printResponse(response, orLines: Self.renderLines(of: diagnosis))
    }

    static func renderLines(of diagnosis: TaskExplanationDocument) -> [String] {
        var fields: [(name: String, value: String?)] = [
            ("status", statusDisplayText(diagnosis.status ?? "unknown")), ("owner", diagnosis.node),
            ("reason", substituteProgramName(in: diagnosis.detail)),
            ("until", diagnosis.until.map { LocalTime.format($0) }),
        ]
        // Nodes of version 1.2 report only the IDs of the blocking tasks.
        let blockers = diagnosis.blockers?.map { describeBlocker($0) } ?? diagnosis.waitsFor.map { "task \($0)" }
        for blocker in blockers { fields.append(("blocker", blocker)) }
        return alignedFieldLines(fields)
    }

    private static func describeBlocker(_ blocker: TaskExplanationDocument.Blocker) -> String {
        let name = blocker.name ?? ""
        var subject = "\(blocker.kind) \(name)"
        var details: [String?] = []
        if blocker.kind == "task" {
            subject = blocker.id.map { "task \($0)" } ?? "a task that this token cannot read"
            details = [
                blocker.name.map { "step \($0)" }, blocker.taskType, blocker.status.map { statusDisplayText($0) },
            ]
        } else if blocker.kind == "limit", name == "queue_paused" {
            (subject, details) = ("queue \(blocker.queue ?? "")", ["paused"])
        } else if blocker.kind == "limit" {
            let limits = [
                "type_limit": "per-node concurrency limit",
                "concurrency": "concurrency limit", "breaker_open": "circuit breaker",
            ]
            subject = limits[name] ?? name.replacing("_", with: " ")
            let value = blocker.value.map {
                "set to " + String(decoding: JSONWriter.encodedBytes(of: $0), as: UTF8.self)
            }
            details = [blocker.queue.map { "queue \($0)" }, blocker.taskType.map { "type \($0)" }, value]
        }
        details.append(blocker.runAt.map { "due \(LocalTime.format($0))" })
        let known = details.compactMap { $0 }.joined(separator: ", ")
        let error = blocker.error.map { "; last error: " + truncateText($0.summaryLine, to: 200) } ?? ""
        return subject + (known.isEmpty ? "" : " (\(known))") + error
    }
}
