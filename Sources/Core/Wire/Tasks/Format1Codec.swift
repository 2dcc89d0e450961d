import ApusPrimitives
import ApusTaskLedger

// Decodes tasks in the format of Apus 1.0 (`Format.first`), which stores all fields in a fixed order. All other values
// of that format are decoded like the current format, but without numbered fields.

extension ByteReader {
    mutating func readFormat1TaskSpec() throws(WireError) -> TaskSpec {
        var spec = TaskSpec(
            type: try readTaskType(), payload: try readByteString(upTo: Limits.payloadBytes, "payload"),
            priority: try readPriority(), queue: try readTaskQueueName(), retry: try readRetryPolicy(),
            timeout: try readTimeoutMilliseconds(),
            delay: try readPeriodMilliseconds("delay"),
            expiry: try readOptionalPeriodMilliseconds("expiry"),
            delivery: try readDeliveryGuarantee(), resultTTL: try readPeriodMilliseconds("result TTL"),
            metadata: try readLabels())
        spec.fairnessKey = try readOptional { reader throws(WireError) in try reader.readFairnessKey() }
        spec.dependencies = try readDependencies()
        spec.workflow = try readOptional { reader throws(WireError) in try reader.readWorkflowPart() }
        spec.idempotency = try readOptional { reader throws(WireError) in try reader.readIdempotency() }
        spec.orderingKey = try readOptionalKey("ordering key")
        spec.callbackURL = try readOptionalString(upTo: Limits.urlBytes, "callback URL")
        return spec
    }

    /// Reads the remaining fields of a task record in the Apus 1.0 format. The caller has already read the ID, spec,
    /// status and enqueue time.
    mutating func readFormat1Fields(into record: inout TaskRecord) throws(WireError) {
        record.due = try readOptionalInstant()
        record.expires = try readOptionalInstant()
        record.lease = try readOptional { reader throws(WireError) in try reader.readLease() }
        record.run = try readCounter("run")
        record.attempts = try readCounter("attempts")
        record.unstartedLeases = try readCounter("unstarted leases")
        record.failures = try readCounter("failures")
        record.interruptions = try readCounter("interruptions")
        record.isCancelRequested = try readBool()
        record.duplicatesDiscarded = try readCounter("duplicates")
        record.startedAt = try readOptionalTimestamp()
        record.worker = try readOptionalNodeName()
        record.finishedAt = try readOptionalTimestamp()
        record.result = try readOptional { reader throws(WireError) in try reader.readTaskResult() }
        record.failure = try readOptionalTaskFailure()
        record.finalToken = try readOptionalBoundedFencingToken()
        record.leasedAt = try readOptionalTimestamp()
        record.changes = try readCounter("changes")
        record.parents = try readParentOutcomes()
        record.failedBy = try readOptionalTaskID()
        record.history = try readTaskHistory()
        record.ordinal = try readBoundedVarint(upTo: Limits.logPositionNumber, "ordering position")
        record.isBlockedByOrderingKey = try readBool()
        record.hasCallbackDelivery = try readBool()
    }
}
