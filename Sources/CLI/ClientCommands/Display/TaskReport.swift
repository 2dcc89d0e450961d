import ApusAPIModel
import ApusPrimitives
import ApusTaskLedger
import Foundation

/// The output of `get`: one line per field, omitting fields that do not apply.
struct TaskReport {
    var task: TaskDocument
    /// The display name of the queue, if it is known.
    var queueName: String?

    func renderLines(terminal: Terminal) -> [String] {
        var fields: [(String, String)] = [
            ("id", task.id.description),
            ("status", terminal.colorize(statusDisplayText(task.status), Self.color(forStatus: task.status))),
            ("type", task.taskType),
            ("queue", "\(queueName ?? task.queue), priority \(task.priority)"),
        ]
        if let node = task.node { fields.append(("owner", node)) }
        fields += attemptFields
        fields.append(("created", LocalTime.format(task.createdAt)))
        if let due = task.runAt, !isFinalStatus(task.status) { fields.append(("due", LocalTime.format(due))) }
        if let expiry = task.expiresAt, !isFinalStatus(task.status) {
            fields.append(("expires", LocalTime.format(expiry)))
        }
        if let start = task.startedAt {
            let interval = formatInterval(from: task.createdAt, to: start)
            let note = task.attempt > 1 || task.run > 1 ? "\(interval) after submission" : "waited \(interval)"
            fields.append(("started", "\(LocalTime.format(start)) (\(note))"))
        }
        if let end = task.finishedAt {
            fields.append(
                (
                    "finished",
                    LocalTime.format(end) + (task.startedAt.map { " (ran \(formatInterval(from: $0, to: end)))" } ?? "")
                )
            )
        }
        if task.isCancelRequested && !isFinalStatus(task.status) { fields.append(("cancel", "requested")) }
        fields += relationFields
        if let payload = task.payload { fields.append(("payload", payload.text)) }
        if let result = task.result {
            fields.append(("result", result.text))
        } else if task.resultBytes == 4 {
            // The result is the JSON text `null`, which has 4 bytes and decodes as nil. The nil does not indicate a
            // lost result here, because only much larger results can be lost.
            fields.append(("result", "null"))
        } else if let bytes = task.resultBytes {
            let holders = (task.resultHolders ?? []).joined(separator: ", ")
            let availability =
                holders.isEmpty ? "lost with the disks that stored it" : "stored on \(holders), currently unavailable"
            fields.append(("result", terminal.colorize("\(bytes) bytes, \(availability)", .yellow)))
        }
        if let error = task.error {
            fields.append(
                (
                    "error",
                    terminal.colorize("\(escapeControlCharacters(error.type)): \(error.message)", .red)
                        + (error.isRetryable ? "" : " (not retryable)")
                ))
        }
        fields += (task.error?.logs?.displayLines ?? []).enumerated().map { ($0 == 0 ? "logs" : "", $1) }
        return fields.flatMap { name, value in
            // Stack traces and formatted JSON keep their lines, indented so that none can be mistaken for a field.
            let lines =
                ["payload", "result", "error"].contains(name)
                ? value.replacing("\t", with: "    ").split { $0 == "\n" || $0 == "\r\n" }.map(String.init) : [value]
            return lines.enumerated().map {
                ($0 == 0 ? name : "").padding(toLength: 10, withPad: " ", startingAt: 0) + $1
            }
        }
    }

