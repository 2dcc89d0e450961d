/// A short string that may be a number, a date or a time, split into tokens. Look-alike Unicode separators are
/// normalized to ASCII.
struct TokenizedText: Sendable {
    /// A token: a run of digits or letters, and the separator before it.
    struct Part: Sendable {
        var digits: [UInt8] = []
        /// The token's letters in lowercase. Empty if the token is a number.
        var word = ""
        /// The separator before the token: 0 if there is none, as in `2024Q1`, and 255 if there are several. Spaces
        /// next to another separator are ignored.
        var separator: UInt8

        /// The token's numeric value. Nil for a word or for more than nine digits.
        var number: Int? { digits.isEmpty || digits.count > 9 ? nil : digits.reduce(0) { $0 * 10 + Int($1 - 0x30) } }
    }

    /// The normalized text, without surrounding whitespace.
    let bytes: [UInt8]
    let parts: [Part]

    private static let maxBytes = 64

    /// Splits `text` into tokens. Returns nil if `text` contains no digit or is longer than 64 bytes.
    init?(_ text: some Collection<UInt8>) {
        guard text.count <= Self.maxBytes, text.contains(where: Self.isDigit) else { return nil }
        var bytes = text.allSatisfy { $0 < 0x80 } ? Array(text) : Self.replacingUnicodeSeparatorsWithASCII(in: text)
        while bytes.last == 0x20 || bytes.last == 0x09 { bytes.removeLast() }
        let first = bytes.prefix { $0 == 0x20 || $0 == 0x09 }.count
        bytes.removeFirst(first)
        self.bytes = bytes
        parts = Self.tokenize(bytes)
    }

    static func isDigit(_ byte: UInt8) -> Bool { (0x30...0x39).contains(byte) }

    private static func replacingUnicodeSeparatorsWithASCII(in text: some Collection<UInt8>) -> [UInt8] {
        var plain = String.UnicodeScalarView()
        for scalar in String(decoding: text, as: UTF8.self).unicodeScalars {
            switch scalar {
            case "\u{A0}", "\u{2000}"..."\u{200A}", "\u{202F}", "\u{3000}": plain.append(" ")
            case "\u{2010}"..."\u{2014}", "\u{2212}", "年", "月": plain.append("-")
            case "\u{2018}", "\u{2019}": plain.append("'")
            case "日", "\u{200E}", "\u{200F}", "\u{FEFF}": break
            default: plain.append(scalar)
            }
        }
        return Array(String(plain).utf8)
    }

    private static func tokenize(_ bytes: [UInt8]) -> [Part] {
        var parts: [Part] = []
        var position = 0
        while true {
            var separator: UInt8 = 0
            while position < bytes.count, !isDigit(bytes[position]), !isLetter(bytes[position]) {
                let sign = bytes[position] == 0x09 ? 0x20 : bytes[position]
                if separator == 0 || separator == 0x20 { separator = sign } else if sign != 0x20 { separator = 255 }
                position += 1
            }
            // A date may end with a period, but with no other separator.
            guard position < bytes.count else { return [0, UInt8(ascii: ".")].contains(separator) ? parts : [] }
            let kind = isDigit(bytes[position]) ? isDigit : isLetter
            let tokenBytes = bytes[position...].prefix(while: kind)
            position += tokenBytes.count
            appendToken(tokenBytes, after: separator, to: &parts)
        }
    }

    private static func appendToken(_ tokenBytes: ArraySlice<UInt8>, after separator: UInt8, to parts: inout [Part]) {
        let isNumber = tokenBytes.first.map(isDigit) == true
        let word = isNumber ? "" : String(decoding: tokenBytes, as: UTF8.self).lowercased()
        if let last = parts.last {
            // Treat `14h30` as `14:30`.
            if isNumber, separator == 0, last.word == "h", parts.count > 1, parts[parts.count - 2].digits.count <= 2 {
                parts.removeLast()
                return parts.append(Part(digits: Array(tokenBytes), separator: UInt8(ascii: ":")))
            }
            // Treat `9 a.m.` as `9 am`.
            if word == "m", separator == UInt8(ascii: "."), ["a", "p"].contains(last.word) {
                return parts[parts.count - 1].word += "m"
            }
        }
        parts.append(
            isNumber ? Part(digits: Array(tokenBytes), separator: separator) : Part(word: word, separator: separator))
    }

    private static func isLetter(_ byte: UInt8) -> Bool { byte >= 0x80 || (0x61...0x7A).contains(byte | 0x20) }
}
