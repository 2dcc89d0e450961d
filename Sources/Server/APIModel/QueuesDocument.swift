public import ApusPrimitives
public import ApusService
import ApusTaskLedger
public import ApusViews

/// The response body of `GET /api/queues`.
public struct QueuesDocument: Hashable, Sendable, Decodable, JSONWritable {
    public var queues: [QueueDocument]
    /// The number of seconds after which a waiting task gains one priority level.
    public var agingSeconds: Double
    /// The starvation limit that results from aging: a task can only be overtaken by tasks that arrived at most this
    /// many seconds later.
    public var overtakenSeconds: Double

    enum CodingKeys: String, CodingKey {
        case queues
        case agingSeconds = "aging_seconds"
        case overtakenSeconds = "overtaken_at_most_seconds"
    }

    public init(_ queues: [QueueSummary]) {
        self.queues = queues.map(QueueDocument.init)
        agingSeconds = Limits.agingWeight.secondsValue
        overtakenSeconds = (Limits.agingWeight * 9).secondsValue
    }

    public func write(to json: inout JSONWriter) {
        json.writeObject(CodingKeys.self) { object in
            object.put(.queues, queues)
            object.put(.agingSeconds, agingSeconds)
            object.put(.overtakenSeconds, overtakenSeconds)
        }
    }
}

/// The response body of `GET /api/queues/{queue}`: one queue's cluster-wide statistics and settings.
public struct QueueDocument: Hashable, Sendable, Decodable, JSONWritable {
    public var name: String
    /// Task counts by status. Every status has an entry.
    public var depth: [String: Int]
    /// Counts of waiting tasks, keyed by `WaitReason` name. Nil if a node runs an older version.
    public var waiting: [String: UInt64]?
    /// How long the oldest ready task has been waiting. Nil if no task is ready.
    public var oldestAgeSeconds: Double?
    public var settings: QueueSettingsDocument
    /// Statistics for the last minute.
    public var recent: Recent
    /// The task types in this queue that are blocked by an open circuit breaker. Nil in the response of a node that
    /// runs an older version.
    public var heldTypes: [String]?
    /// Nodes that did not respond. Their tasks are not counted.
    public var missing: [String]

    enum CodingKeys: String, CodingKey {
        case name, depth, waiting, missing, settings, recent
        case heldTypes = "held_task_types"
        case oldestAgeSeconds = "oldest_age_seconds"
    }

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

    public func write(to json: inout JSONWriter) {
        json.writeObject(CodingKeys.self) { object in
            object.put(.name, name)
            object.put(.depth) { json in
                json.writeObject(TaskStatus.allCases.map { (key: $0.name, value: depth[$0.name] ?? 0) })
            }
            object.put(.waiting, waiting)
            object.put(.oldestAgeSeconds, oldestAgeSeconds)
            object.put(.settings, settings)
            object.put(.recent, recent)
            object.put(.heldTypes, heldTypes)
            object.put(.missing, missing)
        }
    }
}

extension QueueDocument {
    /// Statistics for the last minute, or since the nodes started if that was more recent.
    public struct Recent: EncodedDocument {
        /// Percentiles and the mean of a duration, in seconds. The values are nil if there were no samples.
        public struct DurationStats: EncodedDocument {
            public var p50: Double?
            public var p95: Double?
            public var p99: Double?
            public var mean: Double?

            init(_ sketch: DurationSketch) {
                p50 = sketch.quantile(0.5)?.secondsValue
                p95 = sketch.quantile(0.95)?.secondsValue
                p99 = sketch.quantile(0.99)?.secondsValue
                mean = sketch.mean?.secondsValue
            }
        }

        public var seconds: Double
        /// Tasks submitted per second.
        public var arrivalRate: Double
        public var completionRate: Double
        /// The time that tasks waited for their first attempt.
        public var wait: DurationStats
        /// The run time of attempts that completed or failed.
        public var run: DurationStats

        enum CodingKeys: String, CodingKey {
            case seconds
            case arrivalRate = "arrival_rate"
            case completionRate = "completion_rate"
            case wait, run
        }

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
public struct QueueSettingsDocument: EncodedDocument {
    public var isPaused: Bool
    /// The maximum number of unfinished tasks in the whole cluster.
    public var maxLength: Int?
    /// The approximate size limit for unfinished tasks, in bytes.
    public var maxBytes: Int?
    /// The default retry limit for tasks that do not set their own.
    public var maxRetries: Int?
    public var retry: TaskDocument.Retry?
    /// The default attempt timeout, in seconds.
    public var timeout: Double?
    public var weight: Int
    /// The maximum number of task starts per second in the whole cluster.
    public var rateLimit: Double?
    /// The maximum number of running tasks in the whole cluster.
    public var concurrency: Int?

    enum CodingKeys: String, CodingKey {
        case isPaused = "paused"
        case maxLength = "max_length"
        case maxBytes = "max_bytes"
        case maxRetries = "max_retries"
        case retry, timeout, weight
        case rateLimit = "rate_limit"
        case concurrency
    }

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
    }
}
