import ApusPrimitives
public import ApusTaskLedger

/// A key whose placeholders cannot be replaced.
public struct InvalidKey: Error, Hashable, Sendable {
    /// The key's field name in the API.
    public let field: String
    public let failure: KeyTemplate.Failure
}

extension TaskSpec {
    /// Replaces the placeholders in the task's ordering, fairness and deduplication keys, for every source of tasks.
    ///
    /// - Parameter topic: The topic, if `payload` is that of a message.
    public mutating func renderKeys(payload: [UInt8], topic: String? = nil) throws(InvalidKey) {
        func rendered(_ key: String, field: String, maxBytes: Int = Limits.keyBytes) throws(InvalidKey) -> String {
            do throws(KeyTemplate.Failure) {
                return try KeyTemplate(key).rendered(payload: payload, topic: topic, maxBytes: maxBytes)
            } catch {
                throw InvalidKey(field: field, failure: error)
            }
        }
        if let key = fairnessKey, KeyTemplate(key).hasKnownPlaceholder {
            fairnessKey = try rendered(key, field: "fairness_key", maxBytes: Limits.fairnessKeyBytes)
        }
        guard var claim = keyClaim ?? orderingKey.map({ KeyClaim(orderingKey: $0, unique: unique) }) else { return }
        if let template = claim.unique?.key {
            let key = try rendered(template, field: "unique")
            claim.unique?.key = key
            claim.orderingKey = derivedOrderingKey(forUniqueKey: key)
        } else if KeyTemplate(claim.orderingKey).hasKnownPlaceholder {
            claim.orderingKey = try rendered(claim.orderingKey, field: "ordering_key")
            if Self.isReserved(key: claim.orderingKey) { throw InvalidKey(field: "ordering_key", failure: .reserved) }
        } else {
            return
        }
        if keyClaim == nil { (orderingKey, unique) = (claim.orderingKey, claim.unique) } else { keyClaim = claim }
    }
}
