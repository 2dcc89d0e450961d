public import ApusHistory
import ApusPrimitives
public import ApusService
import ApusTaskLedger

/// The response body of `GET /api/history` for a time range.
public struct MetricsHistoryDocument: ResponseDocument {
    /// The statistics of one time interval or one total.
    struct Stats: ResponseDocument {
        @Field("accepted") var accepted: UInt64
        @Field("started", "Attempts started.") var started: UInt64
        @Field("completed") var completed: UInt64
        @Field("failed") var failed: UInt64
        @Field("cancelled") var cancelled: UInt64
        @Field("expired") var expired: UInt64
        @Field("failed_attempts", "Failed attempts, including timeouts.") var failedAttempts: UInt64
        @Field("timed_out") var timedOut: UInt64
        @Field("cut_off", "Attempts that were lost, released or cancelled.") var interrupted: UInt64
        @Field("waiting", "Mean number of waiting tasks. Not available by task type.") var waiting: Double?
        @Field("longest_wait") var longestWait: Double?
        @Field("wait_p50") var waitP50: Double?
        @Field("wait_p95") var waitP95: Double?
        @Field("run_p50") var runP50: Double?
        @Field("run_p95") var runP95: Double?
        @Field("paused", "Whether a queue was paused. Not available by task type.") var isPaused: Bool?

        /// - Parameter includesQueueStats: Whether to fill in the values that are recorded per queue but not per task type.
        mutating func assign(_ stats: HistoryStats, meanWaitingTasks: Double?, includesQueueStats: Bool) {
            (accepted, started, completed, failed) = (stats.accepted, stats.started, stats.completed, stats.failed)
            (cancelled, expired, failedAttempts) = (stats.cancelled, stats.expired, stats.failedAttempts)
            (timedOut, interrupted) = (stats.timedOut, stats.interrupted)
            if stats.longestWait > .zero || stats.waits.total > 0 { longestWait = stats.longestWait.secondsValue }
            (waitP50, waitP95) = (stats.waits.quantile(0.5)?.secondsValue, stats.waits.quantile(0.95)?.secondsValue)
            (runP50, runP95) = (stats.runs.quantile(0.5)?.secondsValue, stats.runs.quantile(0.95)?.secondsValue)
            guard includesQueueStats else { return }
            (waiting, isPaused) = (meanWaitingTasks.map { ($0 * 100).rounded() / 100 }, stats.isPaused)
        }
    }

    struct Row: ResponseDocument {
        @Field("at") var at: Timestamp
        var stats = Stats()
    }

    struct Total: ResponseDocument {
        @Field("name") var name: String
        var stats = Stats()
        @Field("worst_at", "The time interval with the highest p95 run time on any node.") var worstAt: Timestamp?
    }

    struct Annotation: ResponseDocument {
        @Field("at") var at: Timestamp
        @Field("kind", schema: Schemas.stringEnum(["deploy", "takeover"])) var kind: String
        @Field("text") var text: String
        @Field("version") var version: String?
        @Field("task_types") var taskTypes: [String]?
    }

    struct ErrorCount: ResponseDocument {
        @Field("group") var group: String
        @Field("task_type") var taskType: String
        @Field("cause") var cause: String
        @Field("count") var count: UInt64
        @Field("first") var first: Timestamp
        @Field("last") var last: Timestamp
    }

    @Field("from") var from: Timestamp
    @Field("until") var until: Timestamp
    @Field("step", "Seconds per row.") var step: Int
    @Field("known_since") var knownSince: Timestamp?
    @Field("rows", "One row per interval, oldest first. Intervals without data are omitted.") var rows: [Row]
    @Field("totals") var totals: [Total]
    @Field("marks") var annotations: [Annotation]
    @Field("errors", "The most frequent errors. Empty if the token lacks the read scope.") var errors: [ErrorCount]
    @Field("grafana", "A Grafana link for the same time range, built from the `grafana` setting.") var grafana: String?
    @Field("missing", schema: Schemas.missing) var missing: [String]

    public init() {}

    /// - Parameter showsErrors: Whether to include error groups, whose causes contain text from user code.
    public init(_ report: HistoryReport, for query: HistoryQuery, showsErrors: Bool) {
        (from, until, step, knownSince) = (
            query.from, query.until, Int(query.resolution.rawValue), report.availableSince
        )
        rows = report.sums.rows.map { sum in
            var row = Row()
            row.at = sum.at
            row.stats.assign(sum.stats, meanWaitingTasks: sum.waiting, includesQueueStats: query.taskType == nil)
            return row
        }
        totals = report.sums.totals.indexSorted { $0.key < $1.key }.map { name, sum in
            var total = Total()
            (total.name, total.worstAt) = (name, sum.worstAt)
            total.stats.assign(
                sum.stats, meanWaitingTasks: report.sums.meanWaitingTaskCount(of: sum),
                includesQueueStats: query.taskType == nil && query.by == .queue)
            return total
        }
        annotations = report.annotations.map(Annotation.init)
        errors = showsErrors ? Self.mergedAcrossQueues(report.sums.errors) : []
        let placeholders = [
            "{type}": query.taskType ?? "", "{queue}": query.queue ?? "", "{from}": "\(query.from.milliseconds)",
            "{to}": "\(query.until.milliseconds)",
        ]
        grafana = report.grafana.map { placeholders.reduce($0) { $0.replacing($1.key, with: $1.value.urlEscaped) } }
        missing = report.missing.map(\.rawValue)
    }

    private static func mergedAcrossQueues(_ errors: HistoryErrorCounts) -> [ErrorCount] {
        var groups = HistoryErrorCounts()
        for var error in errors.mostFrequent {
            error.subject.queue = ""
            groups.add(error)
        }
        return groups.mostFrequent.map { error in
            var count = ErrorCount()
            (count.group, count.taskType) = (ErrorGroupID(rawValue: error.group).description, error.subject.taskType)
            (count.cause, count.count, count.first, count.last) = (error.cause, error.count, error.first, error.last)
            return count
        }
    }
}

extension MetricsHistoryDocument.Annotation {
    fileprivate init(_ annotation: HistoryAnnotation) {
        (at, kind, text) = (annotation.at, annotation.kind.name, annotation.text)
        if annotation.kind == .deploy { (version, taskTypes) = (annotation.key, annotation.taskTypes) }
    }
}
