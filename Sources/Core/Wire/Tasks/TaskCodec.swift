public import ApusPrimitives
public import ApusTaskLedger

// What is known of one task. Every limit that a submission has to keep is checked again: a peer's word is not trusted.
// What a task does not name takes no room: one without a payload is about 10 bytes long, and its record 50.

extension ByteWriter {
    /// Limited to what a reader accepts (1970 to 9999): a broken clock shows wrong times, and breaks no link.
    public mutating func timestamp(_ value: Timestamp) {
        varint(UInt64(min(max(value.milliseconds, 0), Limits.lastMillisecond)))
    }

    public mutating func priority(_ value: Priority) { uint8(value.rawValue) }

    public mutating func retryPolicy(_ value: RetryPolicy) {
        varint(UInt64(value.maxRetries))
        uint8(value.backoff.rawValue)
        varint(UInt64(value.base))
        varint(UInt64(value.maximum))
        varint(UInt64(value.jitter))
    }

    public mutating func taskSpec(_ value: TaskSpec) {
        string(value.type)
        byteString(value.payload)
        field(1, value.priority, unless: Missing.priority) { $0.priority($1) }
        field(2, value.queue, unless: Missing.queue) { $0.string($1) }
        field(3, value.retry, unless: Missing.retry) { $0.retryPolicy($1) }
        field(4, value.timeout, unless: Missing.timeout) { $0.varint(UInt64($1)) }
        field(5, value.delay, unless: 0) { $0.varint($1) }
        field(6, value.expiry) { $0.varint($1) }
        field(7, value.delivery, unless: Missing.delivery) { $0.uint8($1.rawValue) }
        field(8, value.resultTTL, unless: Missing.resultTTL) { $0.varint($1) }
        field(9, value.metadata, unless: []) { $0.labels($1) }
        field(10, value.fairnessKey) { $0.string($1) }
        field(11, value.dependencies, unless: .none) { $0.dependencies($1) }
        field(12, value.workflow) { $0.workflowPart($1) }
        field(13, value.idempotency) { $0.idempotency($1) }
        field(14, value.orderingKey) { $0.string($1) }
        field(15, value.callbackURL) { $0.string($1) }
        field(16, value.submittedBy) { $0.string($1) }
        novelties(of: value)
        encoded(value.unknownFields)
        endFields()
    }

    mutating func labels(_ values: [TaskSpec.Label]) {
        array(values) { writer, label in
            writer.string(label.key)
            writer.string(label.value)
        }
    }

    private mutating func idempotency(_ value: TaskSpec.Idempotency) {
        string(value.key)
        bodyDigest(value.body)
        varint(value.window)
    }

    public mutating func taskFailure(_ value: TaskFailure) {
        string(value.type)
        string(value.message)
        if let rest = value.retryAfter, value.isRetryable {
            uint8(2)
            varint(UInt64(min(rest, Limits.retryAfterMilliseconds)))
        } else {
            bool(value.isRetryable)
        }
        endFields()
    }

    public mutating func taskProgress(_ value: TaskProgress) {
        varint(UInt64(value.thousandths))
        optional(value.note) { $0.string($1) }
        timestamp(value.at)
        endFields()
    }

    public mutating func acceptance(_ value: Acceptance) {
        taskID(value.id)
        taskSpec(value.spec)
        instant(value.enqueuedAt)
        optional(value.due) { $0.instant($1) }
        optional(value.expires) { $0.instant($1) }
    }

    public mutating func lease(_ value: Lease) {
        token(value.token)
        nodeID(value.holder)
        timestamp(value.at)
        bool(value.isStarted)
        field(1, value.silence) { $0.varint(UInt64($1)) }
        endFields()
    }

