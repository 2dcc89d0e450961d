public import ApusPrimitives

/// Any JSON value, read by `Decodable`: for tools that show it. Numbers lose their spelling and objects their order, which
/// is why the server keeps payloads as `RawJSON`.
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

    /// Objects ascending by key.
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

/// JSON as it was sent, byte for byte: a payload or a result, validated before it gets here.
public struct RawJSON: Hashable, Sendable, Decodable, JSONWritable {
    public let bytes: [UInt8]

    public init(_ bytes: [UInt8]) { self.bytes = bytes }

    /// What `Decodable` can give back: the same value, spelled anew.
    public init(from decoder: any Decoder) throws { bytes = JSONWriter.bytes(of: try JSONValue(from: decoder)) }

    public func write(to json: inout JSONWriter) { json.writeRaw(bytes) }

    public var text: String { String(decoding: bytes, as: UTF8.self) }
}

extension JSONValue: ExpressibleByStringLiteral, ExpressibleByIntegerLiteral, ExpressibleByBooleanLiteral,
    ExpressibleByArrayLiteral, ExpressibleByDictionaryLiteral
{
    public init(stringLiteral value: String) { self = .string(value) }
    public init(integerLiteral value: Int64) { self = .integer(value) }
    public init(booleanLiteral value: Bool) { self = .bool(value) }
    public init(arrayLiteral elements: JSONValue...) { self = .array(elements) }

    /// Of a key given twice the last value counts.
    public init(dictionaryLiteral elements: (String, JSONValue)...) {
        self = .object(Dictionary(elements, uniquingKeysWith: { $1 }))
    }

    /// Member of an object.
    public subscript(key: String) -> JSONValue? {
        if case .object(let members) = self { members[key] } else { nil }
    }
}

extension SingleValueDecodingContainer {
    /// Nil: the value has another type.
    fileprivate func decodeIfPossible<Value: Decodable>(as type: Value.Type) -> Value? {
        try? decode(type)  // Dropped: that is how the type of a value is found out.
    }
}
