import ApusPrimitives

/// A JSON document with places for values of others, in its texts: `{"subject": "Order {{payload.id}}"}`.
///
/// A text that is nothing but such a place becomes the value itself, of whatever kind. Names of members stay as they are.
public struct PayloadTemplate: Sendable {
    private let bytes: [UInt8]

    /// - Parameter bytes: valid JSON.
    public init(_ bytes: [UInt8]) { self.bytes = bytes }

    /// The paths of all places: `payload.id`.
    public var placeholderPaths: [String] {
        var placeholderPaths: [String] = []
        _ = rendered(upTo: .max) { path in
            placeholderPaths.append(path)
            return nil
        }
        return placeholderPaths
    }

    /// - Parameters:
    ///   - limit: in bytes, as a short template can name a long value many times.
    ///   - value: JSON for a path; nil: there is none, which is null, or nothing inside of a text.
    /// - Returns: nil: it would be longer than `limit`.
    public func rendered<Failure: Error>(
        upTo limit: Int, _ value: (String) throws(Failure) -> ArraySlice<UInt8>?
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
            // Dropped: a template was validated when it was accepted.
            guard let end = try? parser.skipValue().upperBound else { return nil }
            parser.skipWhitespace()
            let isName = bytes[parser.position...].first == UInt8(ascii: ":")
            if isName {
                output += bytes[position..<end]
            } else {
                let inner = bytes[(position + 1)..<(end - 1)]
                guard let text = try Self.renderedString(inner, upTo: limit - output.count, value) else { return nil }
                output += text
            }
            position = end
        }
        return output.count <= limit ? output : nil
    }

    private static func renderedString<Failure: Error>(
        _ inner: ArraySlice<UInt8>, upTo limit: Int, _ value: (String) throws(Failure) -> ArraySlice<UInt8>?
    ) throws(Failure) -> [UInt8]? {
        var output: [UInt8] = [UInt8(ascii: "\"")]
        var remainder = inner
        while let start = indexOfDoubled("{", in: remainder),
            let end = indexOfDoubled("}", in: remainder[(start + 2)...])
        {
            guard output.count <= limit else { return nil }
            let path = String(decoding: remainder[(start + 2)..<end], as: UTF8.self).filter { $0 != " " }
            let found = try value(path)
            if start == inner.startIndex, end + 2 == inner.endIndex {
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
                        // A value may be spelled over several lines, and a text may not.
                        output.append(max(byte, UInt8(ascii: " ")))
                    }
                }
            }
            remainder = remainder[(end + 2)...]
        }
        return output + remainder + [UInt8(ascii: "\"")]
    }

    /// The first position at which `brace` stands twice.
    private static func indexOfDoubled(_ brace: Unicode.Scalar, in text: ArraySlice<UInt8>) -> Int? {
        text.indices.dropLast().first { text[$0] == UInt8(ascii: brace) && text[$0 + 1] == UInt8(ascii: brace) }
    }
}
