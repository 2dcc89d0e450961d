public import ApusHistory
public import ApusPrimitives
public import ApusService
import ApusTaskLedger

/// The response body of `GET /api/history` for a time range.
public struct MetricsHistoryDocument: JSONWritable, Sendable {
    private let query: HistoryQuery
    private let report: HistoryReport
    private let showsErrors: Bool

    /// Creates the response for a history query.
    ///
    /// - Parameter showsErrors: Whether to include error groups, whose causes contain text from user code.
    public init(_ report: HistoryReport, for query: HistoryQuery, showsErrors: Bool) {
        self.query = query
        self.report = report
        self.showsErrors = showsErrors
    }

    public func write(to json: inout JSONWriter) {
        let includesQueueStats = query.taskType == nil
        let rows = report.sums.rows.map { row in
            OrderedObject(
                [("at", row.at)]
                    + Self.jsonMembers(
                        for: row.stats, meanWaitingTasks: row.waiting, includesQueueStats: includesQueueStats))
        }
        let totals = report.sums.totals.indexSorted { $0.key < $1.key }.map { name, total in
            let stats = Self.jsonMembers(
                for: total.stats, meanWaitingTasks: report.sums.meanWaitingTaskCount(of: total),
                includesQueueStats: includesQueueStats && query.by == .queue)
            return OrderedObject([("name", name)] + stats + [("worst_at", total.worstAt)])
        }
        OrderedObject([
            ("from", query.from), ("until", query.until), ("step", query.resolution.rawValue),
            ("known_since", report.availableSince), ("rows", rows), ("totals", totals),
            ("marks", report.annotations.map(Self.jsonObject)), ("errors", showsErrors ? errors : []),
            ("grafana", grafanaLink),
            ("missing", report.missing.map(\.rawValue)),
        ]).write(to: &json)
    }

    /// Returns the JSON members for the statistics of one time interval or one total.
    ///
    /// - Parameter includesQueueStats: Whether to fill in the members `waiting` and `paused`, which are recorded per
    ///   queue but not per task type.
    private static func jsonMembers(for stats: HistoryStats, meanWaitingTasks: Double?, includesQueueStats: Bool)
        -> [OrderedObject.Member]
    {
        let hasWaited = stats.longestWait > .zero || stats.waits.total > 0
        let counts: [OrderedObject.Member] = [
            ("accepted", stats.accepted), ("started", stats.started), ("completed", stats.completed),
            ("failed", stats.failed), ("cancelled", stats.cancelled), ("expired", stats.expired),
            ("failed_attempts", stats.failedAttempts), ("timed_out", stats.timedOut), ("cut_off", stats.interrupted),
        ]
        let measures: [(String, Double?)] = [
            ("waiting", includesQueueStats ? meanWaitingTasks.map { ($0 * 100).rounded() / 100 } : nil),
            ("longest_wait", hasWaited ? stats.longestWait.secondsValue : nil),
            ("wait_p50", stats.waits.quantile(0.5)?.secondsValue),
            ("wait_p95", stats.waits.quantile(0.95)?.secondsValue),
            ("run_p50", stats.runs.quantile(0.5)?.secondsValue),
            ("run_p95", stats.runs.quantile(0.95)?.secondsValue),
        ]
        let isPaused: Bool? = includesQueueStats ? stats.isPaused : nil
        return counts + measures.map { ($0.0, $0.1) } + [("paused", isPaused)]
    }

    private static func jsonObject(for annotation: HistoryAnnotation) -> OrderedObject {
        let version: String? = annotation.kind == .deploy ? annotation.key : nil
        let types: [String]? = annotation.kind == .deploy ? annotation.taskTypes : nil
        return OrderedObject([
            ("at", annotation.at), ("kind", annotation.kind.name), ("text", annotation.text), ("version", version),
            ("task_types", types),
        ])
    }

    /// The most frequent error groups, each merged across all queues.
    private var errors: [OrderedObject] {
        var groups = HistoryErrorCounts()
        for var error in report.sums.errors.mostFrequent {
            error.subject.queue = ""
            groups.add(error)
        }
        return groups.mostFrequent.map { error in
            OrderedObject([
                ("group", ErrorGroupID(rawValue: error.group).description), ("task_type", error.subject.taskType),
                ("cause", error.cause), ("count", error.count), ("first", error.first), ("last", error.last),
            ])
        }
    }

