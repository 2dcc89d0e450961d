import HTTPTypes

/// Parses a request body that has a `Content-Length` or uses chunked encoding.
struct BodyParser {
    private enum State {
        case length(Int)
        case chunkHead
        case chunk(Int)
        case chunkEnd
        case trailer(Int)
        case done
    }

    /// The maximum length of a chunk size line, including extensions, or of a trailer line.
    private static let lineBytes = 4096

    private let limit: Int
    private var state: State
    private(set) var body: [UInt8] = []
    /// The number of body bytes received, including bytes that were discarded instead of stored in `body`.
    private(set) var count = 0
    /// Whether the body is discarded instead of stored, because the request will get an error response.
    var isDropped = false { didSet { if isDropped { body = [] } } }
    /// The length from the request's header. Nil if the body is chunked.
    let declaredLength: Int?

    /// Creates a parser for the body that `head` announces. Throws if `Content-Length` and `Transfer-Encoding` are
    /// ambiguous, because a proxy might interpret them differently (request smuggling).
    init(_ head: RequestHead, limit: Int) throws(RequestFault) {
        self.limit = limit
        let lengths = head.headers[values: .contentLength]
        let codings = head.headers[values: .transferEncoding]
        guard codings.isEmpty else {
            guard lengths.isEmpty else {
                throw .malformed("Content-Length and Transfer-Encoding cannot be used together")
            }
            guard codings.count == 1, codings[0].lowercased() == "chunked" else {
                throw .malformed("unsupported Transfer-Encoding; only chunked is supported")
            }
            declaredLength = nil
            state = .chunkHead
            return
        }
        guard let text = lengths.first else {
            declaredLength = 0
            state = .done
            return
        }
        guard lengths.allSatisfy({ $0 == text }), !text.isEmpty, text.utf8.allSatisfy({ (48...57).contains($0) }) else {
            throw .malformed("Content-Length is not a number")
        }
        // A length that overflows `Int` is also too large.
        guard let length = Int(text), length <= limit else { throw .bodyTooLarge }
        declaredLength = length
        state = length == 0 ? .done : .length(length)
    }

    var isDone: Bool { if case .done = state { true } else { false } }

    /// Consumes the body's bytes from the start of `bytes`.
    mutating func parse(_ bytes: inout ArraySlice<UInt8>) throws(RequestFault) {
        while !bytes.isEmpty {
            switch state {
            case .length(let remaining):
                let consumed = consumeBodyBytes(from: &bytes, upTo: remaining)
                state = consumed == remaining ? .done : .length(remaining - consumed)
            case .chunkHead:
                guard let line = try consumeLine(from: &bytes) else { return }
                let digits = line.prefix { $0 != UInt8(ascii: ";") && $0 != 0x20 && $0 != 0x09 }
                guard !digits.isEmpty, digits.count <= 8, digits.allSatisfy(Self.isHexadecimal),
                    let size = Int(String(decoding: digits, as: UTF8.self), radix: 16)
                else { throw .malformed("the chunk size is not a hexadecimal number") }
                guard count + size <= limit else { throw .bodyTooLarge }
                state = size == 0 ? .trailer(0) : .chunk(size)
            case .chunk(let remaining):
                let consumed = consumeBodyBytes(from: &bytes, upTo: remaining)
                state = consumed == remaining ? .chunkEnd : .chunk(remaining - consumed)
            case .chunkEnd:
                guard let line = try consumeLine(from: &bytes) else { return }
                guard line.isEmpty else { throw .malformed("a chunk is longer than its declared size") }
                state = .chunkHead
            case .trailer(let lines):
                guard let line = try consumeLine(from: &bytes) else { return }
                guard lines < 32 else { throw .headerTooLarge }
                state = line.isEmpty ? .done : .trailer(lines + 1)
            case .done: return
            }
        }
    }

    private mutating func consumeBodyBytes(from bytes: inout ArraySlice<UInt8>, upTo limit: Int) -> Int {
        let part = bytes.prefix(limit)
        if !isDropped {
            if body.isEmpty, let declaredLength { body.reserveCapacity(min(declaredLength, 1 << 20)) }
            body.append(contentsOf: part)
        }
        count += part.count
        bytes = bytes.dropFirst(part.count)
        return part.count
    }

    /// Consumes and returns the next line without its CRLF. Returns nil if the line is incomplete.
    private func consumeLine(from bytes: inout ArraySlice<UInt8>) throws(RequestFault) -> ArraySlice<UInt8>? {
        let end = bytes.firstIndex(of: 10) ?? bytes.endIndex
        guard end - bytes.startIndex <= Self.lineBytes else {
            throw .malformed("a chunk size or trailer line is too long")
        }
        guard end < bytes.endIndex else { return nil }
        guard end > bytes.startIndex, bytes[end - 1] == 13 else { throw .malformed("lines must end with CRLF") }
        defer { bytes = bytes[(end + 1)...] }
        return bytes[..<(end - 1)]
    }

    private static func isHexadecimal(_ byte: UInt8) -> Bool {
        (48...57).contains(byte) || (65...70).contains(byte) || (97...102).contains(byte)
    }
}
