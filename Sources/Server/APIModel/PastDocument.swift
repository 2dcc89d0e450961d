public import ApusHistory
public import ApusPrimitives
public import ApusService
import ApusTaskLedger

/// Answer of `GET /api/history` for a span of time.
public struct PastDocument: JSONWritable, Sendable {
    private let query: PastQuery
    private let report: PastReport
    private let showsErrors: Bool

    /// - Parameter showsErrors: their causes are texts of users.
    public init(_ report: PastReport, for query: PastQuery, showsErrors: Bool) {
        self.query = query
        self.report = report
        self.showsErrors = showsErrors
    }

    public func write(to json: inout JSONWriter) {
        let isOfQueues = query.taskType == nil
        let rows = report.sums.rows.map { row in
            Members([("at", row.at)] + Self.members(row.figures, waiting: row.waiting, isOfQueues: isOfQueues))
        }
        let totals = report.sums.totals.sorted { $0.key < $1.key }.map { name, total in
            let figures = Self.members(
                total.figures, waiting: report.sums.waiting(of: total), isOfQueues: isOfQueues && query.by == .queue)
            return Members([("name", name)] + figures + [("worst_at", total.worstAt)])
        }
        Members([
            ("from", query.from), ("until", query.until), ("step", query.step.rawValue),
            ("known_since", report.knownSince), ("rows", rows), ("totals", totals),
            ("marks", report.marks.map(Self.mark)), ("errors", showsErrors ? errors : []), ("grafana", link),
            ("missing", report.missing.map(\.rawValue)),
        ]).write(to: &json)
    }

    /// - Parameter isOfQueues: what waits, and what is paused, is not known by type.
    private static func members(_ figures: PastFigures, waiting: Double?, isOfQueues: Bool) -> [Members.Member] {
        let hasWaited = figures.longestWait > .zero || figures.waits.total > 0
        let counts: [Members.Member] = [
            ("accepted", figures.accepted), ("started", figures.started), ("completed", figures.completed),
            ("failed", figures.failed), ("cancelled", figures.cancelled), ("expired", figures.expired),
            ("failed_attempts", figures.failedAttempts), ("timed_out", figures.timedOut), ("cut_off", figures.cutOff),
        ]
        let measures: [(String, Double?)] = [
            ("waiting", isOfQueues ? waiting.map { ($0 * 100).rounded() / 100 } : nil),
            ("longest_wait", hasWaited ? figures.longestWait.secondsValue : nil),
            ("wait_p50", figures.waits.quantile(0.5)?.secondsValue),
            ("wait_p95", figures.waits.quantile(0.95)?.secondsValue),
            ("run_p50", figures.runs.quantile(0.5)?.secondsValue),
            ("run_p95", figures.runs.quantile(0.95)?.secondsValue),
        ]
        let isPaused: Bool? = isOfQueues ? figures.isPaused : nil
        return counts + measures.map { ($0.0, $0.1) } + [("paused", isPaused)]
    }

    private static func mark(_ mark: PastMark) -> Members {
        let version: String? = mark.kind == .deploy ? mark.key : nil
        let types: [String]? = mark.kind == .deploy ? mark.taskTypes : nil
        return Members([
            ("at", mark.at), ("kind", "\(mark.kind)"), ("text", mark.text), ("version", version), ("task_types", types),
        ])
    }

    /// Each group once, whatever its queues are.
    private var errors: [Members] {
        var groups = PastErrors()
        for var error in report.sums.errors.mostFrequent {
            error.subject.queue = ""
            groups.add(error)
        }
        return groups.mostFrequent.map { error in
            Members([
                ("group", ErrorGroupID(rawValue: error.group).description), ("task_type", error.subject.taskType),
                ("cause", error.cause), ("count", error.count), ("first", error.first), ("last", error.last),
            ])
        }
    }

    private var link: String? {
        let values = [
            "{type}": query.taskType ?? "", "{queue}": query.queue ?? "", "{from}": "\(query.from.milliseconds)",
            "{to}": "\(query.until.milliseconds)",
        ]
        return report.grafana.map { values.reduce($0) { $0.replacing($1.key, with: $1.value.urlEscaped) } }
    }
}

/// Answer of `GET /api/tasks/ended`.
public struct EndedDocument: JSONWritable, Sendable {
    private let report: EndedReport

    public init(_ report: EndedReport) { self.report = report }

    public func write(to json: inout JSONWriter) {
        let page = report.page
        Members([
            ("tasks", page.tasks.map(Self.task)), ("next_cursor", page.next?.description),
            ("searched_until", page.next?.finishedAt), ("known_since", page.knownSince),
            ("missing", report.missing.map(\.rawValue)),
        ]).write(to: &json)
    }

    private static func task(_ task: EndedTask) -> Members {
        func some(_ text: String) -> String? { text.isEmpty ? nil : text }
        let metadata = Dictionary(task.metadata.map { ($0.key, $0.value) }) { first, _ in first }
        let error = some(task.errorType).map { Members([("type", $0), ("cause", task.cause)]) }
        return Members([
            ("id", task.key.id), ("task_type", task.taskType), ("queue", task.queue),
            ("status", TaskStatus(rawValue: task.status)?.name), ("workflow", task.workflow), ("metadata", metadata),
            ("idempotency_key", some(task.idempotencyKey)), ("ordering_key", some(task.orderingKey)),
            ("submitted_by", some(task.submittedBy)), ("error", error), ("worker", some(task.worker)),
            ("created_at", task.key.id.createdAt), ("started_at", task.startedAt), ("finished_at", task.key.finishedAt),
        ])
    }
}

/// An object whose members are written in their order.
private struct Members: JSONWritable {
    typealias Member = (String, any JSONWritable)

    private struct Value: JSONWritable {
        let value: any JSONWritable

        func write(to json: inout JSONWriter) { value.write(to: &json) }
    }

    private let members: [(key: String, value: Value)]

    init(_ members: [Member]) { self.members = members.map { ($0.0, Value(value: $0.1)) } }

    func write(to json: inout JSONWriter) { json.object(members) }
}
