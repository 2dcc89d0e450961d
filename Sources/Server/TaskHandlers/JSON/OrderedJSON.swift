import ApusPrimitives

/// A JSON value that preserves what `Codable` loses: the order of fields and the spelling of numbers.
///
/// Handlers need both to pass a user's data through unchanged. In contrast, the API's `JSONValue` is a dictionary that
/// ignores member order when it compares values, and sorts the members when it writes them.
enum OrderedJSON: Hashable, Sendable, JSONWritable {
    case null
    case boolean(Bool)
    /// A 64-bit integer that was written without a fraction or an exponent.
    case integer(Int64)
    /// A finite number that is not a 64-bit integer. Used only if formatting the `Double` reproduces the number's
    /// original text exactly.
    case number(Double)
    /// A number kept as text because neither `integer` nor `number` would reproduce its spelling, such as `1.10` or a
    /// number with more digits than a double can hold.
    case numeral(String)
    case string(String)
    case array([OrderedJSON])
    case object([Member])

    struct Member: Hashable, Sendable {
        var name: String
        var value: OrderedJSON

        init(_ name: String, _ value: OrderedJSON) {
            self.name = name
            self.value = value
        }
    }

    /// The JSON type for error messages, such as "a string" or "an object".
    var kind: String {
        switch self {
        case .null: "null"
        case .boolean: "a boolean"
        case .integer, .number, .numeral: "a number"
        case .string: "a string"
        case .array: "an array"
        case .object: "an object"
        }
    }

    /// The value encoded as compact JSON.
    var bytes: [UInt8] { JSONWriter.encodedBytes(of: self, reserving: 0) }

    func write(to json: inout JSONWriter) {
        switch self {
        case .null: json.writeNull()
        case .boolean(let value): value.write(to: &json)
        case .integer(let value): value.write(to: &json)
        // Write the shortest representation that round-trips. `1.0` keeps its fraction.
        case .number(let value): json.writeRaw((value.isFinite ? value.description : "null").utf8)
        case .numeral(let text): json.writeRaw(text.utf8)
        case .string(let value): json.writeString(value)
        case .array(let elements): json.writeArray(elements)
        case .object(let members): json.writeObject(members.lazy.map { (key: $0.name, value: $0.value) })
        }
    }
}
