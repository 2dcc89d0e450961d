import ApusAPIModel
import ApusTaskLedger

extension Schemas {
    static let historySchemas: [String: JSONValue] = [
        "Past": metricsHistory, "HistoryAnswer": ["anyOf": [reference("History"), reference("Past")]],
        "EndedTasks": archivePage,
    ]

    static let finalStatus = stringEnum(TaskStatus.allCases.filter(\.isFinal).map(\.name))

    private static let historyStats: [String: JSONValue] = [
        "accepted": count, "started": described(count, "Attempts started."), "completed": count, "failed": count,
        "cancelled": count, "expired": count,
        "failed_attempts": described(count, "Failed attempts, including timeouts."),
        "timed_out": count, "cut_off": described(count, "Attempts that were lost, released or cancelled."),
        "waiting": described(nullable(number), "Mean number of waiting tasks. Not available by task type."),
        "longest_wait": nullable(number), "wait_p50": nullable(number), "wait_p95": nullable(number),
        "run_p50": nullable(number), "run_p95": nullable(number),
        "paused": described(nullable(boolean), "Whether a queue was paused. Not available by task type."),
    ]

    private static func historyStatsObject(adding more: [String: JSONValue]) -> JSONValue {
        object(historyStats.merging(more) { first, _ in first })
    }

    private static let metricsHistory = object([
        "from": time, "until": time, "step": described(count, "Seconds per row."), "known_since": nullable(time),
        "rows": described(
            array(historyStatsObject(adding: ["at": time])),
            "One row per interval, oldest first. Intervals without data are omitted."),
        "totals": array(
            historyStatsObject(adding: [
                "name": string,
                "worst_at": described(
                    nullable(time), "The time interval with the highest p95 run time on any node."),
            ])),
        "marks": array(
            object([
                "at": time, "kind": stringEnum(["deploy", "takeover"]), "text": string, "version": nullable(string),
                "task_types": nullable(array(string)),
            ])),
        "errors": described(
            array(
                object([
                    "group": string, "task_type": string, "cause": string, "count": count, "first": time, "last": time,
                ])), "The most frequent errors. Empty if the token lacks the read scope."),
        "grafana": described(
            nullable(string), "A Grafana link for the same time range, built from the `grafana` setting."),
        "missing": missing,
    ])

    private static let archivedTask = object([
        "id": uuid, "task_type": string, "queue": string, "status": finalStatus, "workflow": nullable(uuid),
        "metadata": ["type": "object", "additionalProperties": string], "idempotency_key": nullable(string),
        "ordering_key": nullable(string), "submitted_by": nullable(string),
        "error": nullable(object(["type": string, "cause": string])), "worker": nullable(string), "created_at": time,
        "started_at": nullable(time), "finished_at": time,
    ])

    private static let archivePage = object([
        "tasks": array(archivedTask),
        "next_cursor": described(
            nullable(string),
            "The cursor for the next page, or null on the last page. It can be set even if this page is not full."),
        "searched_until": described(
            nullable(time),
            "The search covered all tasks that finished after this time. Null if it covered the whole archive."),
        "known_since": described(nullable(time), "When the oldest task in the archive finished."), "missing": missing,
    ])
}
