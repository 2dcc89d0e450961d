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
    /// The request parser validates tasks from clients, and reports the location in the request. This check is for
    /// tasks that handlers create from the results of other tasks.
    public var limitViolation: SpecViolation? {
        func checkLength(_ value: String?, _ field: String, _ range: ClosedRange<Int>) -> SpecViolation? {
            guard let count = value?.utf8.count, !range.contains(count) else { return nil }
            return SpecViolation(field, "must be \(range.lowerBound) to \(range.upperBound) bytes long, got \(count)")
        }
        func checkMaximum(_ value: some BinaryInteger, _ field: String, upTo limit: some BinaryInteger)
            -> SpecViolation?
        {
            value > limit ? SpecViolation(field, "must be at most \(limit), got \(value)") : nil
        }
        func checkCount(_ value: Int, _ field: String, upTo limit: Int) -> SpecViolation? {
            value > limit ? SpecViolation(field, "must have at most \(limit) entries, got \(value)") : nil
        }
        let year = Limits.horizonMilliseconds
        var found: [SpecViolation?] = [
            checkLength(type, "task type", 1...Limits.nameBytes),
            payload.count <= Limits.payloadBytes
                ? nil : SpecViolation("payload", "must be at most \(Limits.payloadBytes) bytes, got \(payload.count)"),
            checkLength(queue, "queue", 1...Limits.nameBytes),
            NodeName.isValid(queue) ? nil : SpecViolation("queue", "is not a valid queue name"),
            checkMaximum(retry.maxRetries, "retries", upTo: Limits.retries),
            checkMaximum(retry.jitter, "jitter", upTo: Limits.thousandths),
            checkMaximum(timeout, "timeout", upTo: Limits.timeoutSeconds * 1000),
            checkMaximum(delay, "delay", upTo: year),
            checkMaximum(expiry ?? 0, "expiry", upTo: year),
            checkMaximum(resultTTL, "result TTL", upTo: year),
            checkCount(metadata.count, "metadata", upTo: Limits.metadataEntries),
        ]
        for label in metadata {
            found.append(checkLength(label.key, "metadata key", 0...Limits.metadataKeyBytes))
            found.append(checkLength(label.value, "metadata value", 0...Limits.metadataValueBytes))
        }
        found += [
            checkLength(fairnessKey, "fairness key", 1...Limits.fairnessKeyBytes),
            checkCount(dependencies.parents.count, "dependencies", upTo: Limits.dependencies),
            checkMaximum(dependencies.needed ?? 0, "needed dependencies", upTo: Limits.dependencies),
            checkLength(workflow?.ref, "ref", 0...Limits.nameBytes),
            checkLength(idempotency?.key, "idempotency key", 1...Limits.keyBytes),
            checkMaximum(idempotency?.window ?? 0, "idempotency window", upTo: year),
            checkLength(orderingKey, "ordering key", 1...Limits.keyBytes),
            checkLength(callbackURL, "callback URL", 0...Limits.urlBytes),
            checkLength(submittedBy, "submitter", 0...Limits.submitterBytes),
        ]
        return found.lazy.compactMap(\.self).first
    }
}
