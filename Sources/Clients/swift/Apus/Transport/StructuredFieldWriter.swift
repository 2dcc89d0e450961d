/// Serializes structured HTTP header values (RFC 9651).
enum StructuredFieldWriter {
    /// Encodes text as a string, or as a display string if it has characters outside printable ASCII.
    static func encodeString(_ text: String) -> String {
        guard text.utf8.allSatisfy({ (0x20..<0x7F).contains($0) }) else {
            let bytes = text.utf8.map { byte in
                isAllowedUnescaped(byte)
                    ? "\(Unicode.Scalar(byte))" : (byte < 0x10 ? "%0" : "%") + String(byte, radix: 16)
            }
            return "%\"\(bytes.joined())\""
        }
        return "\"\(text.replacing("\\", with: "\\\\").replacing("\"", with: "\\\""))\""
    }

    private static func isAllowedUnescaped(_ byte: UInt8) -> Bool {
        (0x20..<0x7F).contains(byte) && !"%\"\\".utf8.contains(byte)
    }
}
