public import ApusPrimitives

/// A type that can be the value of a `@Field` property in a response document.
public protocol FieldValue: Sendable, Codable, JSONWritable {
    /// The JSON Schema of the type's values, excluding nil.
    static var schema: JSONValue { get }
    /// The value to use if the JSON object has no member for the field. Nil if the member is required.
    static var valueIfMissing: Self? { get }
    var isNil: Bool { get }
}

extension FieldValue {
    public static var valueIfMissing: Self? { nil }
    public var isNil: Bool { false }

    static var isOptional: Bool { valueIfMissing != nil }
}

extension FieldValue where Self: BinaryInteger {
    /// The schema of a non-negative integer. Signed integer types use this schema as well, because no response contains
    /// negative integers.
    public static var schema: JSONValue { Schemas.count }
}

extension Int: FieldValue {}
extension UInt32: FieldValue {}
extension UInt64: FieldValue {}

extension Double: FieldValue {
    public static var schema: JSONValue { Schemas.number }
}

extension Bool: FieldValue {
    public static var schema: JSONValue { Schemas.boolean }
}

extension String: FieldValue {
    public static var schema: JSONValue { Schemas.string }
}

extension Timestamp: FieldValue {
    public static var schema: JSONValue { Schemas.time }
}

extension TaskID: FieldValue {
    public static var schema: JSONValue { Schemas.uuid }
}

extension Optional: FieldValue where Wrapped: FieldValue {
    public static var schema: JSONValue { Wrapped.schema }
    public static var valueIfMissing: Self? { .some(.none) }
    public var isNil: Bool { self == nil }
}

extension Array: FieldValue where Element: FieldValue {
    public static var schema: JSONValue {
        Schemas.array(Element.isOptional ? Schemas.nullable(Element.schema) : Element.schema)
    }
}

extension Dictionary: FieldValue where Key == String, Value: FieldValue {
    public static var schema: JSONValue { ["type": "object", "additionalProperties": Value.schema] }
}
