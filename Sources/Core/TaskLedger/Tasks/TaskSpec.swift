public import ApusPrimitives

/// A task priority from 1 to 10. Higher priorities start first.
public struct Priority: Hashable, Comparable, Sendable {
    public let rawValue: UInt8

    /// Creates a priority, or returns nil if `value` is outside 1...10.
    public init?(_ value: Int) {
        guard (1...10).contains(value) else { return nil }
        rawValue = UInt8(value)
    }

    private init(known value: UInt8) { rawValue = value }

    public static let low = Priority(known: 2)
    public static let normal = Priority(known: 5)
    public static let high = Priority(known: 8)
    public static let critical = Priority(known: 10)

    public static func < (a: Priority, b: Priority) -> Bool { a.rawValue < b.rawValue }
}

/// The definition of a task as a client submitted it. The values are validated before a spec is created.
public struct TaskSpec: Hashable, Sendable {
    public enum Delivery: UInt8, Sendable, CaseIterable {
        case atLeastOnce
        case atMostOnce
    }

    /// One key and value of the metadata.
    public struct Label: Hashable, Sendable {
        public var key: String
        public var value: String

        public init(key: String, value: String) {
            self.key = key
            self.value = value
        }
    }

    /// The idempotency key by which a repeated request is recognized.
    public struct Idempotency: Hashable, Sendable {
        /// The key, 1...`Limits.keyBytes` bytes long.
        public var key: String
        /// The digest of the request without its idempotency key. The digest detects reuse of the key for a different
        /// request.
        public var body: BodyDigest
        /// How long the idempotency key is remembered, in milliseconds from the task's earliest start time. For a
        /// FIFO message, it counts from the acceptance, because SQS deduplicates for five minutes whatever the delay.
        public var window: UInt64

        public init(key: String, body: BodyDigest, window: UInt64 = Limits.keyWindow) {
            self.key = key
            self.body = body
            self.window = window
        }
    }

    /// The stored fields. The properties of `TaskSpec` document them.
    private struct Fields: Hashable, Sendable {
        var type: String
        var storedPayload: TaskPayload
        var priority: Priority
        var queue: String
        var retry: RetryPolicy
        var timeout: UInt32
        var delay: UInt64
        var expiry: UInt64?
        var delivery: Delivery
        var resultTTL: UInt64
        var metadata: [Label]
        var dependencies: TaskDependencies
        var idempotency: Idempotency?
        var optionalFields = Boxed<OptionalFields>()
        // Derived from the other fields.
        var cost = 0
        var kind = RecordKind.task
    }

    /// Always one element. All copies of a spec share it until one of them changes, so that a copy costs one retain. A
    /// task's spec is copied dozens of times, into its entries, record, assignments and responses.
    private var storage: [Fields]

    /// The task type, which selects the handler: 1...`Limits.nameBytes` bytes.
    public var type: String {
        get { storage[0].type }
        set { updateFields { $0.type = newValue } }
    }
    public var storedPayload: TaskPayload {
        get { storage[0].storedPayload }
        set { updateFields { $0.storedPayload = newValue } }
    }
    public var priority: Priority {
        get { storage[0].priority }
        set { storage[0].priority = newValue }
    }
    public var queue: String {
        get { storage[0].queue }
        set { updateFields { $0.queue = newValue } }
    }
    public var retry: RetryPolicy {
        get { storage[0].retry }
        set { storage[0].retry = newValue }
    }
    /// Milliseconds that one attempt may take.
    public var timeout: UInt32 {
        get { storage[0].timeout }
        set { storage[0].timeout = newValue }
    }
    /// Milliseconds from submission until the task may start.
    public var delay: UInt64 {
        get { storage[0].delay }
        set { storage[0].delay = newValue }
    }
    /// Milliseconds from submission after which the task no longer starts. Nil means that it never expires.
    public var expiry: UInt64? {
        get { storage[0].expiry }
        set { storage[0].expiry = newValue }
    }
    public var delivery: Delivery {
        get { storage[0].delivery }
        set { storage[0].delivery = newValue }
    }
    /// Milliseconds for which the outcome is kept.
    public var resultTTL: UInt64 {
        get { storage[0].resultTTL }
        set { storage[0].resultTTL = newValue }
    }
    /// The task's labels, sorted by key.
    public var metadata: [Label] {
        get { storage[0].metadata }
        set { updateFields { $0.metadata = newValue } }
    }
    public var dependencies: TaskDependencies {
        get { storage[0].dependencies }
        set { updateFields { $0.dependencies = newValue } }
    }
    /// The idempotency key, which ensures that the task is accepted only once however often it is submitted. Nil if the
    /// task has no key.
    public var idempotency: Idempotency? {
        get { storage[0].idempotency }
        set { updateFields { $0.idempotency = newValue } }
    }