    public mutating func taskRecord(_ value: TaskRecord) {
        taskID(value.id)
        taskSpec(value.spec)
        uint8(value.status.rawValue)
        instant(value.enqueuedAt)
        field(1, value.due) { $0.instant($1) }
        field(2, value.expires) { $0.instant($1) }
        field(3, value.lease) { $0.lease($1) }
        field(4, value.run, unless: 1) { $0.varint(UInt64($1)) }
        field(5, value.attempts, unless: 0) { $0.varint(UInt64($1)) }
        field(6, value.idleLeases, unless: 0) { $0.varint(UInt64($1)) }
        field(7, value.failures, unless: 0) { $0.varint(UInt64($1)) }
        field(8, value.interruptions, unless: 0) { $0.varint(UInt64($1)) }
        field(9, value.isCancelRequested, unless: false) { $0.bool($1) }
        field(10, value.duplicatesDiscarded, unless: 0) { $0.varint(UInt64($1)) }
        field(11, value.startedAt) { $0.timestamp($1) }
        field(12, value.worker) { $0.nodeName($1) }
        field(13, value.finishedAt) { $0.timestamp($1) }
        field(14, value.result) { $0.taskResult($1) }
        field(15, value.failure) { $0.taskFailure($1) }
        field(16, value.finalToken) { $0.token($1) }
        field(17, value.leasedAt) { $0.timestamp($1) }
        field(18, value.changes, unless: 0) { $0.varint(UInt64($1)) }
        field(19, value.parents, unless: []) { $0.parentOutcomes($1) }
        field(20, value.failedBy) { $0.taskID($1) }
        field(21, value.history, unless: TaskHistory()) { $0.taskHistory($1) }
        field(22, value.ordinal, unless: 0) { $0.varint($1) }
        field(23, value.isBehind, unless: false) { $0.bool($1) }
        field(24, value.isCalledBack, unless: false) { $0.bool($1) }
        field(25, value.checkpoint, unless: []) { $0.byteString($1) }
        field(26, value.progress) { $0.taskProgress($1) }
        field(27, value.pardoned, unless: 0) { $0.varint(UInt64($1)) }
        if value.hasSeldomFields { seldomFields(of: value) }
        field(40, value.isBeingRestored, unless: false) { $0.bool($1) }
        endFields()
    }
}

extension ByteReader {
    public mutating func timestamp() throws(WireError) -> Timestamp {
        let milliseconds = try varint()
        guard milliseconds <= UInt64(Limits.lastMillisecond) else { throw .invalid("timestamp") }
        return Timestamp(milliseconds: Int64(milliseconds))
    }

    public mutating func priority() throws(WireError) -> Priority {
        guard let priority = Priority(Int(try uint8())) else { throw .invalid("priority") }
        return priority
    }

    /// A varint of at most `limit`.
    mutating func number(upTo limit: UInt64, _ field: String) throws(WireError) -> UInt64 {
        let start = position
        let value = try varint()
        guard value <= limit else { throw .tooLarge(field) }
        note(.number, field, limit, from: start, position..<position)
        return value
    }

    /// How often something happened. Far below what would overflow when it happens again.
    mutating func counter(_ field: String) throws(WireError) -> UInt32 {
        UInt32(try number(upTo: Limits.counted, field))
    }

    public mutating func retryPolicy() throws(WireError) -> RetryPolicy {
        let retries = UInt16(try number(upTo: UInt64(Limits.retries), "retries"))
        guard let backoff = RetryPolicy.Backoff(rawValue: try uint8()) else { throw .invalid("backoff") }
        return RetryPolicy(
            maxRetries: retries, backoff: backoff, base: try varint32("backoff base delay"),
            maximum: try varint32("maximum backoff delay"),
            jitter: UInt16(try number(upTo: Limits.thousandths, "jitter")))
    }

    public mutating func taskSpec() throws(WireError) -> TaskSpec {
        var spec = try specAsWritten()
        var none: [ParentOutcome?] = []
        spec.dependencies.keepOnce(&none)
        return spec
    }

