import ApusPrimitives
import ApusTaskExecution

/// Parses JSON into an `OrderedJSON` tree, using `JSONPullParser`. In addition to syntax errors, the parser rejects
/// duplicate field names, numbers that overflow a double, and nesting deeper than `Limits.handlerJSONDepth`.
struct JSONParser {
    private var reader: JSONPullParser
    /// Whether the current value is passed through verbatim, in which case duplicate fields and out-of-range numbers
    /// are allowed.
    private var isVerbatim = false
    private var verbatimMember: String?

    /// Parses one JSON document.
    ///
    /// - Parameter name: The name of a top-level field whose value the handler passes on unchanged. Duplicate fields
    ///   and out-of-range numbers are allowed inside that value. If nil, the whole document is validated strictly.
    static func parse(_ bytes: [UInt8], verbatimMember name: String? = nil) throws(HandlerError) -> OrderedJSON {
        try withParser(for: bytes) { parser throws(JSONError) in
            parser.verbatimMember = name
            return try parser.parseDocument()
        }
    }

    /// Parses one or more consecutive documents, as in JSON Lines.
    static func parseDocuments(_ bytes: [UInt8]) throws(HandlerError) -> [OrderedJSON] {
        try withParser(for: bytes, includesLineInErrors: true) { parser throws(JSONError) in
            var values: [OrderedJSON] = []
            repeat {
                values.append(try parser.parseValue(depth: 0))
                parser.reader.skipWhitespace()
            } while parser.reader.position < bytes.count
            return values
        }
    }

    /// Converts the output of a program or server to a task result. Valid JSON is used verbatim, and any other output
    /// becomes a JSON string.
    ///
    /// Whitespace around the JSON is removed. A byte order mark is removed too, because the result is later embedded in
    /// another JSON document, where the mark would be invalid.
    static func taskResultJSON(fromOutput bytes: [UInt8]) -> [UInt8] {
        var parser = JSONParser(bytes)
        parser.isVerbatim = true
        parser.reader.skipWhitespace()
        let start = parser.reader.position
        // Dropped: a JSON parsing error; the output is then returned as a string.
        guard (try? parser.parseDocument()) != nil, let last = bytes.lastIndex(where: { $0 > 0x20 }) else {
            return OrderedJSON.string(String(decoding: bytes, as: UTF8.self)).bytes
        }
        return Array(bytes[start...last])
    }

    /// Returns the unparsed bytes of each field of a JSON object.
    static func rawMembers(of bytes: [UInt8]) throws(HandlerError) -> [String: ArraySlice<UInt8>] {
        try withParser(for: bytes) { parser throws(JSONError) in
            var members: [String: ArraySlice<UInt8>] = [:]
            parser.isVerbatim = true
            try parser.forEachMember { parser, name throws(JSONError) in
                parser.reader.skipWhitespace()
                let start = parser.reader.position
                _ = try parser.parseValue(depth: 1)
                guard members.updateValue(bytes[start..<parser.reader.position], forKey: name) == nil else {
                    throw parser.duplicateFieldError(name)
                }
            }
            return members
        }
    }

    private init(_ bytes: [UInt8]) { reader = JSONPullParser(bytes, maximumDepth: Limits.handlerJSONDepth) }

    /// Runs `body` with a new parser, and converts syntax errors to `HandlerError`.
    ///
    /// - Parameter includesLineInErrors: Whether errors include the line number, which helps with files that people
    ///   edit.
    private static func withParser<Value>(
        for bytes: [UInt8], includesLineInErrors: Bool = false, _ body: (inout JSONParser) throws(JSONError) -> Value
    ) throws(HandlerError) -> Value {
        var parser = JSONParser(bytes)
        do {
            return try body(&parser)
        } catch {
            let line =
                includesLineInErrors ? ", line \(1 + bytes[..<error.offset].count { $0 == UInt8(ascii: "\n") })" : ""
            throw .invalidPayload("invalid JSON: \(error.reason) (at byte \(error.offset)\(line))")
        }
    }

    private mutating func parseDocument() throws(JSONError) -> OrderedJSON {
        let value = try parseValue(depth: 0)
        try reader.requireEndOfInput()
        return value
    }

    private mutating func parseValue(depth: Int) throws(JSONError) -> OrderedJSON {
        guard depth < Limits.handlerJSONDepth else {
            throw reader.syntaxError("nested deeper than \(Limits.handlerJSONDepth) levels")
        }
        switch try reader.peekValueKind() {
        case .object: return .object(try parseMembers(depth: depth))
        case .array: return .array(try parseElements(depth: depth))
        case .string: return .string(try reader.readString())
        case .boolean: return .boolean(try readRawValue() == "true")
        case .null:
            try reader.skipValue()
            return .null
        case .number:
            let text = try readRawValue()
            if let value = OrderedJSON.number(preservingText: text, form: .integer) { return value }
            guard isVerbatim else { throw reader.syntaxError("the number \(text) is out of range") }
            return .numeral(text)
        }
    }

    private mutating func readRawValue() throws(JSONError) -> String {
        let range = try reader.skipValue()
        return String(decoding: reader.bytes[range], as: UTF8.self)
    }

    private mutating func parseElements(depth: Int) throws(JSONError) -> [OrderedJSON] {
        var elements: [OrderedJSON] = []
        var isFirst = true
        try reader.beginArray()
        while try reader.advanceToNextElement(isFirst: &isFirst) { elements.append(try parseValue(depth: depth + 1)) }
        return elements
    }

    private mutating func parseMembers(depth: Int) throws(JSONError) -> [OrderedJSON.Member] {
        var members: [OrderedJSON.Member] = []
        var names: Set<ExactText> = []
        try forEachMember { parser, name throws(JSONError) in
            guard names.insert(ExactText(name)).inserted || parser.isVerbatim else {
                var error = parser.duplicateFieldError(name)
                // The reader is already past the colon, so move the error's offset back to the field name.
                while parser.reader.bytes[error.offset - 1] != UInt8(ascii: "\"") { error.offset -= 1 }
                throw error
            }
            if depth == 0, name == parser.verbatimMember { parser.isVerbatim = true }
            members.append(OrderedJSON.Member(name, try parser.parseValue(depth: depth + 1)))
            if depth == 0, name == parser.verbatimMember { parser.isVerbatim = false }
        }
        return members
    }

    private mutating func forEachMember(_ readValueOfMemberNamed: (inout JSONParser, String) throws(JSONError) -> Void)
        throws(JSONError)
    {
        var isFirst = true
        try reader.beginObject()
        while let name = try reader.readNextKey(isFirst: &isFirst) { try readValueOfMemberNamed(&self, name) }
    }

    private func duplicateFieldError(_ name: String) -> JSONError {
        reader.syntaxError("duplicate field \"\(name)\"")
    }

}

extension Limits {
    /// The maximum JSON nesting depth that handlers parse. This is the limit for submitted documents, plus a margin for
    /// a message that encloses such a document.
    static let handlerJSONDepth = jsonDepth + 8
}
