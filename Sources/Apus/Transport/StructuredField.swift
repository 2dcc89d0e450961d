/// Values of header fields, as RFC 9651 writes them.
enum StructuredField {
    /// A string; or a display string, which has more than ASCII.
    static func encodeString(_ text: String) -> String {
        guard text.utf8.allSatisfy({ (0x20..<0x7F).contains($0) }) else {
            let bytes = text.utf8.map { byte in
                isUnescaped(byte) ? "\(Unicode.Scalar(byte))" : (byte < 0x10 ? "%0" : "%") + String(byte, radix: 16)
            }
            return "%\"\(bytes.joined())\""
        }
        return "\"\(text.replacing("\\", with: "\\\\").replacing("\"", with: "\\\""))\""
    }

    private static func isUnescaped(_ byte: UInt8) -> Bool {
        (0x20..<0x7F).contains(byte) && !"%\"\\".utf8.contains(byte)
    }
}