    /// A parent may be named twice: that is mended together with what is known of the parents' ends.
    mutating func specAsWritten() throws(WireError) -> TaskSpec {
        guard format > Format.first else { return try firstTaskSpec() }
        var spec = TaskSpec(
            type: try taskType(), payload: try byteString(upTo: Limits.readablePayloadBytes, "payload"),
            priority: Missing.priority, queue: Missing.queue, retry: Missing.retry, timeout: Missing.timeout,
            delivery: Missing.delivery, resultTTL: Missing.resultTTL)
        spec.unknownFields = try fields(keeping: true) { reader, number throws(WireError) in
            #if DEBUG
            guard number <= EarlierVersion.taskFields else { return false }
            #endif
            switch number {
            case 1: spec.priority = try reader.priority()
            case 2: spec.queue = try reader.queue()
            case 3: spec.retry = try reader.retryPolicy()
            case 4: spec.timeout = try reader.timeout()
            case 5: spec.delay = try reader.period("delay")
            // A schedule's jitter was once added to it, beyond a year.
            case 6: spec.expiry = min(try reader.varint(), Limits.horizonMilliseconds)
            case 7: spec.delivery = try reader.delivery()
            case 8: spec.resultTTL = try reader.period("result TTL")
            case 9: spec.metadata = try reader.labels()
            case 10: spec.fairnessKey = try reader.fairnessKey()
            case 11: spec.dependencies = try reader.dependencies()
            case 12: spec.workflow = try reader.workflowPart()
            case 13: spec.idempotency = try reader.idempotency()
            case 14: spec.orderingKey = try reader.key("ordering key")
            case 15: spec.callbackURL = try reader.string(upTo: Limits.urlBytes, "callback URL")
            case 16: spec.submittedBy = try reader.string(upTo: Limits.submitterBytes, "submitter")
            default: return try reader.novelty(number, of: &spec)
            }
            return true
        }
        return spec
    }

    mutating func taskType() throws(WireError) -> String {
        let type = try string(upTo: Limits.nameBytes, "task type")
        guard !type.isEmpty else { throw .invalid("task type") }
        return type
    }

    mutating func queue() throws(WireError) -> String {
        let queue = try string(upTo: Limits.nameBytes, "queue")
        guard NodeName.isValid(queue) else { throw .invalid("queue") }
        return queue
    }

    mutating func timeout() throws(WireError) -> UInt32 {
        UInt32(try number(upTo: UInt64(Limits.timeoutSeconds) * 1000, "timeout"))
    }

    /// Milliseconds that a task may wait, or its outcome be kept.
    mutating func period(_ field: String) throws(WireError) -> UInt64 {
        try number(upTo: Limits.horizonMilliseconds, field)
    }

    mutating func delivery() throws(WireError) -> TaskSpec.Delivery {
        guard let delivery = TaskSpec.Delivery(rawValue: try uint8()) else { throw .invalid("delivery") }
        return delivery
    }

    mutating func labels() throws(WireError) -> [TaskSpec.Label] {
        try array(upTo: Limits.metadataEntries, "metadata") { (reader) throws(WireError) in
            TaskSpec.Label(
                key: try reader.string(upTo: Limits.metadataKeyBytes, "metadata key"),
                value: try reader.string(upTo: Limits.metadataValueBytes, "metadata value"))
        }
    }

    mutating func fairnessKey() throws(WireError) -> String {
        let key = try string(upTo: Limits.fairnessKeyBytes, "fairness key")
        guard !key.isEmpty else { throw .invalid("fairness key") }
        return key
    }

    mutating func idempotency() throws(WireError) -> TaskSpec.Idempotency {
        TaskSpec.Idempotency(
            key: try key("idempotency key"), body: try bodyDigest(), window: try period("idempotency window"))
    }

    public mutating func taskFailure() throws(WireError) -> TaskFailure {
        var failure = TaskFailure(
            type: try string(upTo: Limits.nameBytes, "type of failure"),
            message: try string(upTo: Limits.errorBytes, "message of failure"), isRetryable: true)
        switch try uint8() {
        case 0: failure.isRetryable = false
        case 1: break
        case 2:
            failure.retryAfter = UInt32(try number(upTo: UInt64(Limits.retryAfterMilliseconds), "retry delay"))
        default: throw .invalid("whether a failure is retryable")
        }
        try skipFields()
        return failure
    }

    public mutating func checkpoint() throws(WireError) -> [UInt8] {
        try byteString(upTo: Limits.checkpointBytes, "checkpoint")
    }

    public mutating func taskProgress() throws(WireError) -> TaskProgress {
        let progress = TaskProgress(
            thousandths: UInt16(try number(upTo: Limits.thousandths, "progress")),
            note: try optional { (reader) throws(WireError) in
                try reader.string(upTo: Limits.progressNoteBytes, "note of progress")
            }, at: try timestamp())
        try skipFields()
        return progress
    }

    public mutating func acceptance() throws(WireError) -> Acceptance {
        Acceptance(
            id: try taskID(), spec: try taskSpec(), enqueuedAt: try instant(), due: try optionalInstant(),
            expires: try optionalInstant())
    }

