public import ApusPrimitives

/// An arbitrary JSON value, for tools that decode and display JSON. Decoding loses the formatting of numbers and the
/// order of object keys, so the server keeps payloads as `VerbatimJSON` instead.
public enum JSONValue: Hashable, Sendable, Decodable, JSONWritable {
    case null
    case bool(Bool)
    case integer(Int64)
    case number(Double)
    case string(String)
    case array([JSONValue])
    case object([String: JSONValue])

    public init(from decoder: any Decoder) throws {
        let container = try decoder.singleValueContainer()
        if container.decodeNil() {
            self = .null
        } else if let value = container.decodeIfPossible(as: Bool.self) {
            self = .bool(value)
        } else if let value = container.decodeIfPossible(as: Int64.self) {
            self = .integer(value)
        } else if let value = container.decodeIfPossible(as: Double.self) {
            self = .number(value)
        } else if let value = container.decodeIfPossible(as: String.self) {
            self = .string(value)
        } else if let value = container.decodeIfPossible(as: [JSONValue].self) {
            self = .array(value)
        } else {
            self = .object(try container.decode([String: JSONValue].self))
        }
    }

    /// Writes the value, with object members sorted by key.
    public func write(to json: inout JSONWriter) {
        switch self {
        case .null: json.writeNull()
        case .bool(let value): value.write(to: &json)
        case .integer(let value): value.write(to: &json)
        case .number(let value): value.write(to: &json)
        case .string(let value): value.write(to: &json)
        case .array(let values): json.writeArray(values)
        case .object(let members): members.write(to: &json)
        }
    }
}

extension JSONValue: ExpressibleByStringLiteral, ExpressibleByIntegerLiteral, ExpressibleByBooleanLiteral,
    ExpressibleByArrayLiteral, ExpressibleByDictionaryLiteral
{
    public init(stringLiteral value: String) { self = .string(value) }
    public init(integerLiteral value: Int64) { self = .integer(value) }
    public init(booleanLiteral value: Bool) { self = .bool(value) }

    // The array and dictionary literal initializers are not inlined, because the schemas call them hundreds of times
    // and inlining would slow the build.
    @inline(never) public init(arrayLiteral elements: JSONValue...) { self = .array(elements) }

    /// Creates an object. If a key appears twice, the last value wins.
    @inline(never) public init(dictionaryLiteral elements: (String, JSONValue)...) {
        self = .object(Dictionary(elements, uniquingKeysWith: { $1 }))
    }

    /// The object member with this key. Nil if the member is missing or the value is not an object.
    public subscript(key: String) -> JSONValue? {
        if case .object(let members) = self { members[key] } else { nil }
    }
}

extension SingleValueDecodingContainer {
    /// Decodes the value as `type`, or returns nil if the value has a different type.
    fileprivate func decodeIfPossible<Value: Decodable>(as type: Value.Type) -> Value? {
        try? decode(type)  // Dropped: the type mismatch error, which nil represents.
    }
}
