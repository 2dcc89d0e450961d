public import ApusAPIModel
import ApusPrimitives
public import ApusService
import ApusTaskLedger
public import ApusViews

/// The response body of `GET /api/queues`.
public struct QueuesDocument: ResponseDocument {
    @Field("queues") public var queues: [QueueDocument]
    @Field("aging_seconds", "A waiting task gains one priority level each time this many seconds pass.")
    public var agingSeconds: Double
    @Field(
        "overtaken_at_most_seconds",
        "Starvation limit: a task that arrives more than this many seconds after a waiting task cannot start ahead of it."
    )
    public var overtakenSeconds: Double

    public init() {}

    public init(_ queues: [QueueDocument]) {
        self.queues = queues
        agingSeconds = Limits.agingWeight.secondsValue
        overtakenSeconds = (Limits.agingWeight * 9).secondsValue
    }
}

/// The response body of `GET /api/queues/{queue}`: one queue's cluster-wide statistics and settings.
public struct QueueDocument: ResponseDocument {
    @Field("name") public var name: String
    /// Task counts by status. Every status has an entry.
    @Field(
        "depth", schema: Schemas.statusCounts,
        write: { depth, json in json.writeObject(TaskStatus.allCases.map { (key: $0.name, value: depth[$0.name] ?? 0) })
        })
    public var depth: [String: Int]
    @Field("waiting", "Waiting tasks, counted by reason.", schema: Schemas.waitReasons)
    public var waiting: [String: UInt64]?
    /// How long the oldest ready task has been waiting. Nil if no task is ready.
    @Field("oldest_age_seconds") public var oldestAgeSeconds: Double?
    @Field("settings") public var settings: QueueSettingsDocument
    @Field("sqs", "The queue's SQS attributes, if an SQS client has created it.", whenNil: .omitted)
    public var sqs: SQSAttributes?
    @Field("recent", "Statistics for the last minute. Durations are accurate to 6.3%.") public var recent: Recent
    @Field(
        "held_task_types", "Task types in this queue that are blocked by an open circuit breaker. See /api/task-types.",
        whenNil: .olderNode)
    public var heldTypes: [String]?
    @Field("missing", schema: Schemas.missing) public var missing: [String]

    public static var schema: JSONValue { Schemas.reference(toSchema: "Queue") }

    public init() {}

    public init(_ queue: QueueSummary) {
        name = queue.name
        depth = Dictionary(uniqueKeysWithValues: TaskStatus.allCases.map { ($0.name, queue.depth[$0] ?? 0) })
        waiting = queue.waiting?.keyedByName
        oldestAgeSeconds = queue.oldestAge.map { Double($0.milliseconds) / 1000 }
        settings = QueueSettingsDocument(queue.settings)
        recent = Recent(queue.statistics)
        heldTypes = queue.breakerBlockedTypes
        missing = queue.missing.map(\.rawValue)
    }
}

extension QueueDocument {
    public struct SQSAttributes: ResponseDocument {
        @Field("name") public var name: String
        @Field("fifo") public var isFIFO: Bool
        @Field("visibility_timeout", "The default visibility timeout, in seconds.") public var visibilitySeconds: Int
        @Field("retention_seconds") public var retentionSeconds: Int
        @Field("max_receive_count", "The number of receives after which a message moves to the dead-letter queue.")
        public var maxReceiveCount: Int?
        @Field("dead_letter_queue", "The dead-letter queue's name in this API.") public var deadLetterQueue: String?
        @Field("dead_letter_sqs_name") public var deadLetterSQSName: String?

        public init() {}
    }

    /// The queue's statistics for the last minute. The period is shorter if the nodes started less than a minute ago.
    public struct Recent: ResponseDocument {
        /// Percentiles and the mean of a duration, in seconds. The values are nil if there were no samples.
        public struct DurationStats: ResponseDocument {
            @Field("p50") public var p50: Double?
            @Field("p95") public var p95: Double?
            @Field("p99") public var p99: Double?
            @Field("mean") public var mean: Double?

            public init() {}

            init(_ sketch: DurationSketch) {
                p50 = sketch.quantile(0.5)?.secondsValue
                p95 = sketch.quantile(0.95)?.secondsValue
                p99 = sketch.quantile(0.99)?.secondsValue
                mean = sketch.mean?.secondsValue
            }
        }

        @Field("seconds", "Length of the measurement window, in seconds.") public var seconds: Double
        @Field("arrival_rate", "Tasks submitted per second.") public var arrivalRate: Double
        @Field("completion_rate") public var completionRate: Double
        @Field("wait", "Seconds that tasks waited for their first attempt.") public var wait: DurationStats
        @Field("run", "Run time of completed and failed attempts, in seconds.") public var run: DurationStats

        public init() {}

        init(_ statistics: QueueStatistics) {
            seconds = statistics.span.secondsValue
            arrivalRate = seconds > 0 ? Double(statistics.arrivals) / seconds : 0
            completionRate = seconds > 0 ? Double(statistics.completions) / seconds : 0
            wait = DurationStats(statistics.waits)
            run = DurationStats(statistics.runs)
        }
    }
}

/// A queue's settings. A nil value means that the setting is unset.
public struct QueueSettingsDocument: ResponseDocument {
    @Field("paused") public var isPaused: Bool
    /// The maximum number of unfinished tasks in the queue, across the cluster. Nil means no limit.
    @Field("max_length") public var maxLength: Int?
    /// The approximate size limit for the queue's unfinished tasks, in bytes. Nil means no limit.
    @Field("max_bytes") public var maxBytes: Int?
    /// The default retry limit for tasks that do not set their own. Nil if the queue sets no default.
    @Field("max_retries") public var maxRetries: Int?
    @Field("retry") public var retry: TaskDocument.Retry?
    /// The default attempt timeout, in seconds. Nil if the queue sets no default.
    @Field("timeout") public var timeout: Double?
    @Field("weight") public var weight: Int
    /// The maximum number of task starts per second, across the cluster. Nil means no limit.
    @Field("rate_limit") public var rateLimit: Double?
    /// The maximum number of running tasks in the queue, across the cluster. Nil means no limit.
    @Field("concurrency") public var concurrency: Int?
    @Field("per_key", "Limits for each `fairness_key`, if the queue has any.", whenNil: .omitted) public var perKey:
        PerKey?
    @Field("sqs_name", "The queue's name for SQS clients, if one has created it.", whenNil: .omitted) public
        var sqsName: String?

    public struct PerKey: ResponseDocument {
        @Field("concurrency") public var concurrency: Int?
        @Field("rate_limit") public var rateLimit: Double?

        public init() {}

        init(_ limits: KeyLimits) {
            concurrency = limits.concurrency.map(Int.init)
            rateLimit = limits.rate.map { Double($0) / 1000 }
        }
    }

    public static var schema: JSONValue { Schemas.reference(toSchema: "QueueSettings") }

    public init() {}

    public init(_ settings: QueueSettings) {
        isPaused = settings.isPaused
        maxLength = settings.maxLength.map(Int.init)
        maxBytes = settings.maxBytes.map { Int(clamping: $0) }
        maxRetries = settings.maxRetries.map(Int.init)
        retry = settings.retry.map { TaskDocument.Retry($0) }
        timeout = settings.timeout.map { Double($0) / 1000 }
        weight = Int(settings.weight)
        rateLimit = settings.rate.map { Double($0) / 1000 }
        concurrency = settings.concurrency.map(Int.init)
        perKey = settings.perKey.isEmpty ? nil : PerKey(settings.perKey)
        sqsName = settings.sqs?.name
    }
}
