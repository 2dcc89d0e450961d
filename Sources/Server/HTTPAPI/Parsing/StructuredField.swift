import ApusAPIModel
import Foundation
import HTTPTypes

/// Parses structured header fields (RFC 9651): a dictionary such as `host="web-3", pid=77`, or a list such as `resize,
/// "3d view"`.
///
/// Of parameters such as `a;q=1`, only the keys of a list's members are kept, because this API uses no others.
struct StructuredField {
    indirect enum Value: Equatable {
        case number(Double)
        case text(String)
        case flag(Bool)
        case bytes
        case list([Value])
    }

    private let name: HTTPField.Name
    private let bytes: [UInt8]
    private var position = 0

    /// Creates a parser for a header, or returns nil if the request does not have that header.
    private init?(_ name: HTTPField.Name, of headers: HTTPFields) {
        let lines = headers[values: name]
        guard !lines.isEmpty else { return nil }
        self.name = name
        bytes = Array(lines.joined(separator: ", ").utf8)
    }

    /// Parses a header as a dictionary, or returns nil if the header is absent. If a key appears twice, the last value
    /// wins.
    static func parseDictionary(header name: HTTPField.Name, in headers: HTTPFields) throws(Problem) -> [String: Value]?
    {
        guard var field = StructuredField(name, of: headers) else { return nil }
        var members: [String: Value] = [:]  // Bound: limited by the maximum header size.
        try field.forEachCommaSeparatedMember { (field) throws(Problem) in
            let key = try field.parseKey()
            members[key] = try field.consumeIfNext("=") ? field.parseScalarOrInnerList() : .flag(true)
            try field.skipParameters()
        }
        return members
    }

    static func parseList(header name: HTTPField.Name, in headers: HTTPFields) throws(Problem) -> [(
        value: Value, parameters: [String]
    )]? {
        guard var field = StructuredField(name, of: headers) else { return nil }
        var values: [(value: Value, parameters: [String])] = []
        try field.forEachCommaSeparatedMember { (field) throws(Problem) in
            values.append((try field.parseScalarOrInnerList(), try field.skipParameters()))
        }
        return values
    }

    private mutating func forEachCommaSeparatedMember(_ parseMember: (inout StructuredField) throws(Problem) -> Void)
        throws(Problem)
    {
        skipCharacters(in: " ")
        guard next != nil else { return }
        while true {
            try parseMember(&self)
            skipCharacters(in: " \t")
            if next == nil { return }
            guard consumeIfNext(",") else { throw syntaxError(expecting: "a comma") }
            skipCharacters(in: " \t")
            if next == nil { throw syntaxError(expecting: "a value after the last comma") }
        }
    }

    // MARK: Characters

    private var next: UInt8? { position < bytes.count ? bytes[position] : nil }

    private mutating func consumeIfNext(_ character: Unicode.Scalar) -> Bool {
        guard next == UInt8(ascii: character) else { return false }
        position += 1
        return true
    }

    private mutating func skipCharacters(in characters: String) {
        while let next, characters.utf8.contains(next) { position += 1 }
    }

    private mutating func scanCharacters(while isIncluded: (UInt8) -> Bool) -> String {
        let start = position
        while let next, isIncluded(next) { position += 1 }
        return String(decoding: bytes[start..<position], as: UTF8.self)
    }

    private func syntaxError(expecting expected: String) -> Problem {
        let rest = String(decoding: bytes[position...], as: UTF8.self)
        return .malformedHeader(
            name, detail: "expected \(expected), got \(rest.isEmpty ? "the end of the header" : quoted(rest))")
    }

    private static func isLetter(_ byte: UInt8) -> Bool { (0x41...0x5A).contains(byte) || isLowercase(byte) }
    private static func isLowercase(_ byte: UInt8) -> Bool { (0x61...0x7A).contains(byte) }
    private static func isDigit(_ byte: UInt8) -> Bool { (0x30...0x39).contains(byte) }

    // MARK: Values

    private mutating func parseKey() throws(Problem) -> String {
        guard let next, Self.isLowercase(next) || next == UInt8(ascii: "*") else {
            throw syntaxError(expecting: "a lowercase key")
        }
        return scanCharacters { Self.isLowercase($0) || Self.isDigit($0) || "_-.*".utf8.contains($0) }
    }

    /// Returns the keys of the parameters.
    @discardableResult private mutating func skipParameters() throws(Problem) -> [String] {
        var keys: [String] = []
        while consumeIfNext(";") {
            skipCharacters(in: " ")
            keys.append(try parseKey())
            if consumeIfNext("=") { _ = try parseScalarValue() }
        }
        return keys
    }

