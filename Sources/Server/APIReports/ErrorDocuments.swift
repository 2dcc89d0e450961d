public import ApusPrimitives
public import ApusService
public import ApusTaskLedger

/// The response body of `GET /api/errors`, with the largest error groups first.
public struct ErrorsDocument: ResponseDocument {
    /// The failures of one task type that have the same cause.
    public struct Group: ResponseDocument {
        @Field("id", "Pass this as the `group` filter to select the group's tasks.", schema: Schemas.errorGroup)
        public var id: String
        @Field("task_type") public var taskType: String
        @Field("type", "The exception or error type.") public var type: String
        @Field("cause", "The cause of the most recent failure.") public var cause: String
        @Field("pattern", "The cause, with each number, time, ID and quoted string replaced by `*`.")
        public var pattern: String
        @Field("place") public var codeLocation: String?
        @Field("failed", "Dead letters with this error.") public var failed: UInt64
        @Field("retrying", "Tasks waiting to retry after this error.") public var retrying: UInt64
        @Field("attempts", "Failed attempts with this error, counted by the nodes that currently own the tasks.")
        public var attempts: UInt64
        @Field("first") public var first: Timestamp
        @Field("last") public var last: Timestamp
        @Field("minutes", "Failed attempts per minute over the last hour, oldest first.")
        public var minutes: [UInt64]
        @Field("versions", "Up to \(Limits.namesPerGroup) affected app versions.") public var versions: [String]
        @Field("queues", "Up to \(Limits.namesPerGroup) affected queues.") public var queues: [String]
        @Field("sample", "The task that failed most recently.") public var sample: TaskID

        public init() {}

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
            let minute = ErrorGroup.minutesSinceEpoch(of: now)
            minutes = (0..<Int64(Limits.errorMinutes)).reversed().map { group.minutes[minute - $0] ?? 0 }
            versions = group.versions.sorted()
            queues = group.queues.sorted()
            sample = group.sample
        }
    }

    @Field("errors") public var errors: [Group]
    @Field(
        "unseen",
        "Tasks left ungrouped because of the limits per node: \(Limits.errorGroups) groups, \(Limits.groupedRetries) retrying tasks, and the time for reading dead letters."
    )
    public var ungrouped: UInt64
    @Field("missing", schema: Schemas.missing) public var missing: [String]

    public init() {}

    /// Creates the response from the cluster's error groups.
    ///
    /// - Parameter text: If set, keeps only groups that contain this text in their task type, error type, cause, code
    ///   location, version or queue.
    public init(_ result: ClusterResult<ErrorGroups>, at now: Timestamp, text: String? = nil) {
        let search = text.map(TextSearch.init)
        errors = result.value.groups.filter { group in
            guard let search else { return true }
            return ([group.taskType, group.type, group.cause, group.location ?? ""] + group.versions + group.queues)
                .contains { search.matches($0) }
        }.map { Group($0, at: now) }
        ungrouped = result.value.ungrouped
        missing = result.missing.map(\.rawValue)
    }
}

/// The response body of `GET /api/dead-letters/retries/{retry}`.
public struct RetryProgressDocument: ResponseDocument {
    @Field("id") public var id: String
    @Field("count", "The number of retried tasks. This is the sum of the other counts.") public var count: UInt64
    @Field("open") public var open: UInt64
    @Field("completed") public var completed: UInt64
    @Field("failed") public var failed: UInt64
    @Field("cancelled") public var cancelled: UInt64
    @Field(
        "unknown",
        "Retried tasks whose status is unknown, because they moved to another node or 8 newer bulk retries have started."
    )
    public var unknown: UInt64
    @Field("missing", schema: Schemas.missing) public var missing: [String]

    public init() {}

    public init(_ outcome: ClusterResult<TaskCounts>, of retry: RetryID) {
        id = retry.description
        count = max(UInt64(retry.count), outcome.value.total)
        open = outcome.value[.pending]
        completed = outcome.value[.completed]
        failed = outcome.value[.failed]
        cancelled = outcome.value[.cancelled]
        unknown = count - outcome.value.total
        missing = outcome.missing.map(\.rawValue)
    }
}