    private var grafanaLink: String? {
        let values = [
            "{type}": query.taskType ?? "", "{queue}": query.queue ?? "", "{from}": "\(query.from.milliseconds)",
            "{to}": "\(query.until.milliseconds)",
        ]
        return report.grafana.map { values.reduce($0) { $0.replacing($1.key, with: $1.value.urlEscaped) } }
    }
}

/// The response body of `GET /api/archive` and of its deprecated alias `GET /api/tasks/ended`.
public struct ArchivePageDocument: JSONWritable, Sendable {
    private let report: ArchiveReport

    public init(_ report: ArchiveReport) { self.report = report }

    public func write(to json: inout JSONWriter) {
        let page = report.page
        OrderedObject([
            ("tasks", page.tasks.map(Self.jsonObject)), ("next_cursor", page.next?.description),
            ("searched_until", page.next?.finishedAt), ("known_since", page.knownSince),
            ("missing", report.missing.map(\.rawValue)),
        ]).write(to: &json)
    }

    private static func jsonObject(for task: ArchiveEntry) -> OrderedObject {
        func nilIfEmpty(_ text: String) -> String? { text.isEmpty ? nil : text }
        let metadata = Dictionary(task.metadata.map { ($0.key, $0.value) }) { first, _ in first }
        let error = nilIfEmpty(task.errorType).map { OrderedObject([("type", $0), ("cause", task.cause)]) }
        return OrderedObject([
            ("id", task.key.id), ("task_type", task.taskType), ("queue", task.queue),
            ("status", TaskStatus(rawValue: task.status)?.name), ("workflow", task.workflow), ("metadata", metadata),
            ("idempotency_key", nilIfEmpty(task.idempotencyKey)), ("ordering_key", nilIfEmpty(task.orderingKey)),
            ("submitted_by", nilIfEmpty(task.submittedBy)), ("error", error), ("worker", nilIfEmpty(task.worker)),
            ("created_at", task.key.id.createdAt), ("started_at", task.startedAt), ("finished_at", task.key.finishedAt),
        ])
    }
}

/// A JSON object that writes its members in the given order.
private struct OrderedObject: JSONWritable {
    typealias Member = (String, any JSONWritable)

    private struct Value: JSONWritable {
        let value: any JSONWritable

        func write(to json: inout JSONWriter) { value.write(to: &json) }
    }

    private let members: [(key: String, value: Value)]

    init(_ members: [Member]) { self.members = members.map { ($0.0, Value(value: $0.1)) } }

    func write(to json: inout JSONWriter) { json.writeObject(members) }
}

extension Schemas {
    package static let metricsHistory = object([
        "from": time, "until": time, "step": described(count, "Seconds per row."), "known_since": nullable(time),
        "rows": described(
            array(historyStatsSchema(adding: ["at": time])),
            "One row per interval, oldest first. Intervals without data are omitted."),
        "totals": array(
            historyStatsSchema(adding: [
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

    private static func historyStatsSchema(adding extraProperties: [String: JSONValue]) -> JSONValue {
        object(historyStats.merging(extraProperties) { first, _ in first })
    }

    package static let archivePage = object([
        "tasks": array(archivedTask),
        "next_cursor": described(
            nullable(string),
            "The cursor for the next page, or null on the last page. It can be set even if this page is not full."),
        "searched_until": described(
            nullable(time),
            "The search covered all tasks that finished after this time. Null if it covered the whole archive."),
        "known_since": described(nullable(time), "When the oldest task in the archive finished."), "missing": missing,
    ])

    private static let archivedTask = object([
        "id": uuid, "task_type": string, "queue": string, "status": finalStatus, "workflow": nullable(uuid),
        "metadata": ["type": "object", "additionalProperties": string], "idempotency_key": nullable(string),
        "ordering_key": nullable(string), "submitted_by": nullable(string),
        "error": nullable(object(["type": string, "cause": string])), "worker": nullable(string), "created_at": time,
        "started_at": nullable(time), "finished_at": time,
    ])
}
