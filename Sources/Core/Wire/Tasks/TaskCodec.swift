public import ApusPrimitives
public import ApusTaskLedger

// Encodes task specifications and records. Peers are not trusted, so the decoder checks every submission limit again.
// Default values take no space: a task without a payload encodes in about 10 bytes, and its record in about 50.

extension ByteWriter {
    public mutating func writePriority(_ value: Priority) { writeUInt8(value.rawValue) }

    public mutating func writeRetryPolicy(_ value: RetryPolicy) {
        writeVarint(UInt64(value.maxRetries))
        writeUInt8(value.backoff.rawValue)
        writeVarint(UInt64(value.base))
        writeVarint(UInt64(value.maximum))
        writeVarint(UInt64(value.jitter))
    }

    public mutating func writeTaskSpec(_ value: TaskSpec) {
        writeString(value.type)
        writeByteString(value.payload)
        writeField(1, value.priority, unlessEqualTo: FieldDefaults.priority) { $0.writePriority($1) }
        writeField(2, value.queue, unlessEqualTo: FieldDefaults.queue) { $0.writeString($1) }
        writeField(3, value.retry, unlessEqualTo: FieldDefaults.retry) { $0.writeRetryPolicy($1) }
        writeField(4, value.timeout, unlessEqualTo: FieldDefaults.timeout) { $0.writeVarint(UInt64($1)) }
        writeField(5, value.delay, unlessEqualTo: 0) { $0.writeVarint($1) }
        writeField(6, value.expiry) { $0.writeVarint($1) }
        writeField(7, value.delivery, unlessEqualTo: FieldDefaults.delivery) { $0.writeUInt8($1.rawValue) }
        writeField(8, value.resultTTL, unlessEqualTo: FieldDefaults.resultTTL) { $0.writeVarint($1) }
        writeField(9, value.metadata, unlessEqualTo: []) { $0.writeLabels($1) }
        writeField(10, value.fairnessKey) { $0.writeString($1) }
        writeField(11, value.dependencies, unlessEqualTo: .none) { $0.writeDependencies($1) }
        if value.hasOptionalFields { writeField(12, value.workflow) { $0.writeWorkflowPart($1) } }
        writeField(13, value.idempotency) { $0.writeIdempotency($1) }
        if value.hasOptionalFields {
            writeField(14, value.orderingKey) { $0.writeString($1) }
            writeField(15, value.callbackURL) { $0.writeString($1) }
            writeField(16, value.submittedBy) { $0.writeString($1) }
            writeExtendedFields(of: value)
            writeRaw(value.unknownFields)
        }
        writeEndOfFields()
    }

    mutating func writeLabels(_ values: [TaskSpec.Label]) {
        writeArray(values) { writer, label in
            writer.writeString(label.key)
            writer.writeString(label.value)
        }
    }

    private mutating func writeIdempotency(_ value: TaskSpec.Idempotency) {
        writeString(value.key)
        writeBodyDigest(value.body)
        writeVarint(value.window)
    }

    public mutating func writeTaskFailure(_ value: TaskFailure) {
        writeString(value.type)
        writeString(value.message)
        if let delay = value.retryAfter, value.isRetryable {
            writeUInt8(2)
            writeVarint(UInt64(min(delay, Limits.retryAfterMilliseconds)))
        } else {
            writeBool(value.isRetryable)
        }
        writeField(1, value.logs, unlessEqualTo: []) { $0.writeByteString($1) }
        writeEndOfFields()
    }

    public mutating func writeTaskProgress(_ value: TaskProgress) {
        writeVarint(UInt64(value.thousandths))
        writeOptional(value.note) { $0.writeString($1) }
        writeTimestamp(value.at)
        writeEndOfFields()
    }

    public mutating func writeAcceptance(_ value: Acceptance) {
        writeTaskID(value.id)
        writeTaskSpec(value.spec)
        writeInstant(value.enqueuedAt)
        writeOptional(value.due) { $0.writeInstant($1) }
        writeOptional(value.expires) { $0.writeInstant($1) }
    }