    private mutating func parseScalarOrInnerList() throws(Problem) -> Value {
        guard consumeIfNext("(") else { return try parseScalarValue() }
        var values: [Value] = []
        while true {
            skipCharacters(in: " ")
            if consumeIfNext(")") { return .list(values) }
            values.append(try parseScalarValue())
            try skipParameters()
            guard next == UInt8(ascii: " ") || next == UInt8(ascii: ")") else {
                throw syntaxError(expecting: "a space or )")
            }
        }
    }

    private mutating func parseScalarValue() throws(Problem) -> Value {
        guard let next else { throw syntaxError(expecting: "a value") }
        switch next {
        case UInt8(ascii: "\""): return .text(try parseString())
        case UInt8(ascii: "%"): return .text(try parsePercentEncodedString())
        case UInt8(ascii: "?"):
            position += 1
            if consumeIfNext("1") { return .flag(true) }
            if consumeIfNext("0") { return .flag(false) }
            throw syntaxError(expecting: "1 or 0")
        case UInt8(ascii: ":"):
            position += 1
            _ = scanCharacters { Self.isLetter($0) || Self.isDigit($0) || "+/=".utf8.contains($0) }
            guard consumeIfNext(":") else { throw syntaxError(expecting: "a colon after the Base64 data") }
            return .bytes
        case UInt8(ascii: "@"):
            position += 1
            return try parseNumber()
        case UInt8(ascii: "*"),
            _ where Self.isLetter(next):
            return .text(
                scanCharacters { Self.isLetter($0) || Self.isDigit($0) || "!#$%&'*+-.^_`|~:/".utf8.contains($0) })
        default: return try parseNumber()
        }
    }

    private mutating func parseNumber() throws(Problem) -> Value {
        let start = position
        let text = scanCharacters { Self.isDigit($0) || $0 == UInt8(ascii: "-") || $0 == UInt8(ascii: ".") }
        let digits = text.drop { $0 == "-" }
        guard text.count - digits.count <= 1, digits.count <= 16, digits.first != ".", digits.last != ".",
            let number = Double(text)
        else {
            position = start
            throw syntaxError(expecting: "a number, a token or a quoted string")
        }
        return .number(number)
    }

    private mutating func parseString() throws(Problem) -> String {
        let start = position
        position += 1
        var text: [UInt8] = []
        while let next, next != UInt8(ascii: "\"") {
            position += 1
            guard next == UInt8(ascii: "\\") else {
                guard (0x20..<0x7F).contains(next) else {
                    throw .malformedHeader(
                        name,
                        detail: "a quoted string must be ASCII; percent-encode other characters, as in %\"f%c3%bcr\"")
                }
                text.append(next)
                continue
            }
            guard let escaped = self.next, "\"\\".utf8.contains(escaped) else {
                throw syntaxError(expecting: "\" or \\ after \\")
            }
            position += 1
            text.append(escaped)
        }
        guard consumeIfNext("\"") else {
            position = start
            throw syntaxError(expecting: "a closing quotation mark")
        }
        return String(decoding: text, as: UTF8.self)
    }

    /// Parses a display string such as `%"f%c3%bcr"`, which is UTF-8 with all bytes outside printable ASCII
    /// percent-encoded.
    private mutating func parsePercentEncodedString() throws(Problem) -> String {
        let start = position
        position += 1
        guard consumeIfNext("\"") else { throw syntaxError(expecting: "a quotation mark after %") }
        // Display strings have no backslash escapes.
        let escaped = scanCharacters { (0x20..<0x7F).contains($0) && $0 != UInt8(ascii: "\"") }
        guard consumeIfNext("\"") else { throw syntaxError(expecting: "a closing quotation mark") }
        // Control characters are rejected, because they could move the cursor when the text is printed to a terminal.
        guard let text = escaped.removingPercentEncoding,
            !text.unicodeScalars.contains(where: { $0.properties.generalCategory == .control })
        else {
            position = start
            throw syntaxError(expecting: "UTF-8 text without control characters")
        }
        return text
    }
}

extension Problem {
    static func malformedHeader(_ name: HTTPField.Name, detail: String) -> Problem {
        Problem(
            .malformedHeader, "\(name.rawName): \(detail)",
            errors: [ProblemDocument.Item(pointer: name.rawName, detail: detail)])
    }
}
