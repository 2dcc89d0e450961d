import ApusCBytes

/// A JSON syntax error.
public struct JSONError: Error, Hashable {
    /// The position of the error, in bytes from the start of the input.
    public var offset: Int
    public var reason: String
}

/// A streaming JSON parser (RFC 8259) that reads one value at a time, without building a tree. A skipped value is
/// validated and returned as a byte range, so payloads can be stored exactly as they were sent.
///
/// The parser accepts the same input as Foundation's decoder, but is stricter where the RFC requires or allows it: no
/// trailing commas, only UTF-8, and at most `maximumDepth` nested arrays and objects. Numbers are checked for syntax,
/// not for magnitude. A leading byte order mark is ignored. The caller is responsible for rejecting duplicate keys; a
/// skipped object keeps both.
public struct JSONPullParser: Sendable {
    public enum Kind: Sendable {
        case object
        case array
        case string
        case number
        case boolean
        case null

        /// The kind's name with its article, for error messages.
        public var name: String {
            switch self {
            case .object: "an object"
            case .array: "an array"
            case .string: "a string"
            case .number: "a number"
            case .boolean: "a boolean"
            case .null: "null"
            }
        }
    }

    public let bytes: [UInt8]
    public private(set) var position: Int
    private let end: Int
    private let maximumDepth: Int
    private var depth = 0

    /// Creates a parser for `bytes`.
    ///
    /// - Parameter range: The part of `bytes` to parse, or nil for all of it. Reported offsets always count from the
    ///   start of `bytes`.
    public init(_ bytes: [UInt8], in range: Range<Int>? = nil, maximumDepth: Int = Limits.jsonDepth) {
        self.bytes = bytes
        position = range?.lowerBound ?? 0
        end = range?.upperBound ?? bytes.count
        self.maximumDepth = maximumDepth
        if position == 0, end >= 3, bytes.starts(with: [0xEF, 0xBB, 0xBF]) { position = 3 }
    }

    // MARK: Values

    /// Consumes a value whose text the caller knows to be valid at this depth, with any leading whitespace.
    public mutating func skipValidatedValue(byteCount: Int) { position = min(end, position + byteCount) }

    /// Returns the kind of the next value without consuming the value.
    public mutating func peekValueKind() throws(JSONError) -> Kind {
        skipWhitespace()
        guard position < end else { throw syntaxError("unexpected end of input; expected a value") }
        switch bytes[position] {
        case UInt8(ascii: "{"): return .object
        case UInt8(ascii: "["): return .array
        case UInt8(ascii: "\""): return .string
        case UInt8(ascii: "-"), UInt8(ascii: "0")...UInt8(ascii: "9"): return .number
        case UInt8(ascii: "t"), UInt8(ascii: "f"): return .boolean
        case UInt8(ascii: "n"): return .null
        default: throw syntaxError("expected a JSON value")
        }
    }

    /// Validates and consumes the next value, and returns its byte range.
    @discardableResult
    public mutating func skipValue() throws(JSONError) -> Range<Int> {
        let kind = try peekValueKind()
        let start = position
        switch kind {
        case .string: _ = try scanString()
        case .number: try scanNumber()
        case .null: try consumeRequiredLiteral("null")
        case .boolean: try consumeRequiredLiteral(bytes[position] == UInt8(ascii: "t") ? "true" : "false")
        case .object:
            try beginObject()
            var isFirst = true
            while try scanKey(isFirst: &isFirst) != nil { try skipValue() }
        case .array:
            try beginArray()
            var isFirst = true
            while try advanceToNextElement(isFirst: &isFirst) { try skipValue() }
        }
        return start..<position
    }

    /// Reads the next value. The caller must have checked with `peekValueKind` that the value is a string.
    public mutating func readString() throws(JSONError) -> String {
        let string = try scanString()
        return decodedText(of: string)
    }

    /// Reads the next value, which `peekValueKind` must have identified as a number. Returns infinity if the number is too large
    /// for a `Double`.
    public mutating func readNumber() throws(JSONError) -> Double {
        let start = position
        try scanNumber()
        return Double(text(in: start..<position)) ?? .infinity
    }

