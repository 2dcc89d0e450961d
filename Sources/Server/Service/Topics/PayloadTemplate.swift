import ApusPrimitives

/// A JSON document whose strings contain placeholders, such as `{"subject": "Order {{payload.id}}"}`.
///
/// A string that consists of a single placeholder is replaced by the value itself, which may have any JSON type. Object
/// keys are never substituted.
public struct PayloadTemplate: Sendable {
    private let bytes: [UInt8]

    /// Creates a template from `bytes`, which must be valid JSON.
    public init(_ bytes: [UInt8]) { self.bytes = bytes }

    /// The paths of all placeholders, such as `payload.id`.
    public var placeholderPaths: [String] {
        var placeholderPaths: [String] = []
        _ = rendered(maxBytes: .max) { path in
            placeholderPaths.append(path)
            return nil
        }
        return placeholderPaths
    }

    /// Returns the document with all placeholders substituted, or nil if the output would exceed `maxBytes`. The limit
    /// is needed because a short template can repeat a long value many times.
    ///
    /// `valueAtPath` returns the JSON value for a placeholder's path. A nil value renders as `null`, or as empty text
    /// inside a longer string.
    public func rendered<Failure: Error>(
        maxBytes limit: Int, valueAtPath value: (String) throws(Failure) -> ArraySlice<UInt8>?
    ) throws(Failure) -> [UInt8]? {
        var output: [UInt8] = []
        var position = 0
        while position < bytes.count {
            guard output.count <= limit else { return nil }
            guard bytes[position] == UInt8(ascii: "\"") else {
                output.append(bytes[position])
                position += 1
                continue
            }
            var parser = JSONPullParser(bytes, in: position..<bytes.count)
            // Dropped: a JSON syntax error, which cannot occur because the template was validated when it was accepted.
            guard let end = try? parser.skipValue().upperBound else { return nil }
            parser.skipWhitespace()
            let isName = bytes[parser.position...].first == UInt8(ascii: ":")
            if isName {
                output += bytes[position..<end]
            } else {
                let unquotedText = bytes[(position + 1)..<(end - 1)]
                guard
                    let text = try Self.renderedString(unquotedText, maxBytes: limit - output.count, valueAtPath: value)
                else { return nil }
                output += text
            }
            position = end
        }
        return output.count <= limit ? output : nil
    }

    /// Returns the JSON value of a `payload` or `topic` placeholder, or nil if there is none.
    static func value(atPath path: String, payload: [UInt8], topic: String?) -> ArraySlice<UInt8>? {
        let components = path.split(separator: ".")
        switch components.first {
        case "payload": return JSONPullParser.rawValue(atPath: components.dropFirst(), in: payload)
        // A topic name contains no characters that need JSON escaping.
        case "topic" where components.count == 1: return topic.map { Array("\"\($0)\"".utf8)[...] }
        default: return nil
        }
    }

    private static func renderedString<Failure: Error>(
        _ unquotedText: ArraySlice<UInt8>, maxBytes limit: Int,
        valueAtPath value: (String) throws(Failure) -> ArraySlice<UInt8>?
    ) throws(Failure) -> [UInt8]? {
        var output: [UInt8] = [UInt8(ascii: "\"")]
        var remainder = unquotedText
        while let start = indexOfDoubleBrace("{", in: remainder),
            let end = indexOfDoubleBrace("}", in: remainder[(start + 2)...])
        {
            guard output.count <= limit else { return nil }
            let path = String(decoding: remainder[(start + 2)..<end], as: UTF8.self).filter { $0 != " " }
            let found = try value(path)
            if start == unquotedText.startIndex, end + 2 == unquotedText.endIndex {
                return found.map(Array.init) ?? Array("null".utf8)
            }
            output += remainder[..<start]
            if let found {
                if found.first == UInt8(ascii: "\"") {
                    output += found.dropFirst().dropLast()
                } else {
                    for byte in found {
                        if byte == UInt8(ascii: "\"") || byte == UInt8(ascii: "\\") {
                            output.append(UInt8(ascii: "\\"))
                        }
                        // Replace control characters with spaces. The inserted JSON value may contain line breaks,
                        // which are not allowed inside a JSON string.
                        output.append(max(byte, UInt8(ascii: " ")))
                    }
                }
            }
            remainder = remainder[(end + 2)...]
        }
        return output + remainder + [UInt8(ascii: "\"")]
    }

    /// Returns the first index at which `brace` occurs twice in a row.
    private static func indexOfDoubleBrace(_ brace: Unicode.Scalar, in text: ArraySlice<UInt8>) -> Int? {
        text.indices.dropLast().first { text[$0] == UInt8(ascii: brace) && text[$0 + 1] == UInt8(ascii: brace) }
    }
}
