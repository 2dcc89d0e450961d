import ApusPrimitives

/// Converts JSON to a canonical form, so that equivalent documents compare equal. The form has no whitespace, sorted
/// object keys and uniform string escapes.
///
/// Numbers are kept as written, because `1` and `1.0` are different values in many languages.
enum CanonicalJSON {
    /// Returns the canonical form. Nil if the input is not valid JSON, or contains a string that cannot be decoded
    /// unambiguously.
    static func canonicalize(_ json: [UInt8]) -> [UInt8]? {
        var parser = JSONPullParser(json)
        do {
            let value = try canonicalizeNextValue(from: &parser)
            try parser.requireEndOfInput()
            return value
        } catch {
            return nil
        }
    }

    private static func canonicalizeNextValue(from parser: inout JSONPullParser) throws(JSONError) -> [UInt8] {
        var isFirst = true
        switch try parser.peekValueKind() {
        case .string: return try encodeString(try parser.readString(), readFrom: parser)
        case .array:
            try parser.beginArray()
            var elements: [[UInt8]] = []
            while try parser.advanceToNextElement(isFirst: &isFirst) {
                elements.append(try canonicalizeNextValue(from: &parser))
            }
            return joinWithCommas(openingBracket: "[", elements: elements, closingBracket: "]")
        case .object:
            try parser.beginObject()
            var members: [(name: [UInt8], value: [UInt8])] = []
            while let name = try parser.readNextKey(isFirst: &isFirst) {
                members.append((try encodeString(name, readFrom: parser), try canonicalizeNextValue(from: &parser)))
            }
            // The sort is stable, which preserves the order of duplicate keys. Most parsers use the last duplicate.
            members.sort { $0.name.lexicographicallyPrecedes($1.name) }
            return joinWithCommas(
                openingBracket: "{", elements: members.map { $0.name + [UInt8(ascii: ":")] + $0.value },
                closingBracket: "}")
        default:
            let range = try parser.skipValue()
            return Array(parser.bytes[range])
        }
    }

    private static func encodeString(_ text: String, readFrom parser: JSONPullParser) throws(JSONError) -> [UInt8] {
        // Reject U+FFFD. Every unpaired surrogate decodes to this character, so two different strings could otherwise
        // compare equal.
        guard !text.unicodeScalars.contains("\u{FFFD}") else { throw parser.syntaxError("a replacement character") }
        return JSONWriter.encodedBytes(of: text, reserving: text.utf8.count + 2)
    }

    private static func joinWithCommas(
        openingBracket open: Unicode.Scalar, elements parts: [[UInt8]], closingBracket close: Unicode.Scalar
    ) -> [UInt8] {
        var bytes = [UInt8(ascii: open)]
        bytes += parts.joined(separator: [UInt8(ascii: ",")])
        bytes.append(UInt8(ascii: close))
        return bytes
    }
}
