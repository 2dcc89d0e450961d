import ApusPrimitives

/// A JSON document, with what decoders to Swift types lose: the order of members, and how a number was written.
enum JSONValue: Hashable, Sendable, JSONWritable {
    case null
    case boolean(Bool)
    /// Written without fraction and exponent, and within 64 bits.
    case integer(Int64)
    /// Any other number that is written as Swift writes it; always finite.
    case number(Double)
    /// Any other number, as it was written: `1.10`, or one with more digits than a double has.
    case numeral(String)
    case string(String)
    case array([JSONValue])
    case object([Member])

    struct Member: Hashable, Sendable {
        var name: String
        var value: JSONValue

        init(_ name: String, _ value: JSONValue) {
            self.name = name
            self.value = value
        }
    }

    /// For messages: "a string", "an object" ...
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

    /// The document in as few bytes as it takes.
    var bytes: [UInt8] { JSONWriter.bytes(of: self, reserving: 0) }

    func write(to json: inout JSONWriter) {
        switch self {
        case .null: json.writeNull()
        case .boolean(let value): value.write(to: &json)
        case .integer(let value): value.write(to: &json)
        // The shortest digits that read back as the same value; `1.0` keeps its fraction.
        case .number(let value): json.writeRaw((value.isFinite ? value.description : "null").utf8)
        case .numeral(let text): json.writeRaw(text.utf8)
        case .string(let value): json.writeString(value)
        case .array(let elements): json.writeArray(elements)
        case .object(let members): json.writeObject(members.lazy.map { (key: $0.name, value: $0.value) })
        }
    }
}
