public import Foundation

/// Options for submitting a task.
///
/// An option that is `nil` falls back to the default of the task type, then of the queue, and then to the built-in
/// default.
///
/// The properties mirror the fields of a submission in the HTTP API, and are released public API.
public struct TaskOptions: Encodable, Hashable, Sendable {
    /// The name of the task's queue.
    public var queue: String?
    /// The priority from 1 to 10. Higher priorities run first.
    public var priority: Int?
    /// The number of seconds to wait before the task may start.
    public var delay: Double?
    /// The earliest time at which the task may start. Use either this or `delay`.
    public var runAt: Date?
    /// The number of seconds after which the task expires if it has not started.
    public var expiresIn: Double?
    /// The time at which the task expires if it has not started. Use either this or `expiresIn`.
    public var expiresAt: Date?
    /// The maximum number of retries after the first attempt.
    public var maxRetries: Int?
    /// The timeout of each attempt, in seconds.
    public var timeout: Double?
    /// The backoff between retries.
    public var retry: RetryPolicy?
    /// How long the result or error is kept, in seconds.
    public var resultTTL: Double?
    /// A key that makes the submission idempotent: repeating it with the same key and parameters returns the same task.
    public var idempotencyKey: String?
    /// How long the idempotency key is kept after the task becomes due, in seconds. The default is one day, or 10
    /// minutes for a key that the library generates.
    public var idempotencyWindow: Double?
    /// Tasks with the same ordering key run one at a time, in the order of submission.
    public var orderingKey: String?
    /// Within a queue and priority, tasks are served round-robin by fairness key, such as a customer ID.
    public var fairnessKey: String?
    /// Labels that the handler can read and that task lists can filter by.
    public var metadata: [String: String]?
    /// The name of the submitter, shown in task lists.
    public var submittedBy: String?
    /// The IDs of tasks that must complete before this task starts. Their results are in `TaskContext.parents`.
    public var dependsOn: [String]?
    /// The names of signals that must arrive before this task starts. Their values are in `TaskContext.parents`, after
    /// the results of `dependsOn`.
    public var signals: [String]?
    /// What to do if a dependency does not complete. The default is `.fail`.
    public var onDependencyFailure: FailurePolicy?
    /// A webhook URL that the cluster calls when the task finishes.
    public var callbackURL: String?
    /// Whether the task starts at most once. If its worker dies, such a task is not run again.
    public var isAtMostOnce = false
    /// A deduplication key. The submission is merged into a pending task with the same key, and the returned handle
    /// refers to that task.
    public var unique: Unique?

    /// What happens to a task when one of its dependencies does not complete.
    public enum FailurePolicy: String, Encodable, Hashable, Sendable {
        /// The task fails and becomes a dead letter.
        case fail
        /// The task runs once all dependencies have finished, whether or not they succeeded.
        case run
        /// The task is cancelled.
        case cancel
    }

    /// Creates options. Each parameter sets the property of the same name.
    public init(
        queue: String? = nil, priority: Int? = nil, delay: Double? = nil, runAt: Date? = nil, expiresIn: Double? = nil,
        expiresAt: Date? = nil, maxRetries: Int? = nil, timeout: Double? = nil, retry: RetryPolicy? = nil,
        resultTTL: Double? = nil, idempotencyKey: String? = nil, idempotencyWindow: Double? = nil,
        orderingKey: String? = nil, fairnessKey: String? = nil, metadata: [String: String]? = nil,
        submittedBy: String? = nil, dependsOn: [String]? = nil, onDependencyFailure: FailurePolicy? = nil,
        callbackURL: String? = nil, isAtMostOnce: Bool = false, signals: [String]? = nil, unique: Unique? = nil
    ) {
        self.queue = queue
        self.priority = priority
        self.delay = delay
        self.runAt = runAt
        self.expiresIn = expiresIn
        self.expiresAt = expiresAt
        self.maxRetries = maxRetries
        self.timeout = timeout
        self.retry = retry
        self.resultTTL = resultTTL
        self.idempotencyKey = idempotencyKey
        self.idempotencyWindow = idempotencyWindow
        self.orderingKey = orderingKey
        self.fairnessKey = fairnessKey
        self.metadata = metadata
        self.submittedBy = submittedBy
        self.dependsOn = dependsOn
        self.onDependencyFailure = onDependencyFailure
        self.callbackURL = callbackURL
        self.isAtMostOnce = isAtMostOnce
        self.signals = signals
        self.unique = unique
    }

