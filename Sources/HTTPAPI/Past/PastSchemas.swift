import ApusAPIModel
import ApusTaskLedger

extension Schemas {
    static let ofPast: [String: JSONValue] = [
        "Past": past, "HistoryAnswer": ["anyOf": [reference("History"), reference("Past")]], "EndedTasks": endedTasks,
    ]

    static let ends = words(TaskStatus.allCases.filter(\.isFinal).map(\.name))

    private static let pastFigures: [String: JSONValue] = [
        "accepted": count, "started": described(count, "Attempts."), "completed": count, "failed": count,
        "cancelled": count, "expired": count, "failed_attempts": described(count, "With those that have timed out."),
        "timed_out": count, "cut_off": described(count, "Attempts that were lost, given back or cancelled."),
        "waiting": described(nullable(number), "Open tasks that did not run, as a mean. Not known by type."),
        "longest_wait": nullable(number), "wait_p50": nullable(number), "wait_p95": nullable(number),
        "run_p50": nullable(number), "run_p95": nullable(number),
        "paused": described(nullable(boolean), "Whether a queue was paused. Not known by type."),
    ]

    private static func pastFigures(and more: [String: JSONValue]) -> JSONValue {
        object(pastFigures.merging(more) { first, _ in first })
    }

    private static let past = object([
        "from": time, "until": time, "step": described(count, "Seconds of a row."), "known_since": nullable(time),
        "rows": described(
            array(pastFigures(and: ["at": time])), "Oldest first. A step of which nothing is known has none."),
        "totals": array(
            pastFigures(and: [
                "name": string, "worst_at": described(nullable(time), "The row in which it ran slowest at one owner."),
            ])),
        "marks": array(
            object([
                "at": time, "kind": words(["deploy", "takeover"]), "text": string, "version": nullable(string),
                "task_types": nullable(array(string)),
            ])),
        "errors": described(
            array(
                object([
                    "group": string, "task_type": string, "cause": string, "count": count, "first": time, "last": time,
                ])), "The most frequent ones; none for a token that may not read."),
        "grafana": described(nullable(string), "A link to the same span, by the setting `grafana`."),
        "missing": missing,
    ])

    private static let endedTask = object([
        "id": uuid, "task_type": string, "queue": string, "status": ends, "workflow": nullable(uuid),
        "metadata": ["type": "object", "additionalProperties": string], "idempotency_key": nullable(string),
        "ordering_key": nullable(string), "submitted_by": nullable(string),
        "error": nullable(object(["type": string, "cause": string])), "worker": nullable(string), "created_at": time,
        "started_at": nullable(time), "finished_at": time,
    ])

    private static let endedTasks = object([
        "tasks": array(endedTask),
        "next_cursor": described(
            nullable(string), "For the next page, also after a short one; null: this is the last."),
        "searched_until": described(nullable(time), "All later ends were looked at; null: all were."),
        "known_since": described(nullable(time), "When the oldest task in the register ended."), "missing": missing,
    ])
}
