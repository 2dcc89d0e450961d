import ApusPrimitives

/// The pattern that similar error messages share: `no account 17 for "ada"` becomes `no account * for "*"`.
///
/// A `*` replaces each number, time, address, ID and quoted text. Only the start of a message is read, so that
/// thousands of messages can be processed quickly.
public struct ErrorPattern: Hashable, Sendable {
    /// The pattern, at most `maxBytes` of UTF-8.
    public let text: String

    /// The maximum length of a pattern in bytes. It equals the limit for an error filter, so that every pattern can be
    /// used as a filter.
    static let maxBytes = Limits.errorFilterBytes
    /// The maximum number of bytes that are read from a message.
    private static let maxScannedBytes = 512
    static let wildcard = UInt8(ascii: "*")

    public init(of message: String) {
        var message = message
        text = message.withUTF8 { all in
            var reader = PatternReader(text: all.prefix(all.lastCharacterBoundary(atOrBefore: Self.maxScannedBytes)))
            reader.buildPattern(maxBytes: Self.maxBytes)
            return String(decoding: reader.pattern, as: UTF8.self)
        }
    }

    /// Returns whether `text` contains a wildcard.
    public static func isPattern(_ text: String) -> Bool { text.utf8.contains(wildcard) }
}

/// Builds a pattern in one pass over a message's bytes. Non-ASCII bytes count as letters.
private struct PatternReader {
    let text: Slice<UnsafeBufferPointer<UInt8>>
    private var position: Int
    private(set) var pattern: [UInt8] = []
    /// Quote characters that are known to have no closing quote in the rest of the message.
    private var unterminatedQuotes: [UInt8] = []

    init(text: Slice<UnsafeBufferPointer<UInt8>>) {
        self.text = text
        position = text.startIndex
        pattern.reserveCapacity(text.count)
    }

    mutating func buildPattern(maxBytes limit: Int) {
        while position < text.endIndex, pattern.count < limit {
            let byte = text[position]
            if byte.isLetterOrDigit {
                appendNextWordOrWildcard()
            } else if byte.isQuote, let end = indexOfClosingQuote() {
                pattern += [byte, ErrorPattern.wildcard, byte]
                position = end + 1
            } else {
                pattern.append(byte)
                position += 1
            }
        }
        pattern.removeSubrange(pattern.lastCharacterBoundary(atOrBefore: limit)...)
    }

    /// Returns the index of the quote that closes the quote at the current position, or nil if there is none. An
    /// apostrophe within or after a word does not start a quotation.
    private mutating func indexOfClosingQuote() -> Int? {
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

    private mutating func appendNextWordOrWildcard() {
        if let end = endOfUUID {
            position = end
            return appendWildcard()
        }
        let start = position
        var digits = 0
        var isHexadecimal = true
        // Whether a letter follows a digit in the word, as in a number with a unit (`30ms`) or an ID (`7f3a`).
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
            // The word is a name that ends in a number, such as `http2`. Keep the letters, and replace only the number
            // with a wildcard.
            pattern += text[start..<position - digits]
            appendWildcard()
        }
    }

    /// Appends a wildcard. If only a separator follows the previous wildcard, merges the two instead, so that one
    /// wildcard replaces all of `10.0.0.1:9000` or `2030-01-31T08:30:00.7Z`.
    private mutating func appendWildcard() {
        if pattern.count >= 2, pattern[pattern.count - 2] == ErrorPattern.wildcard,
            ".:,-+/_".utf8.contains(pattern[pattern.count - 1])
        {
            pattern.removeLast()
        } else {
            pattern.append(ErrorPattern.wildcard)
        }
    }

    /// The end index of a UUID at the current position, or nil. UUIDs need their own rule, because some of their parts
    /// may have no digit.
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
    /// Returns the greatest length up to `limit` that does not split a UTF-8 sequence.
    fileprivate func lastCharacterBoundary(atOrBefore limit: Int) -> Int {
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