    /// The approximate size in bytes, wherever the payload is stored.
    public var cost: Int { storage[0].cost }
    public var kind: RecordKind { storage[0].kind }

    /// Changes a field on which `cost` or `kind` depends.
    private mutating func updateFields(_ change: (inout Fields) -> Void) {
        change(&storage[0])
        (storage[0].cost, storage[0].kind) = (computeCost(), RecordKind(of: self))
    }

    // MARK: Optional fields

    /// Fields that few tasks use. They are boxed, because each inline field costs memory in every task.
    private struct OptionalFields: Boxable {
        var workflow: WorkflowPart?
        var orderingKey: String?
        var fairnessKey: String?
        var callbackURL: String?
        var submittedBy: String?
        var unknownFields: [UInt8] = []
        var isRoutedByFairnessKey = false
        var hasPastStartTime = false
        var extendedFields = Boxed<ExtendedFields>()
        var relations = Boxed<Relations>()
    }

    /// The fields for deduplication, signals, step groups and key claims. They have their own heap box, so that tasks
    /// with only a key or a workflow do not pay for them.
    struct ExtendedFields: Boxable {
        var unique: Uniqueness?
        var signals: [Signal] = []
        var group: String?
        var join: Join?
        var round: UInt32 = 0
        var keyClaim: KeyClaim?
        var reservation: Reservation?

        var cost: Int {
            160 + ((unique ?? keyClaim?.unique)?.key.utf8.count ?? 0) + (keyClaim?.orderingKey.utf8.count ?? 0)
        }
    }

    private var optionalFields: Boxed<OptionalFields> { storage[0].optionalFields }

    private mutating func updateOptionalFields(isSettingDefault: Bool, _ change: (inout OptionalFields) -> Void) {
        guard !isSettingDefault || !optionalFields.isEmpty else { return }
        updateFields { $0.optionalFields.updateValue(isSettingDefault: isSettingDefault, change) }
    }

    /// The task's role in its workflow, or nil if it belongs to none.
    public var workflow: WorkflowPart? {
        get { optionalFields.readField { $0.workflow } }
        set { updateOptionalFields(isSettingDefault: newValue == nil) { $0.workflow = newValue } }
    }
    /// The ordering key, at most `Limits.keyBytes` long, or nil if the task has none. Tasks with the same key run one
    /// at a time, in acceptance order.
    public var orderingKey: String? {
        get { optionalFields.readField { $0.orderingKey } }
        set { updateOptionalFields(isSettingDefault: newValue == nil) { $0.orderingKey = newValue } }
    }
    /// The fairness key, 1...`Limits.fairnessKeyBytes` bytes long, or nil if the task has none. Within a queue and
    /// priority, keys are served in round-robin order, and all tasks without a key count as one key.
    public var fairnessKey: String? {
        get { optionalFields.readField { $0.fairnessKey } }
        set { updateOptionalFields(isSettingDefault: newValue == nil) { $0.fairnessKey = newValue } }
    }
    /// Whether the task is stored at the home of its queue and fairness key, where its limits per key need no messages.
    /// See `TaskOwner+KeyLimits.swift`.
    public var isRoutedByFairnessKey: Bool {
        get { optionalFields.readField { $0.isRoutedByFairnessKey } ?? false }
        set { updateOptionalFields(isSettingDefault: !newValue) { $0.isRoutedByFairnessKey = newValue } }
    }