    public mutating func writeLease(_ value: Lease) {
        writeFencingToken(value.token)
        writeNodeID(value.holder)
        writeTimestamp(value.at)
        writeBool(value.isStarted)
        writeField(1, value.workerLeaseMilliseconds) { $0.writeVarint(UInt64($1)) }
        if let deadline = value.deadline { writeField(2, isEssential: true) { $0.writeInstant(deadline) } }
        writeField(3, value.checkpointSequence, unlessEqualTo: 0) { $0.writeVarint($1) }
        writeEndOfFields()
    }

    public mutating func writeTaskRecord(_ value: TaskRecord) {
        writeTaskID(value.id)
        writeTaskSpec(value.spec)
        writeUInt8(value.status.rawValue)
        writeInstant(value.enqueuedAt)
        writeField(1, value.due) { $0.writeInstant($1) }
        writeField(2, value.expires) { $0.writeInstant($1) }
        writeField(3, value.lease) { $0.writeLease($1) }
        writeField(4, value.run, unlessEqualTo: 1) { $0.writeVarint(UInt64($1)) }
        writeField(5, value.attempts, unlessEqualTo: 0) { $0.writeVarint(UInt64($1)) }
        writeField(6, value.unstartedLeases, unlessEqualTo: 0) { $0.writeVarint(UInt64($1)) }
        writeField(7, value.failures, unlessEqualTo: 0) { $0.writeVarint(UInt64($1)) }
        writeField(8, value.interruptions, unlessEqualTo: 0) { $0.writeVarint(UInt64($1)) }
        writeField(9, value.isCancelRequested, unlessEqualTo: false) { $0.writeBool($1) }
        writeField(10, value.duplicatesDiscarded, unlessEqualTo: 0) { $0.writeVarint(UInt64($1)) }
        writeField(11, value.startedAt) { $0.writeTimestamp($1) }
        writeField(12, value.worker) { $0.writeNodeName($1) }
        writeField(13, value.finishedAt) { $0.writeTimestamp($1) }
        writeField(14, value.result) { $0.writeTaskResult($1) }
        writeField(15, value.failure) { $0.writeTaskFailure($1) }
        writeField(16, value.finalToken) { $0.writeFencingToken($1) }
        writeField(17, value.leasedAt) { $0.writeTimestamp($1) }
        writeField(18, value.changes, unlessEqualTo: 0) { $0.writeVarint(UInt64($1)) }
        writeField(19, value.parents, unlessEqualTo: []) { $0.writeParentOutcomes($1) }
        writeField(20, value.failedBy) { $0.writeTaskID($1) }
        writeField(21, value.history, unlessEqualTo: TaskHistory()) { $0.writeTaskHistory($1) }
        writeField(22, value.ordinal, unlessEqualTo: 0) { $0.writeVarint($1) }
        writeField(23, value.isBlockedByOrderingKey, unlessEqualTo: false) { $0.writeBool($1) }
        writeField(24, value.hasCallbackDelivery, unlessEqualTo: false) { $0.writeBool($1) }
        writeField(25, value.checkpoint, unlessEqualTo: []) { $0.writeByteString($1) }
        writeField(26, value.progress) { $0.writeTaskProgress($1) }
        writeField(27, value.interruptionsBeforeProgress, unlessEqualTo: 0) { $0.writeVarint(UInt64($1)) }
        if value.hasRareFields { writeRareFields(of: value) }
        writeField(40, value.isBeingRestored, unlessEqualTo: false) { $0.writeBool($1) }
        writeField(41, value.returnedLeases, unlessEqualTo: 0) { $0.writeVarint(UInt64($1)) }
        writeEndOfFields()
    }
}

extension ByteReader {
    public mutating func readPriority() throws(WireError) -> Priority {
        guard let priority = Priority(Int(try readUInt8())) else { throw .invalid("priority") }
        return priority
    }

    /// Reads an event count, which is limited so that incrementing it cannot overflow.
    mutating func readCounter(_ fieldName: String) throws(WireError) -> UInt32 {
        UInt32(try readBoundedVarint(upTo: Limits.counterValue, fieldName))
    }

    public mutating func readRetryPolicy() throws(WireError) -> RetryPolicy {
        let retries = UInt16(try readBoundedVarint(upTo: UInt64(Limits.retries), "retries"))
        guard let backoff = RetryPolicy.Backoff(rawValue: try readUInt8()) else { throw .invalid("backoff") }
        return RetryPolicy(
            maxRetries: retries, backoff: backoff, base: try readVarint32("backoff base delay"),
            maximum: try readVarint32("maximum backoff delay"),
            jitter: UInt16(try readBoundedVarint(upTo: Limits.thousandths, "jitter")))
    }

