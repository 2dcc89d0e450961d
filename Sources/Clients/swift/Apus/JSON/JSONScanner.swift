import Foundation

/// Finds the boundaries of JSON values (RFC 8259) without converting them, so that no number is rounded.
struct JSONScanner {
    /// The position of an array's element or an object's member.
    struct Child: Sendable {
        /// The member's name with its quotes. Nil for an element.
        let name: Range<Int>?
        let value: Range<Int>
    }

    /// The limit of `JSONDecoder`. Nodes allow less.
    static let maxDepth = 512

    private let bytes: UnsafeRawBufferPointer
    /// Whether the contents of strings are checked. Skipping them is much faster.
    private let checksStrings: Bool
    private var position: Int

    /// Returns the position of the only value in a text, without the whitespace around it.
    static func validate(_ text: Data) throws -> Range<Int> {
        try text.withUnsafeBytes { bytes in
            var scanner = JSONScanner(bytes: bytes, checksStrings: true, position: 0)
            let value = try scanner.scanValue(depth: 0)
            scanner.skipWhitespace()
            guard scanner.next == nil else { throw scanner.error(expecting: "the end of the text") }
            guard String(validating: bytes, as: UTF8.self) != nil else { throw scanner.error(expecting: "UTF-8") }
            return value
        }
    }

    /// Returns the children of the value that starts at `offset`. Nil if that value is not a valid array or object.
    static func children(in text: Data, at offset: Int = 0) -> [Child]? {
        text.withUnsafeBytes { bytes in
            var scanner = JSONScanner(bytes: bytes, checksStrings: false, position: offset)
            scanner.skipWhitespace()
            guard scanner.next == UInt8(ascii: "[") || scanner.next == UInt8(ascii: "{") else { return nil }
            var children: [Child] = []
            do { try scanner.scanContainer(depth: 1) { children.append($0) } } catch { return nil }
            return children
        }
    }

    /// Decodes a member's name, given with its quotes.
    static func name(at range: Range<Int>, in text: Data) -> String {
        text.withUnsafeBytes { bytes in
            let content = UnsafeRawBufferPointer(rebasing: bytes[range].dropFirst().dropLast())
            let unescaped = String(decoding: content, as: UTF8.self)
            guard content.contains(UInt8(ascii: "\\")) else { return unescaped }
            // Dropped: an unpaired surrogate, which no Swift string can equal.
            return (try? JSONDecoder().decode(String.self, from: Data(bytes[range]))) ?? unescaped
        }
    }

    private var next: UInt8? { position < bytes.count ? bytes[position] : nil }

    private func error(expecting expected: String) -> DecodingError {
        .dataCorrupted(
            .init(codingPath: [], debugDescription: "invalid JSON at byte \(position): expected \(expected)"))
    }

    private mutating func take(_ character: Unicode.Scalar) -> Bool {
        guard next == UInt8(ascii: character) else { return false }
        position += 1
        return true
    }

    private mutating func skipWhitespace() {
        while let byte = next, byte == 0x20 || byte == 0x0A || byte == 0x0D || byte == 0x09 { position += 1 }
    }

    private mutating func scanValue(depth: Int) throws -> Range<Int> {
        skipWhitespace()
        let start = position
        switch next {
        case UInt8(ascii: "["), UInt8(ascii: "{"): try scanContainer(depth: depth + 1, visit: nil)
        case UInt8(ascii: "\""): try scanString()
        case UInt8(ascii: "t"): try scan(literal: "true")
        case UInt8(ascii: "f"): try scan(literal: "false")
        case UInt8(ascii: "n"): try scan(literal: "null")
        default: try scanNumber()
        }
        return start..<position
    }

    private mutating func scanContainer(depth: Int, visit: ((Child) -> Void)?) throws {
        guard depth <= Self.maxDepth else { throw error(expecting: "at most \(Self.maxDepth) levels of nesting") }
        let isObject = next == UInt8(ascii: "{")
        let end: Unicode.Scalar = isObject ? "}" : "]"
        position += 1
        skipWhitespace()
        if take(end) { return }
        repeat {
            let name = isObject ? try scanName() : nil
            let value = try scanValue(depth: depth)
            visit?(Child(name: name, value: value))
            skipWhitespace()
        } while take(",")
        guard take(end) else { throw error(expecting: "\",\" or \"\(end)\"") }
    }

    private mutating func scanName() throws -> Range<Int> {
        skipWhitespace()
        let start = position
        try scanString()
        let name = start..<position
        skipWhitespace()
        guard take(":") else { throw error(expecting: "\":\"") }
        return name
    }

    private mutating func scan(literal: String) throws {
        guard bytes[position...].starts(with: literal.utf8) else { throw error(expecting: literal) }
        position += literal.utf8.count
    }

    private mutating func scanNumber() throws {
        let expected = take("-") ? "a digit" : "a value"
        if !take("0") { try scanDigits(expecting: expected) }
        if take(".") { try scanDigits(expecting: "a digit") }
        guard take("e") || take("E") else { return }
        _ = take("+") || take("-")
        try scanDigits(expecting: "a digit")
    }

    private mutating func scanDigits(expecting expected: String) throws {
        let start = position
        while let byte = next, byte >= 0x30, byte <= 0x39 { position += 1 }
        guard position > start else { throw error(expecting: expected) }
    }

    private mutating func scanString() throws {
        guard take("\"") else { throw error(expecting: "a string") }
        guard checksStrings else { return try skipToClosingQuote() }
        while !take("\"") {
            guard let byte = next, byte >= 0x20 else { throw error(expecting: "the rest of a string") }
            position += 1
            if byte == UInt8(ascii: "\\") { try scanEscape() }
        }
    }

    private mutating func scanEscape() throws {
        let isCodeUnit = take("u")
        let allowed = isCodeUnit ? "0123456789abcdefABCDEF" : "\"\\/bfnrt"
        for _ in 0..<(isCodeUnit ? 4 : 1) {
            guard let byte = next, allowed.utf8.contains(byte) else { throw error(expecting: "an escape sequence") }
            position += 1
        }
    }

    private mutating func skipToClosingQuote() throws {
        while let base = bytes.baseAddress, let found = memchr(base + position, 0x22, bytes.count - position) {
            let quote = UnsafeRawPointer(found) - base
            var backslashCount = 0
            // The opening quote ends this loop at the latest.
            while bytes[quote - backslashCount - 1] == UInt8(ascii: "\\") { backslashCount += 1 }
            position = quote + 1
            if backslashCount.isMultiple(of: 2) { return }
        }
        throw error(expecting: "the rest of a string")
    }
}