    private enum CodingKeys: String, CodingKey {
        case queue, priority, delay, timeout, retry, metadata, delivery, unique
        case runAt = "run_at"
        case expiresIn = "expires_in"
        case expiresAt = "expires_at"
        case maxRetries = "max_retries"
        case resultTTL = "result_ttl"
        case idempotencyKey = "idempotency_key"
        case idempotencyWindow = "idempotency_window"
        case orderingKey = "ordering_key"
        case fairnessKey = "fairness_key"
        case submittedBy = "submitted_by"
        case dependsOn = "depends_on"
        case onDependencyFailure = "on_dependency_failure"
        case callbackURL = "callback_url"
    }

    /// Encodes the options as fields of a submission.
    public func encode(to encoder: any Encoder) throws {
        var container = encoder.container(keyedBy: CodingKeys.self)
        try container.encodeIfPresent(queue, forKey: .queue)
        try container.encodeIfPresent(priority, forKey: .priority)
        try container.encodeIfPresent(delay, forKey: .delay)
        try container.encodeIfPresent(runAt?.rfc3339, forKey: .runAt)
        try container.encodeIfPresent(expiresIn, forKey: .expiresIn)
        try container.encodeIfPresent(expiresAt?.rfc3339, forKey: .expiresAt)
        try container.encodeIfPresent(maxRetries, forKey: .maxRetries)
        try container.encodeIfPresent(timeout, forKey: .timeout)
        try container.encodeIfPresent(retry, forKey: .retry)
        try container.encodeIfPresent(resultTTL, forKey: .resultTTL)
        try container.encodeIfPresent(idempotencyKey, forKey: .idempotencyKey)
        try container.encodeIfPresent(idempotencyWindow, forKey: .idempotencyWindow)
        try container.encodeIfPresent(orderingKey, forKey: .orderingKey)
        try container.encodeIfPresent(fairnessKey, forKey: .fairnessKey)
        try container.encodeIfPresent(metadata, forKey: .metadata)
        try container.encodeIfPresent(submittedBy, forKey: .submittedBy)
        if dependsOn != nil || signals != nil {
            var parents = container.nestedUnkeyedContainer(forKey: .dependsOn)
            try parents.encode(contentsOf: dependsOn ?? [])
            try parents.encode(contentsOf: (signals ?? []).map { ["signal": $0] })
        }
        try container.encodeIfPresent(unique, forKey: .unique)
        try container.encodeIfPresent(onDependencyFailure, forKey: .onDependencyFailure)
        try container.encodeIfPresent(callbackURL, forKey: .callbackURL)
        if isAtMostOnce { try container.encode("at_most_once", forKey: .delivery) }
    }

