import Foundation

/// Encodes header fields as ASCII, folded into lines of at most 78 characters where possible (RFC 5322, section 2.2.3).
enum HeaderEncoding {
    static let lineLength = 78
    /// The hard limit on the length of a line.
    static let maxLineLength = 998
    /// The maximum length of a line that contains encoded words (RFC 2047, section 2).
    static let encodedLineLength = 76

    /// Encodes a free-text header such as `Subject`. ASCII text is folded at spaces, and other text becomes RFC 2047
    /// encoded words. A long word, such as a message ID in `References`, gets its own line.
    static func unstructuredHeader(_ name: String, _ value: String) -> String {
        let words = value.split(separator: " ", omittingEmptySubsequences: false)
        let isPlain =
            value.utf8.allSatisfy { (0x20...0x7E).contains($0) } && !value.contains("=?") && value.first != " "
            && value.last != " " && words.allSatisfy { name.utf8.count + $0.utf8.count + 2 <= maxLineLength }
        guard isPlain else {
            return foldHeaderLines(
                nameAndColon: "\(name):", encodedWords: mimeEncodedWords(of: value, startColumn: name.utf8.count + 2))
        }
        var lines = ["\(name):"]
        var length = name.utf8.count + 1
        for (index, word) in words.enumerated() {
            // Start a new line if this word does not fit. An empty word, which comes from consecutive spaces, never
            // starts a new line, because that line would be blank.
            if index > 0, !word.isEmpty, length + 1 + word.utf8.count > lineLength {
                lines.append("")
                length = 0
            }
            lines[lines.count - 1] += " \(word)"
            length += 1 + word.utf8.count
        }
        return lines.joined(separator: "\r\n") + "\r\n"
    }

    /// Encodes a header that contains a comma-separated list of mailboxes.
    static func mailboxListHeader(_ name: String, _ mailboxes: [Mailbox]) -> String {
        var header = "\(name):"
        var length = header.utf8.count
        for (index, mailbox) in mailboxes.enumerated() {
            let comma = index + 1 < mailboxes.count ? "," : ""
            for part in unbreakableParts(of: mailbox, trailingSeparator: comma) {
                if length + 1 + part.utf8.count > encodedLineLength, length > name.utf8.count + 1 {
                    header += "\r\n"
                    length = 0
                }
                header += " \(part)"
                length += 1 + part.utf8.count
            }
        }
        return header + "\r\n"
    }

    /// Splits a formatted mailbox into parts. A header can be folded between the parts, but not within one.
    private static func unbreakableParts(of mailbox: Mailbox, trailingSeparator comma: String) -> [String] {
        guard !mailbox.name.isEmpty else { return [mailbox.address + comma] }
        return encodedDisplayName(mailbox.name) + ["<\(mailbox.address)>\(comma)"]
    }

    private static func encodedDisplayName(_ name: String) -> [String] {
        let isASCII = name.utf8.allSatisfy { (0x20...0x7E).contains($0) }
        guard isASCII, name.utf8.count <= 60, !name.contains("=?") else {
            return mimeEncodedWords(of: name, startColumn: lineLength)
        }
        if name.utf8.allSatisfy({ Mailbox.isAtomCharacter($0) || $0 == 0x20 }), !name.contains("  ") { return [name] }
        let escaped = name.replacing("\\", with: "\\\\").replacing("\"", with: "\\\"")
        return ["\"\(escaped)\""]
    }

    /// Encodes `text` as RFC 2047 encoded words of at most 75 characters each, without splitting a character.
    ///
    /// - Parameter column: The column at which the first word starts. If little space remains on that line, the first
    ///   word is sized for the next line instead.
    private static func mimeEncodedWords(of text: String, startColumn column: Int) -> [String] {
        // An encoded word has 12 characters of overhead, and base64 needs 4 characters per 3 bytes.
        func encodedWordByteCapacity(lineLength length: Int) -> Int {
            (min(length, encodedLineLength - 1) - 12) / 4 * 3
        }
        let first = encodedWordByteCapacity(lineLength: encodedLineLength - column)
        var wordCapacity = first >= 12 ? first : encodedWordByteCapacity(lineLength: encodedLineLength - 1)
        var words: [String] = []
        var bytes: [UInt8] = []
        func appendEncodedWord() {
            words.append("=?utf-8?B?\(Data(bytes).base64EncodedString())?=")
            bytes = []
            wordCapacity = encodedWordByteCapacity(lineLength: encodedLineLength - 1)
        }
        for scalar in text.unicodeScalars {
            let encoded = Array(String(scalar).utf8)
            if bytes.count + encoded.count > wordCapacity { appendEncodedWord() }
            bytes += encoded
        }
        if !bytes.isEmpty || words.isEmpty { appendEncodedWord() }
        return words
    }

    /// Returns a header with each RFC 2047 encoded word on its own line. The first word follows the header name if it
    /// fits. Decoders ignore the line breaks between encoded words.
    private static func foldHeaderLines(nameAndColon start: String, encodedWords words: [String]) -> String {
        let fits = start.utf8.count + 1 + (words.first?.utf8.count ?? 0) <= encodedLineLength
        return start + (fits ? " " : "\r\n ") + words.joined(separator: "\r\n ") + "\r\n"
    }

    /// Encodes a header parameter, such as an attachment's file name, starting on a new line (RFC 2045 and RFC 2231). A
    /// short ASCII value is quoted. Any other value is percent-encoded, and split into numbered sections if it exceeds
    /// one line.
    static func encodedParameter(_ name: String, _ value: String) -> String {
        let isASCII = value.utf8.allSatisfy { (0x20...0x7E).contains($0) }
        let escaped = value.replacing("\\", with: "\\\\").replacing("\"", with: "\\\"")
        if isASCII, name.utf8.count + escaped.utf8.count <= lineLength - 6, !value.contains("=?") {
            return ";\r\n \(name)=\"\(escaped)\""
        }
        var sections = ["utf-8''"]
        // Never split a character across sections, because some mail clients decode each section separately.
        for scalar in value.unicodeScalars {
            let unit = String(scalar).utf8.map { byte in
                byte < 0x80 && isAttributeCharacter(byte)
                    ? String(Unicode.Scalar(byte)) : (byte < 16 ? "%0" : "%") + String(byte, radix: 16).uppercased()
            }.joined()
            if sections[sections.count - 1].utf8.count + unit.utf8.count > 56 { sections.append("") }
            sections[sections.count - 1] += unit
        }
        if sections.count == 1 { return ";\r\n \(name)*=\(sections[0])" }
        return sections.enumerated().map { ";\r\n \(name)*\($0.offset)*=\($0.element)" }.joined()
    }

    /// Returns whether `byte` is an `attribute-char` (RFC 2231, section 7).
    private static func isAttributeCharacter(_ byte: UInt8) -> Bool {
        Mailbox.isAtomCharacter(byte) && !"*'%/?=".utf8.contains(byte) || byte == UInt8(ascii: ".")
    }
}
