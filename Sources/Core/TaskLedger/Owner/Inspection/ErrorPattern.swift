import ApusPrimitives

/// What messages of like errors have in common: `no account 17 for "ada"` is `no account * for "*"`.
///
/// A `*` stands for each number, time, address or id, and for what is quoted. Only so much of a message is read as makes a
/// pattern, so that thousands of them are read in a moment.
public struct ErrorPattern: Hashable, Sendable {
    /// At most `bytes` of UTF-8.
    public let text: String

    /// What a filter may have, so that a pattern is one.
    static let maxBytes = Limits.errorFilterBytes
    /// Of the message.
    private static let maxScannedBytes = 512
    static let wildcard = UInt8(ascii: "*")

    public init(of message: String) {
        var message = message
        text = message.withUTF8 { all in
            var reader = PatternReader(text: all.prefix(all.endOfCharacter(before: Self.maxScannedBytes)))
            reader.readAll(upTo: Self.maxBytes)
            return String(decoding: reader.pattern, as: UTF8.self)
        }
    }

    /// Whether `text` can be one at all.
    public static func isPattern(_ text: String) -> Bool { text.utf8.contains(wildcard) }
}

/// Reads the message once, byte for byte. What is not ASCII counts as letters.
private struct PatternReader {
    let text: Slice<UnsafeBufferPointer<UInt8>>
    private var position: Int
    private(set) var pattern: [UInt8] = []
    /// Quotation marks that nothing ends from here on.
    private var unterminatedQuotes: [UInt8] = []

    init(text: Slice<UnsafeBufferPointer<UInt8>>) {
        self.text = text
        position = text.startIndex
        pattern.reserveCapacity(text.count)
    }

    mutating func readAll(upTo limit: Int) {
        while position < text.endIndex, pattern.count < limit {
            let byte = text[position]
            if byte.isLetterOrDigit {
                readWord()
            } else if byte.isQuote, let end = endOfQuote() {
                pattern += [byte, ErrorPattern.wildcard, byte]
                position = end + 1
            } else {
                pattern.append(byte)
                position += 1
            }
        }
        pattern.removeSubrange(pattern.endOfCharacter(before: limit)...)
    }

    /// An apostrophe within a word, or after one, quotes nothing.
    private mutating func endOfQuote() -> Int? {
        guard position == text.startIndex || !text[position - 1].isLetterOrDigit,
            !unterminatedQuotes.contains(text[position])
        else { return nil }
        var end = position + 1
        while end < text.endIndex {
            if text[end] == text[position], end + 1 == text.endIndex || !text[end + 1].isLetterOrDigit { return end }
            end += 1
        }
        unterminatedQuotes.append(text[position])
        return nil
    }

    private mutating func readWord() {
        if let end = endOfUUID {
            position = end
            return appendWildcard()
        }
        let start = position
        var digits = 0
        var isHexadecimal = true
        // A number with a unit, or an id: `30ms`, `7f3a`.
        var isMixed = false
        while position < text.endIndex, text[position].isLetterOrDigit {
            let byte = text[position]
            if byte.isDigit { digits += 1 } else if digits > 0 { isMixed = true }
            if !byte.isHexadecimal { isHexadecimal = false }
            position += 1
        }
        let length = position - start
        if digits == 0 {
            pattern += text[start..<position]
        } else if digits == length || isMixed || isHexadecimal && length >= 6 {
            appendWildcard()
        } else {
            // A name with a number: `http2`.
            pattern += text[start..<position - digits]
            appendWildcard()
        }
    }

    /// One sign stands for all of `10.0.0.1:9000` or `2030-01-31T08:30:00.7Z`.
    private mutating func appendWildcard() {
        if pattern.count >= 2, pattern[pattern.count - 2] == ErrorPattern.wildcard,
            ".:,-+/_".utf8.contains(pattern[pattern.count - 1])
        {
            pattern.removeLast()
        } else {
            pattern.append(ErrorPattern.wildcard)
        }
    }

    /// Some parts of it have no digit.
    private var endOfUUID: Int? {
        let end = position + 36
        guard end <= text.endIndex, text[position + 8] == UInt8(ascii: "-"),
            end == text.endIndex || !text[end].isLetterOrDigit
        else { return nil }
        for offset in 0..<36 {
            let isDash = offset == 8 || offset == 13 || offset == 18 || offset == 23
            let byte = text[position + offset]
            guard isDash ? byte == UInt8(ascii: "-") : byte.isHexadecimal else { return nil }
        }
        return end
    }
}

extension Collection<UInt8> where Index == Int {
    /// The greatest length up to `limit` that cuts no character in two.
    fileprivate func endOfCharacter(before limit: Int) -> Int {
        guard limit < count else { return count }
        var end = limit
        while end > 0, self[end] & 0xC0 == 0x80 { end -= 1 }
        return end
    }
}

extension UInt8 {
    fileprivate var isDigit: Bool { self &- 0x30 < 10 }
    fileprivate var isHexadecimal: Bool { isDigit || (self | 0x20) &- 0x61 < 6 }
    fileprivate var isLetterOrDigit: Bool { isDigit || (self | 0x20) &- 0x61 < 26 || self >= 0x80 }
    fileprivate var isQuote: Bool {
        self == UInt8(ascii: "\"") || self == UInt8(ascii: "'") || self == UInt8(ascii: "`")
    }
}
