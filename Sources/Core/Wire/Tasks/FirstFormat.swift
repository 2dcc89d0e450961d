import ApusPrimitives
import ApusTaskLedger

// Tasks as Apus 1.0 wrote them (`Format.first`): all fields, one after the other. Everything else of that version is
// read like the current one, but for the numbered fields, which it did not have.

extension ByteReader {
    mutating func firstTaskSpec() throws(WireError) -> TaskSpec {
        var spec = TaskSpec(
            type: try taskType(), payload: try byteString(upTo: Limits.payloadBytes, "payload"),
            priority: try priority(), queue: try queue(), retry: try retryPolicy(), timeout: try timeout(),
            delay: try period("delay"),
            expiry: try optional { (reader) throws(WireError) in try reader.period("expiry") },
            delivery: try delivery(), resultTTL: try period("result TTL"), metadata: try labels())
        spec.fairnessKey = try optional { reader throws(WireError) in try reader.fairnessKey() }
        spec.dependencies = try dependencies()
        spec.workflow = try optional { reader throws(WireError) in try reader.workflowPart() }
        spec.idempotency = try optional { reader throws(WireError) in try reader.idempotency() }
        spec.orderingKey = try optional { reader throws(WireError) in try reader.key("ordering key") }
        spec.callbackURL = try optional { reader throws(WireError) in
            try reader.string(upTo: Limits.urlBytes, "callback URL")
        }
        return spec
    }

    /// All of a record after its fourth field.
    mutating func firstFields(of record: inout TaskRecord) throws(WireError) {
        record.due = try optionalInstant()
        record.expires = try optionalInstant()
        record.lease = try optional { reader throws(WireError) in try reader.lease() }
        record.run = try counter("run")
        record.attempts = try counter("attempts")
        record.idleLeases = try counter("idle leases")
        record.failures = try counter("failures")
        record.interruptions = try counter("interruptions")
        record.isCancelRequested = try bool()
        record.duplicatesDiscarded = try counter("duplicates")
        record.startedAt = try optionalTimestamp()
        record.worker = try optional { reader throws(WireError) in try reader.nodeName() }
        record.finishedAt = try optionalTimestamp()
        record.result = try optional { reader throws(WireError) in try reader.taskResult() }
        record.failure = try optional { reader throws(WireError) in try reader.taskFailure() }
        record.finalToken = try optional { reader throws(WireError) in try reader.attemptToken() }
        record.leasedAt = try optionalTimestamp()
        record.changes = try counter("changes")
        record.parents = try parentOutcomes()
        record.failedBy = try optional { reader throws(WireError) in try reader.taskID() }
        record.history = try taskHistory()
        record.ordinal = try number(upTo: Limits.placeNumber, "ordering position")
        record.isBehind = try bool()
        record.isCalledBack = try bool()
    }
}