    public mutating func lease() throws(WireError) -> Lease {
        var lease = Lease(token: try attemptToken(), holder: try nodeID(), at: try timestamp(), isStarted: try bool())
        try fields { (reader, number) throws(WireError) in
            guard number == 1 else { return false }
            lease.silence = try reader.varint32("lease duration")
            return true
        }
        return lease
    }

    /// A record that its events could have led to; any other is refused.
    public mutating func taskRecord() throws(WireError) -> TaskRecord {
        let (id, spec) = (try taskID(), try specAsWritten())
        guard let status = TaskStatus(rawValue: try uint8()) else { throw .invalid("status") }
        var record = TaskRecord(id: id, spec: spec, status: status, enqueuedAt: try instant())
        if format > Format.first {
            try fields { reader, number throws(WireError) in try reader.recordField(number, of: &record) }
        } else {
            try firstFields(of: &record)
        }
        record.keepParentsOnce()
        guard record.isPlausible else { throw .invalid("task record") }
        return record
    }

    private mutating func recordField(_ number: UInt64, of record: inout TaskRecord) throws(WireError) -> Bool {
        switch number {
        case 1: record.due = try instant()
        case 2: record.expires = try instant()
        case 3: record.lease = try lease()
        case 4: record.run = try counter("run")
        case 5: record.attempts = try counter("attempts")
        case 6: record.idleLeases = try counter("idle leases")
        case 7: record.failures = try counter("failures")
        case 8: record.interruptions = try counter("interruptions")
        case 9: record.isCancelRequested = try bool()
        case 10: record.duplicatesDiscarded = try counter("duplicates")
        case 11: record.startedAt = try timestamp()
        case 12: record.worker = try nodeName()
        case 13: record.finishedAt = try timestamp()
        case 14: record.result = try taskResult()
        case 15: record.failure = try taskFailure()
        case 16: record.finalToken = try attemptToken()
        case 17: record.leasedAt = try timestamp()
        case 18: record.changes = try counter("changes")
        case 19: record.parents = try parentOutcomes()
        case 20: record.failedBy = try taskID()
        case 21: record.history = try taskHistory()
        case 22: record.ordinal = try self.number(upTo: Limits.placeNumber, "ordering position")
        case 23: record.isBehind = try bool()
        case 24: record.isCalledBack = try bool()
        case 40: record.isBeingRestored = try bool()
        case 25: record.checkpoint = try checkpoint()
        case 26: record.progress = try taskProgress()
        case 27: record.pardoned = try counter("excused interruptions")
        default: return try seldomField(number, of: &record)
        }
        return true
    }

    /// A token whose numbers can still rise.
    mutating func attemptToken() throws(WireError) -> Token {
        let token = try token()
        guard UInt64(max(token.run, token.attempt)) <= Limits.counted else { throw .tooLarge("token") }
        return token
    }

    mutating func optionalInstant() throws(WireError) -> Instant? {
        try optional { (reader) throws(WireError) in try reader.instant() }
    }

    mutating func optionalTimestamp() throws(WireError) -> Timestamp? {
        try optional { (reader) throws(WireError) in try reader.timestamp() }
    }
}

/// What a task's fields read as that are missing. A part of the format: other defaults of new tasks change nothing here.
private enum Missing {
    static let priority = Priority.normal
    static let queue = "default"
    static let retry = RetryPolicy(maxRetries: 3, backoff: .exponential, base: 1000, maximum: 3_600_000, jitter: 200)
    static let timeout: UInt32 = 300_000
    static let delivery = TaskSpec.Delivery.atLeastOnce
    static let resultTTL: UInt64 = 86_400_000
}

extension TaskRecord {
    /// Only a task that is processed has a lease, only a scheduled one waits for a time (a blocked one will, perhaps), only an
    /// ended one has an end.
    fileprivate var isPlausible: Bool {
        (lease != nil) == (status == .processing)
            && (due != nil) == (status == .scheduled || status == .blocked && due != nil)
            && (finishedAt != nil) == status.isFinal && parents.count == spec.dependencies.parents.count
            && (ordinal != 0) == (spec.orderingKey != nil)
            && (!isCalledBack || status.isFinal && spec.callbackURL != nil)
    }
}

extension Limits {
    /// Attempts, failures, interruptions, duplicates and runs of one task that a peer may tell of.
    static let counted: UInt64 = 1 << 30
}
