import ApusPrimitives

/// A field of a task that exceeds the limits of the ledger's decoders, with a message for the submitter.
public struct SpecViolation: Hashable, Sendable, CustomStringConvertible {
    /// The field's name, as the decoders report it.
    public let field: String
    public let description: String

    fileprivate init(_ field: String, _ reason: String) {
        self.field = field
        description = "its \(field) \(reason)"
    }
}

extension TaskSpec {
    /// The first field that the ledger's decoders would reject, or nil if the spec is valid.
    ///
    /// Use this for tasks that handlers create from the results of other tasks. Tasks from clients are validated by the
    /// request parser instead, which can report the location in the request.
    public var limitViolation: SpecViolation? {
        func lengthViolation(of value: String?, field: String, allowedBytes range: ClosedRange<Int>) -> SpecViolation? {
            guard let count = value?.utf8.count, !range.contains(count) else { return nil }
            return SpecViolation(field, "must be \(range.lowerBound) to \(range.upperBound) bytes long, got \(count)")
        }
        func maximumViolation(of value: some BinaryInteger, field: String, upTo limit: some BinaryInteger)
            -> SpecViolation?
        {
            value > limit ? SpecViolation(field, "must be at most \(limit), got \(value)") : nil
        }
        func countViolation(of value: Int, field: String, upTo limit: Int) -> SpecViolation? {
            value > limit ? SpecViolation(field, "must have at most \(limit) entries, got \(value)") : nil
        }
        let year = Limits.horizonMilliseconds
        var found: [SpecViolation?] = [
            lengthViolation(of: type, field: "task type", allowedBytes: 1...Limits.nameBytes),
            payload.count <= Limits.payloadBytes
                ? nil : SpecViolation("payload", "must be at most \(Limits.payloadBytes) bytes, got \(payload.count)"),
            lengthViolation(of: queue, field: "queue", allowedBytes: 1...Limits.nameBytes),
            NodeName.isValid(queue) ? nil : SpecViolation("queue", "is not a valid queue name"),
            maximumViolation(of: retry.maxRetries, field: "retries", upTo: Limits.retries),
            maximumViolation(of: retry.jitter, field: "jitter", upTo: Limits.thousandths),
            maximumViolation(of: timeout, field: "timeout", upTo: Limits.timeoutSeconds * 1000),
            maximumViolation(of: delay, field: "delay", upTo: year),
            maximumViolation(of: expiry ?? 0, field: "expiry", upTo: year),
            maximumViolation(of: resultTTL, field: "result TTL", upTo: year),
            countViolation(of: metadata.count, field: "metadata", upTo: Limits.metadataEntries),
        ]
        for label in metadata {
            found.append(
                lengthViolation(of: label.key, field: "metadata key", allowedBytes: 0...Limits.metadataKeyBytes))
            found.append(
                lengthViolation(of: label.value, field: "metadata value", allowedBytes: 0...Limits.metadataValueBytes))
        }
        found += [
            lengthViolation(of: fairnessKey, field: "fairness key", allowedBytes: 1...Limits.fairnessKeyBytes),
            countViolation(of: dependencies.parents.count, field: "dependencies", upTo: Limits.dependencies),
            maximumViolation(of: dependencies.needed ?? 0, field: "needed dependencies", upTo: Limits.dependencies),
            lengthViolation(of: workflow?.ref, field: "ref", allowedBytes: 0...Limits.nameBytes),
            lengthViolation(of: idempotency?.key, field: "idempotency key", allowedBytes: 1...Limits.keyBytes),
            maximumViolation(of: idempotency?.window ?? 0, field: "idempotency window", upTo: year),
            lengthViolation(of: orderingKey, field: "ordering key", allowedBytes: 1...Limits.keyBytes),
            lengthViolation(of: keyClaim?.orderingKey, field: "ordering key", allowedBytes: 1...Limits.keyBytes),
            lengthViolation(of: callbackURL, field: "callback URL", allowedBytes: 0...Limits.urlBytes),
            lengthViolation(of: submittedBy, field: "submitter", allowedBytes: 0...Limits.submitterBytes),
        ]
        return found.lazy.compactMap(\.self).first
    }
}