    /// Throws if any input other than whitespace remains.
    public mutating func requireEndOfInput() throws(JSONError) {
        skipWhitespace()
        guard position == end else { throw syntaxError("unexpected data after the JSON value") }
    }

    // MARK: Objects and arrays

    public mutating func beginObject() throws(JSONError) { try beginContainer(openingBracket: UInt8(ascii: "{")) }
    public mutating func beginArray() throws(JSONError) { try beginContainer(openingBracket: UInt8(ascii: "[")) }

    private mutating func beginContainer(openingBracket byte: UInt8) throws(JSONError) {
        skipWhitespace()
        try consumeRequiredByte(byte)
        depth += 1
        guard depth <= maximumDepth else { throw syntaxError("nested deeper than \(maximumDepth) levels") }
    }

    /// Reads the next key and its colon. At the end of the object, consumes the closing brace and returns nil. Pass
    /// true as `isFirst` on the first call.
    public mutating func readNextKey(isFirst: inout Bool) throws(JSONError) -> String? {
        guard let key = try scanKey(isFirst: &isFirst) else { return nil }
        return decodedText(of: key)
    }

    private mutating func scanKey(isFirst: inout Bool) throws(JSONError) -> ScannedString? {
        guard try advanceToNextMember(isFirst: &isFirst, closingBracket: UInt8(ascii: "}")) else { return nil }
        guard position < end, bytes[position] == UInt8(ascii: "\"") else {
            throw syntaxError("expected a field name in double quotes")
        }
        let key = try scanString()
        skipWhitespace()
        try consumeRequiredByte(UInt8(ascii: ":"))
        return key
    }

    /// Returns whether the array has another element. If not, consumes the closing bracket. Pass true as `isFirst` on
    /// the first call.
    public mutating func advanceToNextElement(isFirst: inout Bool) throws(JSONError) -> Bool {
        try advanceToNextMember(isFirst: &isFirst, closingBracket: UInt8(ascii: "]"))
    }