    /// Returns these options, with unset values taken from `fallback`. `delay` and `runAt` count as one option, and so
    /// do `expiresIn` and `expiresAt`. If either option of a pair is set, neither is taken from `fallback`.
    func merging(defaults fallback: TaskOptions) -> TaskOptions {
        let hasStart = delay != nil || runAt != nil
        let hasExpiry = expiresIn != nil || expiresAt != nil
        let hasParents = [dependsOn ?? fallback.dependsOn, signals ?? fallback.signals].contains {
            $0?.isEmpty == false
        }
        return TaskOptions(
            queue: queue ?? fallback.queue, priority: priority ?? fallback.priority,
            delay: hasStart ? delay : fallback.delay, runAt: hasStart ? runAt : fallback.runAt,
            expiresIn: hasExpiry ? expiresIn : fallback.expiresIn,
            expiresAt: hasExpiry ? expiresAt : fallback.expiresAt,
            maxRetries: maxRetries ?? fallback.maxRetries, timeout: timeout ?? fallback.timeout,
            retry: retry ?? fallback.retry, resultTTL: resultTTL ?? fallback.resultTTL,
            idempotencyKey: idempotencyKey ?? fallback.idempotencyKey,
            idempotencyWindow: idempotencyWindow ?? fallback.idempotencyWindow,
            orderingKey: orderingKey ?? fallback.orderingKey, fairnessKey: fairnessKey ?? fallback.fairnessKey,
            metadata: metadata ?? fallback.metadata, submittedBy: submittedBy ?? fallback.submittedBy,
            dependsOn: dependsOn ?? fallback.dependsOn,
            // Nodes reject a dependency failure policy on a task without dependencies.
            onDependencyFailure: onDependencyFailure ?? (hasParents ? fallback.onDependencyFailure : nil),
            callbackURL: callbackURL ?? fallback.callbackURL, isAtMostOnce: isAtMostOnce || fallback.isAtMostOnce,
            signals: signals ?? fallback.signals, unique: unique ?? fallback.unique)
    }

    /// The options that a schedule inherits from its task type. Start times, absolute expiry, idempotency keys and
    /// dependencies apply to a single task. An inherited ordering or deduplication key would delay or merge the runs of
    /// existing schedules, and nodes before 1.4 would reject it.
    var applicableToSchedule: TaskOptions {
        var options = self
        (options.delay, options.runAt, options.expiresAt) = (nil, nil, nil)
        (options.idempotencyKey, options.idempotencyWindow, options.orderingKey) = (nil, nil, nil)
        (options.dependsOn, options.signals, options.onDependencyFailure, options.unique) = (nil, nil, nil, nil)
        return options
    }
}

extension TaskOptions {
    /// The backoff between retries. Times are in seconds, and `nil` selects the built-in default.
    public struct RetryPolicy: Codable, Hashable, Sendable {
        private var backoff: String
        /// The delay before the first retry, in seconds, or `nil` for the default.
        public private(set) var base: Double?
        /// The maximum delay between retries, in seconds, or `nil` for the default.
        public private(set) var max: Double?
        /// The random variation of each delay, or `nil` for the default. For example, 0.2 means up to 20% longer or
        /// shorter.
        public private(set) var jitter: Double?

        /// A delay that starts at `base` and doubles with each retry.
        public static func exponential(base: Double? = nil, max: Double? = nil, jitter: Double? = nil) -> RetryPolicy {
            RetryPolicy(backoff: "exponential", base: base, max: max, jitter: jitter)
        }

        /// A delay that starts at `base` and grows by `base` with each retry.
        public static func linear(base: Double? = nil, max: Double? = nil, jitter: Double? = nil) -> RetryPolicy {
            RetryPolicy(backoff: "linear", base: base, max: max, jitter: jitter)
        }

        /// The same delay before every retry.
        public static func fixed(_ seconds: Double, jitter: Double? = nil) -> RetryPolicy {
            RetryPolicy(backoff: "fixed", base: seconds, jitter: jitter)
        }

        /// No delay between retries.
        public static let immediate = RetryPolicy(backoff: "none")

        /// Returns the delay after the given number of attempts, without jitter.
        package func delaySeconds(afterAttempts attempts: Int) -> Double {
            let base = base ?? 1
            let delay =
                switch backoff {
                case "linear": base * Double(attempts)
                case "fixed": base
                case "none": 0.0
                default: base * pow(2, Double(attempts - 1))
                }
            return min(delay, max ?? 3600)
        }
    }
}