    public mutating func readTaskSpec() throws(WireError) -> TaskSpec {
        var spec = try readTaskSpecKeepingDuplicateParents()
        guard spec.dependencies.parents.count > 1 else { return spec }
        var none: [ParentOutcome?] = []
        spec.dependencies.removeDuplicateParents(andTheirOutcomes: &none)
        return spec
    }

    mutating func readTaskSpecs(upTo limit: Int, _ fieldName: String) throws(WireError) -> [TaskSpec] {
        try readArray(upTo: limit, fieldName) { reader throws(WireError) in try reader.readTaskSpec() }
    }

    /// Reads a task specification, and keeps duplicates in its list of parents (dependencies). The caller must remove
    /// each duplicate parent together with the outcome recorded for that parent.
    mutating func readTaskSpecKeepingDuplicateParents() throws(WireError) -> TaskSpec {
        guard format > Format.first else { return try readFormat1TaskSpec() }
        var spec = TaskSpec(
            type: try readTaskType(), payload: try readByteString(upTo: Limits.readablePayloadBytes, "payload"),
            priority: FieldDefaults.priority, queue: FieldDefaults.queue, retry: FieldDefaults.retry,
            timeout: FieldDefaults.timeout,
            delivery: FieldDefaults.delivery, resultTTL: FieldDefaults.resultTTL)
        spec.unknownFields = try readFields(keepingUnknownFields: true) { reader, number throws(WireError) in
            #if DEBUG
            guard number <= EarlierVersion.taskFields else { return false }
            #endif
            switch number {
            case 1: spec.priority = try reader.readPriority()
            case 2: spec.queue = try reader.readTaskQueueName()
            case 3: spec.retry = try reader.readRetryPolicy()
            case 4: spec.timeout = try reader.readTimeoutMilliseconds()
            case 5: spec.delay = try reader.readPeriodMilliseconds("delay")
            // Clamp the expiry to one year instead of rejecting it. Earlier releases added a schedule's jitter to the
            // expiry, so they could write a longer value.
            case 6: spec.expiry = min(try reader.readVarint(), Limits.horizonMilliseconds)
            case 7: spec.delivery = try reader.readDeliveryGuarantee()
            case 8: spec.resultTTL = try reader.readPeriodMilliseconds("result TTL")
            case 9: spec.metadata = try reader.readLabels()
            case 10: spec.fairnessKey = try reader.readFairnessKey()
            case 11: spec.dependencies = try reader.readDependencies()
            case 12: spec.workflow = try reader.readWorkflowPart()
            case 13: spec.idempotency = try reader.readIdempotency()
            case 14: spec.orderingKey = try reader.readKey("ordering key")
            case 15: spec.callbackURL = try reader.readString(upTo: Limits.urlBytes, "callback URL")
            case 16: spec.submittedBy = try reader.readString(upTo: Limits.submitterBytes, "submitter")
            default: return try reader.readExtendedFieldIfKnown(number: number, into: &spec)
            }
            return true
        }
        return spec
    }

    mutating func readTaskType() throws(WireError) -> String {
        let type = try readString(upTo: Limits.nameBytes, "task type")
        guard !type.isEmpty else { throw .invalid("task type") }
        return type
    }

    mutating func readTaskQueueName() throws(WireError) -> String {
        let queue = try readString(upTo: Limits.nameBytes, "queue")
        guard NodeName.isValid(queue) else { throw .invalid("queue") }
        return queue
    }

    mutating func readTimeoutMilliseconds() throws(WireError) -> UInt32 {
        UInt32(try readBoundedVarint(upTo: UInt64(Limits.timeoutSeconds) * 1000, "timeout"))
    }

    /// Reads a duration of at most one year in milliseconds, such as a task's delay or result TTL.
    mutating func readPeriodMilliseconds(_ fieldName: String) throws(WireError) -> UInt64 {
        try readBoundedVarint(upTo: Limits.horizonMilliseconds, fieldName)
    }

    mutating func readOptionalPeriodMilliseconds(_ fieldName: String) throws(WireError) -> UInt64? {
        try readBool() ? try readPeriodMilliseconds(fieldName) : nil
    }

