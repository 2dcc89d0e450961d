public import Foundation

/// What can be said of a task beside its parameters. What is nil is as its type says, then as its queue says, or as everywhere.
public struct TaskOptions: Encodable, Hashable, Sendable {
    public var queue: String?
    /// 1...10, 10 first.
    public var priority: Int?
    /// Not started before so many seconds.
    public var delay: Double?
    /// Not started before; instead of `delay`.
    public var runAt: Date?
    /// Not started after so many seconds.
    public var expiresIn: Double?
    /// Not started after; instead of `expiresIn`.
    public var expiresAt: Date?
    public var maxRetries: Int?
    /// Seconds that one attempt may take.
    public var timeout: Double?
    /// How long it rests before it is tried again.
    public var retry: RetryPolicy?
    /// For how many seconds its outcome is kept.
    public var resultTTL: Double?
    /// One task for all requests with the same key and the same parameters.
    public var idempotencyKey: String?
    /// For how many seconds the key is kept after the task may start. Nil: a day, or 10 minutes if no key was given.
    public var idempotencyWindow: Double?
    /// Tasks with the same key run one at a time, in their order.
    public var orderingKey: String?
    /// Keys take turns within their queue and priority.
    public var fairnessKey: String?
    public var metadata: [String: String]?
    /// Who submits it, as lists of tasks show it.
    public var submittedBy: String?
    /// Not started before these tasks have completed. Their results are in `TaskContext.parents`.
    public var dependsOn: [String]?
    /// Not started before these signals have come. Their values are in `TaskContext.parents`, behind those of `dependsOn`.
    public var signals: [String]?
    /// What becomes of it when one of those has not completed. Nil: it fails.
    public var onDependencyFailure: FailurePolicy?
    /// Told how the task has ended.
    public var callbackURL: String?
    /// Whether it may be started only once, though it is lost then if its worker is.
    public var isAtMostOnce = false
    /// A task with the same key that has not begun takes this one in. The handle is that of the earlier task then.
    public var unique: Unique?

    public enum FailurePolicy: String, Encodable, Hashable, Sendable {
        /// It fails, too: a dead letter.
        case fail
        /// It runs when all of them have ended, however.
        case run
        case cancel
    }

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

    /// These, and what the others say where these say nothing. Of a time and a number of seconds for the same only one is sent.
    func filled(by others: TaskOptions) -> TaskOptions {
        let hasStart = delay != nil || runAt != nil
        let hasEnd = expiresIn != nil || expiresAt != nil
        let hasParents = [dependsOn ?? others.dependsOn, signals ?? others.signals].contains { $0?.isEmpty == false }
        return TaskOptions(
            queue: queue ?? others.queue, priority: priority ?? others.priority,
            delay: hasStart ? delay : others.delay, runAt: hasStart ? runAt : others.runAt,
            expiresIn: hasEnd ? expiresIn : others.expiresIn, expiresAt: hasEnd ? expiresAt : others.expiresAt,
            maxRetries: maxRetries ?? others.maxRetries, timeout: timeout ?? others.timeout,
            retry: retry ?? others.retry, resultTTL: resultTTL ?? others.resultTTL,
            idempotencyKey: idempotencyKey ?? others.idempotencyKey,
            idempotencyWindow: idempotencyWindow ?? others.idempotencyWindow,
            orderingKey: orderingKey ?? others.orderingKey, fairnessKey: fairnessKey ?? others.fairnessKey,
            metadata: metadata ?? others.metadata, submittedBy: submittedBy ?? others.submittedBy,
            dependsOn: dependsOn ?? others.dependsOn,
            // Nodes refuse a policy for nothing.
            onDependencyFailure: onDependencyFailure ?? (hasParents ? others.onDependencyFailure : nil),
            callbackURL: callbackURL ?? others.callbackURL, isAtMostOnce: isAtMostOnce || others.isAtMostOnce,
            signals: signals ?? others.signals, unique: unique ?? others.unique)
    }

    /// Without what only a single task can have: each firing of a schedule is a task of its own, at its time.
    var ofEachFiring: TaskOptions {
        var options = self
        (options.delay, options.runAt, options.expiresAt) = (nil, nil, nil)
        (options.idempotencyKey, options.idempotencyWindow, options.orderingKey) = (nil, nil, nil)
        (options.dependsOn, options.signals, options.onDependencyFailure, options.unique) = (nil, nil, nil, nil)
        return options
    }
}

extension TaskOptions {
    /// How long a task rests before it is tried again. All times are seconds; what is nil is as everywhere.
    public struct RetryPolicy: Codable, Hashable, Sendable {
        private var backoff: String
        /// Before the first retry.
        public private(set) var base: Double?
        /// Of the longest rest.
        public private(set) var max: Double?
        /// Each rest is made up to so much longer or shorter, at random: 0.2 is a fifth.
        public private(set) var jitter: Double?

        /// `base`, and twice as long each time.
        public static func exponential(base: Double? = nil, max: Double? = nil, jitter: Double? = nil) -> RetryPolicy {
            RetryPolicy(backoff: "exponential", base: base, max: max, jitter: jitter)
        }

        /// Once, twice, three times `base`.
        public static func linear(base: Double? = nil, max: Double? = nil, jitter: Double? = nil) -> RetryPolicy {
            RetryPolicy(backoff: "linear", base: base, max: max, jitter: jitter)
        }

        /// The same each time.
        public static func fixed(_ seconds: Double, jitter: Double? = nil) -> RetryPolicy {
            RetryPolicy(backoff: "fixed", base: seconds, jitter: jitter)
        }

        /// No rest.
        public static let atOnce = RetryPolicy(backoff: "none")

        /// Before the attempt that follows so many, without the jitter.
        package func rest(after attempts: Int) -> Double {
            let base = base ?? 1
            let rest =
                switch backoff {
                case "linear": base * Double(attempts)
                case "fixed": base
                case "none": 0.0
                default: base * pow(2, Double(attempts - 1))
                }
            return min(rest, max ?? 3600)
        }
    }
}
