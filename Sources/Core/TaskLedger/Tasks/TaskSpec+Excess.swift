import ApusPrimitives

/// What a task may not have, as a sentence for who submits it: the bounds are those of the readers of ledgers.
public struct Excess: Hashable, Sendable, CustomStringConvertible {
    /// As readers call it.
    public let field: String
    public let description: String

    fileprivate init(_ field: String, _ rest: String) {
        self.field = field
        description = "its \(field) \(rest)"
    }
}

extension TaskSpec {
    /// The first field that no reader of the ledger takes; nil: there is none.
    ///
    /// Tasks of clients are checked by the parser that names the places in their request. This is for all others: they are made by
    /// handlers, of what other tasks have returned.
    public var excess: Excess? {
        func text(_ value: String?, _ field: String, _ range: ClosedRange<Int>) -> Excess? {
            guard let count = value?.utf8.count, !range.contains(count) else { return nil }
            return Excess(field, "must be \(range.lowerBound) to \(range.upperBound) bytes long, got \(count)")
        }
        func number(_ value: some BinaryInteger, _ field: String, upTo limit: some BinaryInteger) -> Excess? {
            value > limit ? Excess(field, "must be at most \(limit), got \(value)") : nil
        }
        func count(_ value: Int, _ field: String, upTo limit: Int) -> Excess? {
            value > limit ? Excess(field, "must have at most \(limit) entries, got \(value)") : nil
        }
        let year = Limits.horizonMilliseconds
        var found: [Excess?] = [
            text(type, "task type", 1...Limits.nameBytes),
            payload.count <= Limits.payloadBytes
                ? nil : Excess("payload", "must be at most \(Limits.payloadBytes) bytes, got \(payload.count)"),
            text(queue, "queue", 1...Limits.nameBytes),
            NodeName.isValid(queue) ? nil : Excess("queue", "is not a valid queue name"),
            number(retry.maxRetries, "retries", upTo: Limits.retries),
            number(retry.jitter, "jitter", upTo: Limits.thousandths),
            number(timeout, "timeout", upTo: Limits.timeoutSeconds * 1000),
            number(delay, "delay", upTo: year),
            number(expiry ?? 0, "expiry", upTo: year),
            number(resultTTL, "result TTL", upTo: year),
            count(metadata.count, "metadata", upTo: Limits.metadataEntries),
        ]
        for label in metadata {
            found.append(text(label.key, "metadata key", 0...Limits.metadataKeyBytes))
            found.append(text(label.value, "metadata value", 0...Limits.metadataValueBytes))
        }
        found += [
            text(fairnessKey, "fairness key", 1...Limits.fairnessKeyBytes),
            count(dependencies.parents.count, "dependencies", upTo: Limits.dependencies),
            number(dependencies.needed ?? 0, "needed dependencies", upTo: Limits.dependencies),
            text(workflow?.ref, "ref", 0...Limits.nameBytes),
            text(idempotency?.key, "idempotency key", 1...Limits.keyBytes),
            number(idempotency?.window ?? 0, "idempotency window", upTo: year),
            text(orderingKey, "ordering key", 1...Limits.keyBytes),
            text(callbackURL, "callback URL", 0...Limits.urlBytes),
            text(submittedBy, "submitter", 0...Limits.submitterBytes),
        ]
        return found.lazy.compactMap(\.self).first
    }
}