    mutating func readDeliveryGuarantee() throws(WireError) -> TaskSpec.Delivery {
        guard let delivery = TaskSpec.Delivery(rawValue: try readUInt8()) else { throw .invalid("delivery") }
        return delivery
    }

    mutating func readLabels() throws(WireError) -> [TaskSpec.Label] {
        try readArray(upTo: Limits.metadataEntries, "metadata") { (reader) throws(WireError) in
            TaskSpec.Label(
                key: try reader.readString(upTo: Limits.metadataKeyBytes, "metadata key"),
                value: try reader.readString(upTo: Limits.metadataValueBytes, "metadata value"))
        }
    }

    mutating func readFairnessKey() throws(WireError) -> String {
        let key = try readString(upTo: Limits.fairnessKeyBytes, "fairness key")
        guard !key.isEmpty else { throw .invalid("fairness key") }
        return key
    }

    mutating func readIdempotency() throws(WireError) -> TaskSpec.Idempotency {
        TaskSpec.Idempotency(
            key: try readKey("idempotency key"), body: try readBodyDigest(),
            window: try readPeriodMilliseconds("idempotency window"))
    }

    public mutating func readTaskFailure() throws(WireError) -> TaskFailure {
        var failure = TaskFailure(
            type: try readString(upTo: Limits.nameBytes, "type of failure"),
            message: try readString(upTo: Limits.errorBytes, "message of failure"), isRetryable: true)
        switch try readUInt8() {
        case 0: failure.isRetryable = false
        case 1: break
        case 2:
            failure.retryAfter = UInt32(
                try readBoundedVarint(upTo: UInt64(Limits.retryAfterMilliseconds), "retry delay"))
        default: throw .invalid("whether a failure is retryable")
        }
        try readFields { reader, number throws(WireError) in
            guard number == 1 else { return false }
            failure.logs = try reader.readAttemptLogs()
            return true
        }
        return failure
    }

    mutating func readAttemptLogs() throws(WireError) -> [UInt8] {
        try readByteString(upTo: Limits.attemptLogBytes, "logs of an attempt")
    }

    mutating func readOptionalTaskFailure() throws(WireError) -> TaskFailure? {
        try readBool() ? try readTaskFailure() : nil
    }

    public mutating func readCheckpoint() throws(WireError) -> [UInt8] {
        try readByteString(upTo: Limits.checkpointBytes, "checkpoint")
    }

    public mutating func readTaskProgress() throws(WireError) -> TaskProgress {
        let progress = TaskProgress(
            thousandths: UInt16(try readBoundedVarint(upTo: Limits.thousandths, "progress")),
            note: try readOptionalString(upTo: Limits.progressNoteBytes, "note of progress"), at: try readTimestamp())
        try skipFields()
        return progress
    }

    public mutating func readAcceptance() throws(WireError) -> Acceptance {
        Acceptance(
            id: try readTaskID(), spec: try readTaskSpec(), enqueuedAt: try readInstant(),
            due: try readOptionalInstant(),
            expires: try readOptionalInstant())
    }

    public mutating func readLease() throws(WireError) -> Lease {
        var lease = Lease(
            token: try readBoundedFencingToken(), holder: try readNodeID(), at: try readTimestamp(),
            isStarted: try readBool())
        try readFields { (reader, number) throws(WireError) in
            switch number {
            case 1: lease.workerLeaseMilliseconds = try reader.readVarint32("lease duration")
            case 2 where lease.workerLeaseMilliseconds != nil: lease.deadline = try reader.readInstant()
            case 3: lease.checkpointSequence = try reader.readVarint()
            default: return false
            }
            return true
        }
        return lease
    }

    /// Reads a task record, and rejects a record that no sequence of events could produce.
    public mutating func readTaskRecord() throws(WireError) -> TaskRecord {
        let (id, spec) = (try readTaskID(), try readTaskSpecKeepingDuplicateParents())
        guard let status = TaskStatus(rawValue: try readUInt8()) else { throw .invalid("status") }
        var record = TaskRecord(id: id, spec: spec, status: status, enqueuedAt: try readInstant())
        if format > Format.first {
            try readFields { reader, number throws(WireError) in
                try reader.readRecordFieldIfKnown(number: number, into: &record)
            }
        } else {
            try readFormat1Fields(into: &record)
        }
        record.removeDuplicateParents()
        guard record.isPlausible else { throw .invalid("task record") }
        return record
    }