    /// Whether a submission with idempotency and fairness keys has a `run_at` that has passed, so that it may repeat a task
    /// from long ago. The submitting node clears this flag, which is not encoded.
    public var hasPastStartTime: Bool {
        get { optionalFields.readField { $0.hasPastStartTime } ?? false }
        set { updateOptionalFields(isSettingDefault: !newValue) { $0.hasPastStartTime = newValue } }
    }

    /// The URL that receives a webhook when the task finishes, or nil for no webhook. See `TaskOwner+Webhooks.swift`.
    public var callbackURL: String? {
        get { optionalFields.readField { $0.callbackURL } }
        set { updateOptionalFields(isSettingDefault: newValue == nil) { $0.callbackURL = newValue } }
    }
    /// The submitter's name as the client reported it, 1...`Limits.submitterBytes` bytes long. Nil if the client
    /// reported none.
    public var submittedBy: String? {
        get { optionalFields.readField { $0.submittedBy } }
        set { updateOptionalFields(isSettingDefault: newValue == nil) { $0.submittedBy = newValue } }
    }
    /// Encoded fields from a later release that this release cannot decode. They are preserved whenever the task is
    /// copied or encoded again.
    public var unknownFields: [UInt8] {
        get { optionalFields.readField { $0.unknownFields } ?? [] }
        set { updateOptionalFields(isSettingDefault: newValue.isEmpty) { $0.unknownFields = newValue } }
    }

    var relations: Relations {
        get { optionalFields.readField { $0.relations.value } ?? Relations() }
        set {
            let isDefault = newValue == Relations()
            updateOptionalFields(isSettingDefault: isDefault) {
                $0.relations.updateValue(isSettingDefault: isDefault) { $0 = newValue }
            }
        }
    }

    /// The extended fields, or nil if none is set.
    var extendedFields: ExtendedFields? { optionalFields.readField { $0.extendedFields.value } }

    /// Whether any field of `ExtendedFields` is set.
    public var hasExtendedFields: Bool { optionalFields.readField { !$0.extendedFields.isEmpty } ?? false }
    /// Whether any field of `OptionalFields` is set. It spares most tasks a check of each field.
    public var hasOptionalFields: Bool { !optionalFields.isEmpty }

    mutating func updateExtendedFields(_ change: (inout ExtendedFields) -> Void) {
        var value = extendedFields ?? ExtendedFields()
        change(&value)
        let isDefault = value == ExtendedFields()
        updateOptionalFields(isSettingDefault: isDefault) {
            $0.extendedFields.updateValue(isSettingDefault: isDefault) { $0 = value }
        }
    }

    public init(
        type: String, payload: [UInt8] = Array("null".utf8), priority: Priority = .normal, queue: String = "default",
        retry: RetryPolicy = RetryPolicy(), timeout: UInt32 = 300_000, delay: UInt64 = 0, expiry: UInt64? = nil,
        delivery: Delivery = .atLeastOnce, resultTTL: UInt64 = 86_400_000, metadata: [Label] = [],
        dependencies: TaskDependencies = .none, idempotency: Idempotency? = nil, orderingKey: String? = nil,
        fairnessKey: String? = nil
    ) {
        storage = [
            Fields(
                type: type, storedPayload: .inMemory(payload), priority: priority, queue: queue, retry: retry,
                timeout: timeout, delay: delay, expiry: expiry, delivery: delivery, resultTTL: resultTTL,
                metadata: metadata, dependencies: dependencies, idempotency: idempotency)
        ]
        updateFields { _ in }
        self.orderingKey = orderingKey
        self.fairnessKey = fairnessKey
    }

