import ApusTaskExecution

/// Reads text in chunks, and converts it to UTF-8.
///
/// A byte order mark determines the encoding, and overrides `encoding`. Without one, text in which every other byte is
/// zero is read as UTF-16. Any other text is read as `encoding`, which defaults to UTF-8.
///
/// A copy continues independently from the same position.
struct TextInput: Sendable {
    enum Encoding: String, CaseIterable, Sendable {
        case utf8 = "utf-8"
        case utf16 = "utf-16"
        case windows1252 = "windows-1252"
    }

    enum Content: Sendable {
        case bytes([UInt8])
        case file(Descriptor)
    }

    private let content: Content
    private let location: String
    private var offset = 0
    private var encoding = Encoding.utf8
    private var isBigEndian = false

    init(_ content: Content, _ encoding: Encoding?, at location: String) throws(HandlerError) {
        self.content = content
        self.location = location
        let head = try peekBytes(count: 4096)
        if head.starts(with: [0xEF, 0xBB, 0xBF]) {
            offset = 3
        } else if head.starts(with: [0xFF, 0xFE]) || head.starts(with: [0xFE, 0xFF]) {
            (self.encoding, offset, isBigEndian) = (.utf16, 2, head[0] == 0xFE)
        } else {
            let pairs = head.count / 2
            let zeros = (0..<pairs * 2).reduce(into: [0, 0]) { count, index in
                if head[index] == 0 { count[index % 2] += 1 }
            }
            // Detect UTF-16 without a byte order mark. In typical UTF-16 text, most characters contain one zero byte,
            // and the zero bytes are either all at even offsets or all at odd offsets.
            let isUTF16 = (zeros[0] == 0) != (zeros[1] == 0) && max(zeros[0], zeros[1]) * 3 > pairs
            self.encoding = isUTF16 ? .utf16 : encoding ?? .utf8
            isBigEndian = isUTF16 && zeros[0] > 0
        }
    }

    private func peekBytes(count: Int) throws(HandlerError) -> [UInt8] {
        switch content {
        case .bytes(let bytes): Array(bytes[min(offset, bytes.count)..<min(offset + count, bytes.count)])
        case .file(let file): try file.read(byteCount: count, atOffset: offset, errorLocation: location)
        }
    }

    /// Returns the next chunk as UTF-8, or nil at the end. UTF-8 input is not validated.
    mutating func nextUTF8Chunk() throws(HandlerError) -> [UInt8]? {
        var chunk = try peekBytes(count: HandlerLimits.inputChunkBytes)
        guard !chunk.isEmpty else { return nil }
        offset += chunk.count
        switch encoding {
        case .utf8: return chunk
        case .windows1252:
            // The characters that Windows-1252 assigns to the bytes 0x80 to 0x9F. This is the range in which it differs
            // from Unicode, which has control characters there. The five unassigned bytes keep their control
            // characters.
            let special =
                "\u{20AC}\u{81}\u{201A}\u{192}\u{201E}\u{2026}\u{2020}\u{2021}\u{2C6}\u{2030}\u{160}\u{2039}\u{152}\u{8D}\u{17D}\u{8F}\u{90}\u{2018}\u{2019}\u{201C}\u{201D}\u{2022}\u{2013}\u{2014}\u{2DC}\u{2122}\u{161}\u{203A}\u{153}\u{9D}\u{17E}\u{178}"
            let scalars = Array(special.unicodeScalars)
            var text = String.UnicodeScalarView()
            for byte in chunk {
                text.append((0x80...0x9F).contains(byte) ? scalars[Int(byte) - 0x80] : Unicode.Scalar(byte))
            }
            return Array(String(text).utf8)
        case .utf16:
            var units = stride(from: 0, to: chunk.count - 1, by: 2).map { index in
                let (low, high) = isBigEndian ? (chunk[index + 1], chunk[index]) : (chunk[index], chunk[index + 1])
                return UInt16(high) << 8 | UInt16(low)
            }
            // Leave a high surrogate for the next chunk, which contains the rest of the character.
            if chunk.count == HandlerLimits.inputChunkBytes, let last = units.last, (0xD800...0xDBFF).contains(last) {
                units.removeLast()
                offset -= 2
            }
            guard chunk.count.isMultiple(of: 2), let text = String(validating: units, as: UTF16.self) else {
                throw .invalidPayload("\(location) looks like UTF-16 but is not valid UTF-16; save it as UTF-8")
            }
            chunk = Array(text.utf8)
            return chunk
        }
    }

    /// Reads all remaining text as UTF-8. Throws if the text exceeds `limit` bytes.
    mutating func readAll(maxBytes limit: Int) throws(HandlerError) -> [UInt8] {
        var bytes: [UInt8] = []
        while let chunk = try nextUTF8Chunk() {
            bytes += chunk
            guard bytes.count <= limit else {
                throw HandlerError(
                    type: "too_large", message: "\(location) exceeds the input limit of \(limit) bytes",
                    isRetryable: false)
            }
        }
        return bytes
    }
}
