public import ApusAPIModel
public import ApusPrimitives
public import ApusService
import ApusTaskLedger

/// The response body of `GET /api/errors`, with the largest error groups first.
public struct ErrorsDocument: EncodedDocument {
    /// The failures of one task type that have the same cause.
    public struct Group: EncodedDocument {
        public var id: String
        public var taskType: String
        /// The exception or error type.
        public var type: String
        /// The cause of the most recent failure.
        public var cause: String
        /// The cause, with `*` for each number, time, ID and quoted string.
        public var pattern: String
        public var codeLocation: String?
        /// The current number of dead letters with this error.
        public var failed: UInt64
        /// The current number of tasks waiting to retry after this error.
        public var retrying: UInt64
        /// The number of failed attempts that the tasks' current owners have counted.
        public var attempts: UInt64
        public var first: Timestamp
        public var last: Timestamp
        /// Failed attempts per minute over the last hour, oldest first.
        public var minutes: [UInt64]
        public var versions: [String]
        public var queues: [String]
        public var sample: TaskID

        enum CodingKeys: String, CodingKey {
            case id
            case taskType = "task_type"
            case type, cause, pattern, codeLocation = "place", failed, retrying, attempts, first, last, minutes,
                versions, queues, sample
        }

        init(_ group: ErrorGroup, at now: Timestamp) {
            id = group.id.description
            taskType = group.taskType
            type = group.type
            cause = group.cause
            pattern = ErrorPattern(of: group.cause).text
            codeLocation = group.location
            failed = group.failed
            retrying = group.retrying
            attempts = group.attempts
            first = group.first
            last = group.last
            let minute = ErrorGroup.minute(of: now)
            minutes = (0..<Int64(Limits.errorMinutes)).reversed().map { group.minutes[minute - $0] ?? 0 }
            versions = group.versions.sorted()
            queues = group.queues.sorted()
            sample = group.sample
        }
    }

    public var errors: [Group]
    /// The number of tasks with errors that were left ungrouped, because there were too many tasks or groups.
    public var ungrouped: UInt64
    public var missing: [String]

    /// - Parameter text: If set, keeps only groups that contain this text in their task type, error type, cause, code
    ///   location, version or queue.
    public init(_ overview: ErrorOverview, text: String? = nil) {
        let search = text.map(TextSearch.init)
        errors = overview.groups.groups.filter { group in
            guard let search else { return true }
            return ([group.taskType, group.type, group.cause, group.location ?? ""] + group.versions + group.queues)
                .contains { search.matches($0) }
        }.map { Group($0, at: overview.at) }
        ungrouped = overview.groups.ungrouped
        missing = overview.missing.map(\.rawValue)
    }
}

/// The response body of `GET /api/dead-letters/retries/{retry}`.
public struct RetryProgressDocument: EncodedDocument {
    public var id: String
    /// The number of retried dead letters. This is the sum of the other counts.
    public var count: UInt64
    public var open: UInt64
    public var completed: UInt64
    public var failed: UInt64
    public var cancelled: UInt64
    /// The number of tasks whose status is unknown, because they changed owners or their owner has since run many newer
    /// bulk retries.
    public var unknown: UInt64
    public var missing: [String]

    public init(_ outcome: RetryOutcome) {
        id = outcome.id.description
        count = max(UInt64(outcome.id.count), outcome.counts.total)
        open = outcome.counts[.pending]
        completed = outcome.counts[.completed]
        failed = outcome.counts[.failed]
        cancelled = outcome.counts[.cancelled]
        unknown = count - outcome.counts.total
        missing = outcome.missing.map(\.rawValue)
    }
}

/// The response body of `GET /api/alerts`.
public struct AlertsDocument: EncodedDocument {
    public struct Alert: EncodedDocument {
        public var name: String
        public var text: String
        /// The likely cause: `code`, `outside`, `setting`, `capacity` or `cluster`.
        public var cause: String
        public var since: Timestamp?
        public var taskType: String?
        public var queue: String?
        public var version: String?
        public var group: String?
        /// The task that blocks `orderingKey`.
        public var taskID: TaskID?
        public var orderingKey: String?

        enum CodingKeys: String, CodingKey {
            case name, text, cause, since
            case taskType = "task_type"
            case queue, version, group
            case taskID = "task_id"
            case orderingKey = "ordering_key"
        }
    }

    public var alerts: [Alert]
    public var missing: [String]

    public init(_ document: LegacyAlertsDocument) {
        alerts = document.alerts.map {
            Alert(
                name: $0.name, text: $0.text, cause: $0.cause, since: $0.since, taskType: $0.taskType, queue: $0.queue,
                version: $0.version, group: $0.group, taskID: $0.taskID, orderingKey: $0.orderingKey)
        }
        missing = document.missing
    }
}

/// The response body of the deprecated `GET /api/troubles`, which is the only alerts route in Apus 1.2.
public struct LegacyAlertsDocument: EncodedDocument {
    public struct Alert: EncodedDocument {
        public var name: String
        public var text: String
        /// The likely cause: `code`, `outside`, `setting`, `capacity` or `cluster`.
        public var cause: String
        public var since: Timestamp?
        public var taskType: String?
        public var queue: String?
        public var version: String?
        public var group: String?
        public var taskID: TaskID?
        public var orderingKey: String?

        enum CodingKeys: String, CodingKey {
            case name, text, cause = "whose", since
            case taskType = "task_type"
            case queue, version, group
            case taskID = "task_id"
            case orderingKey = "ordering_key"
        }
    }

    public var alerts: [Alert]
    public var missing: [String]

    public init(_ report: AlertReport) {
        alerts = report.alerts.map {
            Alert(
                name: $0.name.rawValue, text: $0.text, cause: $0.cause.rawValue, since: $0.since, taskType: $0.taskType,
                queue: $0.queue, version: $0.version, group: $0.group?.description, taskID: $0.task,
                orderingKey: $0.orderingKey)
        }
        missing = report.missing.map(\.rawValue)
    }
}

/// Counts of all tasks since the cluster was created. `accepted` is the sum of the other counts.
public struct TaskTotalsDocument: EncodedDocument {
    public var accepted: UInt64
    public var waiting: UInt64
    public var running: UInt64
    public var completed: UInt64
    public var failed: UInt64
    public var cancelled: UInt64
    public var expired: UInt64
    /// Counts of waiting tasks, keyed by `WaitReason` name.
    public var reasons: [String: UInt64]
    /// False if an owner did not respond, so that the counts are incomplete.
    public var isComplete: Bool

    enum CodingKeys: String, CodingKey {
        case accepted, waiting, running, completed, failed, cancelled, expired, reasons
        case isComplete = "is_whole"
    }

    init(_ sums: ClusterTaskTotals) {
        let counts = sums.counts
        accepted = counts.total
        waiting = counts[.scheduled] &+ counts[.blocked] &+ counts[.pending]
        running = counts[.processing]
        completed = counts[.completed]
        failed = counts[.failed]
        cancelled = counts[.cancelled]
        expired = counts[.expired]
        reasons = sums.reasons.keyedByName
        isComplete = sums.isComplete
    }
}

extension TaskCounts {
    fileprivate subscript(status: TaskStatus) -> UInt64 { self[status.rawValue] }
}