    mutating func readOptionalTaskRecord() throws(WireError) -> TaskRecord? {
        try readBool() ? try readTaskRecord() : nil
    }

    mutating func readTaskRecords(upTo limit: Int, _ fieldName: String) throws(WireError) -> [TaskRecord] {
        try readArray(upTo: limit, fieldName) { reader throws(WireError) in try reader.readTaskRecord() }
    }

    private mutating func readRecordFieldIfKnown(number: UInt64, into record: inout TaskRecord) throws(WireError)
        -> Bool
    {
        switch number {
        case 1: record.due = try readInstant()
        case 2: record.expires = try readInstant()
        case 3: record.lease = try readLease()
        case 4: record.run = try readCounter("run")
        case 5: record.attempts = try readCounter("attempts")
        case 6: record.unstartedLeases = try readCounter("unstarted leases")
        case 7: record.failures = try readCounter("failures")
        case 8: record.interruptions = try readCounter("interruptions")
        case 9: record.isCancelRequested = try readBool()
        case 10: record.duplicatesDiscarded = try readCounter("duplicates")
        case 11: record.startedAt = try readTimestamp()
        case 12: record.worker = try readNodeName()
        case 13: record.finishedAt = try readTimestamp()
        case 14: record.result = try readTaskResult()
        case 15: record.failure = try readTaskFailure()
        case 16: record.finalToken = try readBoundedFencingToken()
        case 17: record.leasedAt = try readTimestamp()
        case 18: record.changes = try readCounter("changes")
        case 19: record.parents = try readParentOutcomes()
        case 20: record.failedBy = try readTaskID()
        case 21: record.history = try readTaskHistory()
        case 22: record.ordinal = try self.readBoundedVarint(upTo: Limits.logPositionNumber, "ordering position")
        case 23: record.isBlockedByOrderingKey = try readBool()
        case 24: record.hasCallbackDelivery = try readBool()
        case 40: record.isBeingRestored = try readBool()
        case 41: record.returnedLeases = try readCounter("returned leases")
        case 25: record.checkpoint = try readCheckpoint()
        case 26: record.progress = try readTaskProgress()
        case 27: record.interruptionsBeforeProgress = try readCounter("interruptions before progress")
        default: return try readRareFieldIfKnown(number: number, into: &record)
        }
        return true
    }

    /// Reads a fencing token whose run and attempt numbers can be incremented without overflow.
    mutating func readBoundedFencingToken() throws(WireError) -> FencingToken {
        let token = try readFencingToken()
        guard UInt64(max(token.run, token.attempt)) <= Limits.counterValue else { throw .tooLarge("token") }
        return token
    }

    mutating func readOptionalBoundedFencingToken() throws(WireError) -> FencingToken? {
        try readBool() ? try readBoundedFencingToken() : nil
    }
}

/// The values that a decoder assumes for omitted task fields. These values are part of the wire format, and must stay
/// the same even if the defaults for new tasks change.
private enum FieldDefaults {
    static let priority = Priority.normal
    static let queue = "default"
    static let retry = RetryPolicy(maxRetries: 3, backoff: .exponential, base: 1000, maximum: 3_600_000, jitter: 200)
    static let timeout: UInt32 = 300_000
    static let delivery = TaskSpec.Delivery.atLeastOnce
    static let resultTTL: UInt64 = 86_400_000
}

extension TaskRecord {
    /// Whether the record's fields are consistent with its status. For example, only a processing task has a lease,
    /// only a scheduled or blocked task has a due time, and only a finished task has a finish time.
    fileprivate var isPlausible: Bool {
        (lease != nil) == (status == .processing)
            && (due != nil) == (status == .scheduled || status == .blocked && due != nil)
            && (finishedAt != nil) == status.isFinal && parents.count == spec.dependencies.parents.count
            && (ordinal != 0) == (spec.orderingKey != nil)
            && (!hasCallbackDelivery || status.isFinal && spec.callbackURL != nil)
    }
}

extension Limits {
    /// The highest count of attempts, failures, interruptions, duplicates or runs that decoders accept.
    static let counterValue: UInt64 = 1 << 30
}
