import Foundation

/// Encodes message bodies as ASCII lines of at most 76 characters that end with CRLF (RFC 2045, section 6).
enum BodyEncoding {
    /// Returns the name of the transfer encoding and the encoded lines of a text part. Uses 7bit if possible, and
    /// otherwise the shorter of quoted-printable and base64. All line endings become CRLF.
    static func encodeText(_ text: String) -> (name: String, lines: String) {
        let normal = lines(of: text)
        let isPlain = normal.allSatisfy { line in
            line.count <= 76 && line.allSatisfy { (0x20...0x7E).contains($0) || $0 == 0x09 } && line.last != 0x20
                && line.last != 0x09
        }
        if isPlain {
            let joined = normal.map { String(decoding: $0, as: UTF8.self) }.joined(separator: "\r\n")
            return ("7bit", joined.isEmpty || joined.hasSuffix("\r\n") ? joined : joined + "\r\n")
        }
        let bytes = Array(normal.joined(separator: [0x0D, 0x0A]))
        // Choose the shorter encoding. Quoted-printable adds two bytes per escaped byte, and base64 adds a third to the
        // total size. Quoted-printable is therefore shorter if fewer than one in six bytes is escaped.
        let escapes = bytes.count { $0 > 0x7E || $0 == UInt8(ascii: "=") }
        return escapes * 6 < bytes.count
            ? ("quoted-printable", quotedPrintable(normal)) : ("base64", base64Lines(of: bytes))
    }

    static func base64Lines(of bytes: [UInt8]) -> String {
        Data(bytes).base64EncodedString(options: [
            .lineLength76Characters, .endLineWithCarriageReturn, .endLineWithLineFeed,
        ])
            + "\r\n"
    }

    private static func lines(of text: String) -> [[UInt8]] {
        var lines: [[UInt8]] = [[]]
        var afterReturn = false
        for byte in text.utf8 {
            if byte == 0x0D || byte == 0x0A {
                if !(byte == 0x0A && afterReturn) { lines.append([]) }
            } else {
                lines[lines.count - 1].append(byte)
            }
            afterReturn = byte == 0x0D
        }
        return lines
    }

    private static func quotedPrintable(_ lines: [[UInt8]]) -> String {
        var output: [UInt8] = []
        for (index, line) in lines.enumerated() {
            var length = 0
            for (position, byte) in line.enumerated() {
                let isBlank = byte == 0x20 || byte == 0x09
                let isLast = position == line.count - 1
                let isPlain = (0x21...0x7E).contains(byte) && byte != UInt8(ascii: "=") || isBlank && !isLast
                let unit = isPlain ? [byte] : quotedPrintableEscape(of: byte)
                // Leave space for the "=" of a soft line break, except at the end of a line.
                if length + unit.count > (isLast ? 76 : 75) {
                    output += "=\r\n".utf8
                    length = 0
                }
                output += unit
                length += unit.count
            }
            if index < lines.count - 1 || !line.isEmpty { output += "\r\n".utf8 }
        }
        return String(decoding: output, as: UTF8.self)
    }

    private static func quotedPrintableEscape(of byte: UInt8) -> [UInt8] {
        let digits = Array("0123456789ABCDEF".utf8)
        return [UInt8(ascii: "="), digits[Int(byte >> 4)], digits[Int(byte & 15)]]
    }
}