    private mutating func advanceToNextMember(isFirst: inout Bool, closingBracket: UInt8) throws(JSONError) -> Bool {
        skipWhitespace()
        guard position < end else {
            throw syntaxError("unterminated \(closingBracket == UInt8(ascii: "}") ? "object" : "array")")
        }
        if bytes[position] == closingBracket {
            position += 1
            depth -= 1
            return false
        }
        if !isFirst {
            guard bytes[position] == UInt8(ascii: ",") else {
                throw syntaxError("expected \",\" or \"\(Character(Unicode.Scalar(closingBracket)))\"")
            }
            position += 1
            skipWhitespace()
            if position < end, bytes[position] == closingBracket { throw syntaxError("trailing comma") }
        }
        isFirst = false
        return true
    }

    // MARK: Paths

    /// Returns the raw bytes of the value at `path`, or nil if there is no such value. Input after the value is not
    /// parsed.
    ///
    /// - Parameter path: Zero-based array indices, and member names exactly as the input spells them, including
    ///   escapes.
    public static func rawValue(atPath path: ArraySlice<Substring>, in json: [UInt8]) -> ArraySlice<UInt8>? {
        var parser = JSONPullParser(json, maximumDepth: Limits.resultDepth)
        // Dropped: a JSON syntax error, because invalid JSON has no value at any path and nil is the correct result.
        return try? path.allSatisfy { try parser.advanceToChildIfPresent(pathComponent: $0) }
            ? json[parser.skipValue()] : nil
    }

    /// Advances into the next value, to the object member or array element that `component` names. Returns false if
    /// there is no such member or element.
    private mutating func advanceToChildIfPresent(pathComponent component: Substring) throws(JSONError) -> Bool {
        var isFirst = true
        switch try peekValueKind() {
        case .object:
            try beginObject()
            while let key = try scanKey(isFirst: &isFirst) {
                if bytes[key.range].elementsEqual(component.utf8) { return true }
                try skipValue()
            }
        case .array:
            guard var remaining = Int(component), remaining >= 0 else { return false }
            try beginArray()
            while try advanceToNextElement(isFirst: &isFirst) {
                if remaining == 0 { return true }
                try skipValue()
                remaining -= 1
            }
        case .string, .number, .boolean, .null: break
        }
        return false
    }

    // MARK: Bytes

    public func syntaxError(_ reason: String) -> JSONError { JSONError(offset: position, reason: reason) }

    public mutating func skipWhitespace() {
        while position < end {
            switch bytes[position] {
            case 0x20, 0x0A, 0x0D, 0x09: position += 1
            default: return
            }
        }
    }

    private mutating func consumeRequiredByte(_ byte: UInt8) throws(JSONError) {
        guard position < end, bytes[position] == byte else {
            throw syntaxError("expected \"\(Character(Unicode.Scalar(byte)))\"")
        }
        position += 1
    }

    private mutating func consumeRequiredLiteral(_ text: StaticString) throws(JSONError) {
        let length = text.utf8CodeUnitCount
        guard end - position >= length else { throw syntaxError("expected a JSON value") }
        for index in 0..<length where bytes[position + index] != text.utf8Start[index] {
            throw syntaxError("expected a JSON value")
        }
        position += length
    }

    /// Consumes a number of the form `-?(0|[1-9][0-9]*)(\.[0-9]+)?([eE][+-]?[0-9]+)?`.
    private mutating func scanNumber() throws(JSONError) {
        if bytes[position] == UInt8(ascii: "-") { position += 1 }
        if position < end, bytes[position] == UInt8(ascii: "0") {
            position += 1
            if position < end, isDigit(bytes[position]) { throw syntaxError("leading zero in a number") }
        } else {
            try scanDigits()
        }
        if position < end, bytes[position] == UInt8(ascii: ".") {
            position += 1
            try scanDigits()
        }
        if position < end, bytes[position] | 0x20 == UInt8(ascii: "e") {
            position += 1
            if position < end, bytes[position] == UInt8(ascii: "+") || bytes[position] == UInt8(ascii: "-") {
                position += 1
            }
            try scanDigits()
        }
    }

    private mutating func scanDigits() throws(JSONError) {
        let start = position
        while position < end, isDigit(bytes[position]) { position += 1 }
        guard position > start else { throw syntaxError("expected a digit") }
    }

    private func isDigit(_ byte: UInt8) -> Bool { byte &- 0x30 < 10 }

    /// The location of a string in `bytes`. The range excludes the quotes.
    private typealias ScannedString = (range: Range<Int>, hasEscapes: Bool)

    private func decodedText(of string: ScannedString) -> String {
        string.hasEscapes ? unescapedString(in: string.range) : text(in: string.range)
    }

    private func text(in range: Range<Int>) -> String {
        bytes.withUnsafeBufferPointer { String(decoding: UnsafeBufferPointer(rebasing: $0[range]), as: UTF8.self) }
    }

    /// Validates and consumes a string, including its closing quote.
    private mutating func scanString() throws(JSONError) -> ScannedString {
        position += 1
        let start = position
        var hasEscapes = false
        while position < end {
            let byte = bytes[position]
            if byte == UInt8(ascii: "\"") {
                position += 1
                return (start..<position - 1, hasEscapes)
            } else if byte == UInt8(ascii: "\\") {
                hasEscapes = true
                try scanEscape()
            } else if byte >= 0x80 {
                try scanMultibyteCharacter(leadByte: byte)
            } else if byte >= 0x20 {
                position += bytes.withUnsafeBufferPointer { [position, end] in
                    apus_json_plain_length($0.baseAddress?.advanced(by: position), end - position)
                }
            } else {
                throw syntaxError("unescaped control character in a string")
            }
        }
        throw syntaxError("unterminated string")
    }

    private mutating func scanEscape() throws(JSONError) {
        guard position + 1 < end else { throw syntaxError("unterminated string") }
        switch bytes[position + 1] {
        case UInt8(ascii: "\""), UInt8(ascii: "\\"), UInt8(ascii: "/"), UInt8(ascii: "b"), UInt8(ascii: "f"),
            UInt8(ascii: "n"), UInt8(ascii: "r"), UInt8(ascii: "t"):
            position += 2
        case UInt8(ascii: "u"):
            guard let unit = escapedCodeUnit(atOffset: position) else {
                throw syntaxError("expected four hexadecimal digits after \\u")
            }
            if unit & 0xF800 == 0xD800 {
                guard unit < 0xDC00, let low = escapedCodeUnit(atOffset: position + 6), low & 0xFC00 == 0xDC00 else {
                    throw syntaxError("unpaired UTF-16 surrogate")
                }
                position += 6
            }
            position += 6
        default: throw syntaxError("invalid escape sequence")
        }
    }

    /// Returns the code unit of the `\uXXXX` escape at `index`, or nil if there is no valid escape.
    private func escapedCodeUnit(atOffset index: Int) -> UInt32? {
        guard index + 6 <= end, bytes[index] == UInt8(ascii: "\\"), bytes[index + 1] == UInt8(ascii: "u") else {
            return nil
        }
        var value: UInt32 = 0
        for byte in bytes[index + 2..<index + 6] {
            switch byte {
            case UInt8(ascii: "0")...UInt8(ascii: "9"): value = value << 4 | UInt32(byte - UInt8(ascii: "0"))
            case UInt8(ascii: "a")...UInt8(ascii: "f"): value = value << 4 | UInt32(byte - UInt8(ascii: "a") + 10)
            case UInt8(ascii: "A")...UInt8(ascii: "F"): value = value << 4 | UInt32(byte - UInt8(ascii: "A") + 10)
            default: return nil
            }
        }
        return value
    }

    /// Consumes one UTF-8 sequence of two to four bytes, validated according to table 3-7 of the Unicode standard.
    private mutating func scanMultibyteCharacter(leadByte lead: UInt8) throws(JSONError) {
        let second: ClosedRange<UInt8>
        let length: Int
        switch lead {
        case 0xC2...0xDF: (second, length) = (0x80...0xBF, 2)
        case 0xE0: (second, length) = (0xA0...0xBF, 3)
        case 0xE1...0xEC, 0xEE, 0xEF: (second, length) = (0x80...0xBF, 3)
        case 0xED: (second, length) = (0x80...0x9F, 3)
        case 0xF0: (second, length) = (0x90...0xBF, 4)
        case 0xF1...0xF3: (second, length) = (0x80...0xBF, 4)
        case 0xF4: (second, length) = (0x80...0x8F, 4)
        default: throw syntaxError("invalid UTF-8")
        }
        guard position + length <= end, second.contains(bytes[position + 1]) else { throw syntaxError("invalid UTF-8") }
        for index in 2..<max(length, 2) where bytes[position + index] & 0xC0 != 0x80 {
            throw syntaxError("invalid UTF-8")
        }
        position += length
    }

    /// Decodes the escapes in a validated string. `range` excludes the quotes.
    private func unescapedString(in range: Range<Int>) -> String {
        var text: [UInt8] = []
        text.reserveCapacity(range.count)
        var index = range.lowerBound
        while index < range.upperBound {
            guard bytes[index] == UInt8(ascii: "\\") else {
                text.append(bytes[index])
                index += 1
                continue
            }
            if var scalar = escapedCodeUnit(atOffset: index) {
                index += 6
                if scalar & 0xFC00 == 0xD800, let low = escapedCodeUnit(atOffset: index) {
                    scalar = 0x10000 + (scalar & 0x3FF) << 10 + (low & 0x3FF)
                    index += 6
                }
                if let scalar = Unicode.Scalar(scalar) { text.append(contentsOf: UTF8.encode(scalar) ?? .init()) }
            } else {
                text.append(unescapedByte(forEscapeLetter: bytes[index + 1]))
                index += 2
            }
        }
        return String(decoding: text, as: UTF8.self)
    }

    private func unescapedByte(forEscapeLetter byte: UInt8) -> UInt8 {
        switch byte {
        case UInt8(ascii: "b"): 0x08
        case UInt8(ascii: "f"): 0x0C
        case UInt8(ascii: "n"): 0x0A
        case UInt8(ascii: "r"): 0x0D
        case UInt8(ascii: "t"): 0x09
        default: byte
        }
    }
}