    /// The fields that say where and how often the task has run.
    private var attemptFields: [(String, String)] {
        // The retry policy applies to an SQS message only if an Apus worker takes it.
        let hasWorker = task.error != nil || task.status == "processing" && task.visibleAt == nil
        if task.isSQSMessage, !hasWorker {
            let flight = task.visibleAt.map { ", visible again at \(LocalTime.format($0))" } ?? ""
            return [("received", "\(pluralize(task.attempt, "time")) from this queue\(flight)")]
        }
        var attempts = String(task.attempt)
        if task.interruptions > 0 { attempts += ", " + pluralize(task.interruptions, "interruption") }
        if task.duplicatesDiscarded > 0 {
            attempts += ", \(pluralize(task.duplicatesDiscarded, "duplicate result")) discarded"
        }
        let limit = pluralize(task.maxRetries, "retry", plural: "retries")
        let retries =
            task.maxRetries == 0 || task.delivery == TaskSpec.Delivery.atMostOnce.name
            ? "no retries" : task.retriesUsed.map { "\($0) of \(limit) used" } ?? "up to \(limit)"
        let worker = task.worker.map { [("worker", $0 + (task.isStolen == true ? " (stolen)" : ""))] } ?? []
        return worker + [("attempts", "\(attempts) (\(retries))")]
    }

    /// The fields that identify the task or link it to workflows, schedules and other tasks.
    private var relationFields: [(String, String)] {
        var fields: [(String, String)] = []
        if let workflow = task.workflow { fields.append(("workflow", workflow.description)) }
        if let schedule = task.schedule { fields.append(("schedule", schedule)) }
        if let submitter = task.submittedBy { fields.append(("submitter", submitter)) }
        if !task.metadata.isEmpty {
            let pairs = task.metadata.sorted { $0.key < $1.key }.map { "\($0.key)=\($0.value)" }
            fields.append(("metadata", pairs.joined(separator: ", ")))
        }
        let keys = [
            ("idempotency", task.idempotencyKey), ("ordering", task.orderingKey), ("fairness", task.fairnessKey),
        ]
        .compactMap { name, key in key.map { "\(name)=\($0)" } }
        if !keys.isEmpty { fields.append(("keys", keys.joined(separator: ", "))) }
        if let unique = task.unique {
            fields.append(
                ("unique", "\(unique.key) (on repeat: \(unique.onRepeat); \(pluralize(unique.requests, "submission")))")
            )
            if let other = unique.mergedInto { fields.append(("merged", "into task \(other)")) }
        }
        if let callback = task.callback {
            let status = callback.status.map { " (\(statusDisplayText($0)))" } ?? ""
            fields.append(("webhook", callback.url + (callback.taskID.map { ", delivery task \($0)\(status)" } ?? "")))
        }
        for awaited in task.awaited ?? [] {
            let name = awaited.signal.map { "signal \($0)" } ?? "task \(awaited.id)"
            fields.append(("awaited", "\(name): \(awaited.status ?? "no result yet")"))
        }
        return fields
    }

    private func formatInterval(from: Timestamp, to: Timestamp) -> String {
        // Clock skew between nodes can make the interval negative, which is shown as zero.
        let milliseconds = max(0, to.milliseconds - from.milliseconds)
        return milliseconds < 10_000 ? "\(milliseconds)ms" : formatAge(seconds: Double(milliseconds) / 1000)
    }

    static func color(forStatus status: String) -> Terminal.Color? {
        switch status {
        case "completed": .green
        case "failed", "expired": .red
        case "paused": .yellow
        case "cancelled": .gray
        case "processing": .bold
        default: nil
        }
    }
}

/// Converts a task status from its name in the API to its display name.
func statusDisplayText(_ status: String) -> String { TaskStatus(name: status)?.displayName ?? status }

extension AttemptLogs {
    /// The lines to print. Their control characters are escaped on output, like those of all task data.
    var displayLines: [String] {
        switch self {
        case .lines(let lines):
            lines.flatMap { $0.replacing("\t", with: "    ").split { $0 == "\n" || $0 == "\r\n" }.map(String.init) }
        case .encoded: ["(encoded; read the task with a client that has the worker's codec)"]
        }
    }
}

/// Returns one line for each field that has a value, with the values aligned.
func alignedFieldLines(_ fields: [(name: String, value: String?)]) -> [String] {
    let width = (fields.filter { $0.value != nil }.map(\.name.count).max() ?? 0) + 2
    return fields.compactMap { name, value in
        value.map { name.padding(toLength: width, withPad: " ", startingAt: 0) + $0 }
    }
}
