/// A 16-byte trace ID.
struct TraceID: Hashable, Sendable {
    var high: UInt64
    var low: UInt64
}

/// The span in which a task was submitted, parsed from a W3C Trace Context `traceparent` value.
struct TraceContext: Hashable, Sendable {
    var trace: TraceID
    var span: UInt64
    /// Whether the originator of the trace sampled it.
    var isSampled: Bool

    /// Parses a `traceparent` value. Returns nil if the value is malformed, which is not an error because a client may
    /// use that metadata key for another purpose.
    init?(_ text: String) {
        let parts = text.utf8.split(separator: UInt8(ascii: "-"), omittingEmptySubsequences: false)
        guard parts.count >= 4, parts.prefix(4).map(\.count) == [2, 32, 16, 2],
            let high = Self.parseHex(parts[1].prefix(16)), let low = Self.parseHex(parts[1].dropFirst(16)),
            let span = Self.parseHex(parts[2]), let flags = Self.parseHex(parts[3]), high | low != 0, span != 0
        else { return nil }
        trace = TraceID(high: high, low: low)
        self.span = span
        isSampled = flags & 1 == 1
    }

    private static func parseHex(_ digits: some Sequence<UInt8>) -> UInt64? {
        var value: UInt64 = 0
        for digit in digits {
            switch digit {
            case 0x30...0x39: value = value << 4 | UInt64(digit - 0x30)
            case 0x61...0x66: value = value << 4 | UInt64(digit - 0x61 + 10)
            default: return nil
            }
        }
        return value
    }
}