    /// The key shard whose ledger must accept the task, or nil if the task has no key and any node may accept it.
    ///
    /// If the task has both an ordering key and an idempotency key, the ordering key determines the shard. The
    /// idempotency key is then unique only within that ordering key.
    public var homeShard: KeyShard? {
        homeKey.map { KeyShard(of: $0, in: .ordering) } ?? keyName?.shard
    }

    /// The key that the task shares with other tasks that must be in the same ledger, or nil if it has none.
    var homeKey: String? { orderingKey ?? (isRoutedByFairnessKey ? limitedKey?.homeKey : nil) }

    var keyName: KeyName? {
        idempotency.map { KeyName(key: $0.key, orderingKey: isFIFOMessage ? fifoKeyPrefix : homeKey) }
    }

    /// The metadata as a dictionary.
    public var labels: [String: String] {
        Dictionary(metadata.map { ($0.key, $0.value) }, uniquingKeysWith: { first, _ in first })
    }

    /// The approximate memory that `cost` leaves out: the allocations for labels, optional fields and attempts.
    var memoryOverhead: Int {
        Limits.executionStateBytes + 80 * metadata.count + (optionalFields.isEmpty && idempotency == nil ? 0 : 320)
    }

    private func computeCost() -> Int {
        let common =
            payloadByteCount + type.utf8.count + queue.utf8.count + (idempotency.map { $0.key.utf8.count + 32 } ?? 0)
            + metadata.reduce(0) { $0 + $1.key.utf8.count + $1.value.utf8.count + 16 } + 24 * dependencies.parents.count
        guard !optionalFields.isEmpty else { return common }
        return common + (orderingKey?.utf8.count ?? 0) + (fairnessKey?.utf8.count ?? 0) + (workflow?.cost ?? 0)
            + (callbackURL?.utf8.count ?? 0) + (submittedBy?.utf8.count ?? 0)
            + (optionalFields.readField { $0.relations.value?.cost } ?? 0) + unknownFields.count
            + (extendedFields?.cost ?? 0)
    }
}

/// The lifecycle state of a task.
public enum TaskStatus: UInt8, Sendable, CaseIterable {
    /// The task is not due yet, because of a delay or the backoff before a retry.
    case scheduled
    /// The task waits for other tasks.
    case blocked
    /// The task is ready to start.
    case pending
    /// The task is leased to an executor.
    case processing
    case completed
    /// The task has failed permanently and is a dead letter.
    case failed
    case cancelled
    /// The task did not start before its deadline.
    case expired

    /// The status's name in the API.
    public var name: String {
        switch self {
        case .scheduled: "scheduled"
        case .blocked: "blocked"
        case .pending: "pending"
        case .processing: "processing"
        case .completed: "completed"
        case .failed: "failed"
        case .cancelled: "cancelled"
        case .expired: "expired"
        }
    }

    /// The status's name in text for people. The dashboard and the manual use the same names.
    public var displayName: String { self == .pending ? "ready" : self == .processing ? "running" : name }

    public init?(name: some StringProtocol) {
        guard let status = Self.allCases.first(where: { $0.name == name }) else { return nil }
        self = status
    }

    public var isFinal: Bool {
        switch self {
        case .scheduled, .blocked, .pending, .processing: false
        case .completed, .failed, .cancelled, .expired: true
        }
    }
}

extension Limits {
    public static let submitterBytes = 128
    /// The memory that a task gains with its first attempt. It is charged from the start, because attempts cannot be
    /// rejected, and an outage can make a whole backlog wait for retries.
    static let executionStateBytes = 400
}

extension TaskSpec {
    /// Returns the failure of an attempt that exceeded `timeout`. The owner, a slot and an HTTP request each have a timer
    /// for it, and the recorded failure must not depend on which one fires first.
    public func timeoutFailure(logs: [UInt8] = []) -> TaskFailure {
        let seconds = timeout % 1000 == 0 ? "\(timeout / 1000)" : "\(Double(timeout) / 1000)"
        return TaskFailure(
            type: TaskFailure.timeout, message: "the attempt timed out after \(seconds)s", isRetryable: true, logs: logs
        )
    }
}
