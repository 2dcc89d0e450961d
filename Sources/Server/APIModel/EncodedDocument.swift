public import ApusPrimitives

/// A document whose JSON output is derived from its synthesized `Encodable` conformance. Use this protocol for
/// responses that are not on the per-task hot path.
///
/// Members are written in the order of the type's `CodingKeys`, or in property order if the type declares no keys. Nil
/// is written as `null`. Every member must conform to `JSONWritable`.
public protocol EncodedDocument: Hashable, Sendable, Codable, JSONWritable {}

extension EncodedDocument {
    public func write(to json: inout JSONWriter) {
        let encoder = MemberEncoder()
        do { try encode(to: encoder) } catch { trapOnCustomEncoding() }
        json.writeObject(encoder.members)
    }
}

/// An encoder that collects the top-level members of one document. Each member writes its own JSON, so only a keyed
/// container is supported.
private final class MemberEncoder: Encoder {
    struct Value: JSONWritable {
        let value: any JSONWritable

        func write(to json: inout JSONWriter) { value.write(to: &json) }
    }

    var members: [(key: String, value: Value)] = []
    var codingPath: [any CodingKey] { [] }
    var userInfo: [CodingUserInfoKey: Any] { [:] }

    func container<Key>(keyedBy type: Key.Type) -> KeyedEncodingContainer<Key> {
        .init(MemberContainer<Key>(encoder: self))
    }
    func unkeyedContainer() -> any UnkeyedEncodingContainer { trapOnCustomEncoding() }
    func singleValueContainer() -> any SingleValueEncodingContainer { trapOnCustomEncoding() }
}

private struct MemberContainer<Key: CodingKey>: KeyedEncodingContainerProtocol {
    let encoder: MemberEncoder
    var codingPath: [any CodingKey] { [] }

    private func appendMember(_ key: Key, _ value: any JSONWritable) {
        encoder.members.append((key.stringValue, MemberEncoder.Value(value: value)))
    }

    func encodeNil(forKey key: Key) { appendMember(key, JSONValue.null) }

    func encode<Value: Encodable>(_ value: Value, forKey key: Key) {
        guard let value = value as? any JSONWritable else { preconditionFailure("\(Value.self) is not JSONWritable") }
        appendMember(key, value)
    }

    func encodeIfPresent<Value: Encodable>(_ value: Value?, forKey key: Key) {
        if let value { encode(value, forKey: key) } else { encodeNil(forKey: key) }
    }

    // Scalars have their own protocol requirements, whose default implementations omit nil instead of writing `null`.
    func encodeIfPresent(_ value: Bool?, forKey key: Key) { appendMember(key, value) }
    func encodeIfPresent(_ value: String?, forKey key: Key) { appendMember(key, value) }
    func encodeIfPresent(_ value: Double?, forKey key: Key) { appendMember(key, value) }
    func encodeIfPresent(_ value: Int?, forKey key: Key) { appendMember(key, value) }
    func encodeIfPresent(_ value: Int64?, forKey key: Key) { appendMember(key, value) }
    func encodeIfPresent(_ value: UInt32?, forKey key: Key) { appendMember(key, value) }
    func encodeIfPresent(_ value: UInt64?, forKey key: Key) { appendMember(key, value) }

    func nestedContainer<Inner>(keyedBy: Inner.Type, forKey: Key) -> KeyedEncodingContainer<Inner> {
        trapOnCustomEncoding()
    }
    func nestedUnkeyedContainer(forKey: Key) -> any UnkeyedEncodingContainer { trapOnCustomEncoding() }
    func superEncoder() -> any Encoder { trapOnCustomEncoding() }
    func superEncoder(forKey: Key) -> any Encoder { trapOnCustomEncoding() }
}

private func trapOnCustomEncoding() -> Never {
    preconditionFailure("an EncodedDocument is a struct without its own encode(to:)")
}
