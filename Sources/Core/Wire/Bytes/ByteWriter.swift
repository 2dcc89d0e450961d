public import ApusPrimitives

/// Encodes values into a byte buffer: fixed-width integers in network byte order, counts and lengths as LEB128, and
/// byte strings with a length prefix.
public struct ByteWriter: Sendable {
    public private(set) var bytes: [UInt8] = []
    /// The instant relative to which ages are written.
    public let now: Instant

    public init(now: Instant = .zero, reserving capacity: Int = 0) {
        self.now = now
        if capacity > 0 { bytes.reserveCapacity(capacity) }
    }

    private mutating func writeFixedWidth<Value: FixedWidthInteger>(_ value: Value) {
        withUnsafeBytes(of: value.bigEndian) { bytes.append(contentsOf: $0) }
    }

    public mutating func writeUInt8(_ value: UInt8) { bytes.append(value) }
    public mutating func writeUInt16(_ value: UInt16) { writeFixedWidth(value) }
    public mutating func writeUInt32(_ value: UInt32) { writeFixedWidth(value) }
    public mutating func writeUInt64(_ value: UInt64) { writeFixedWidth(value) }
    public mutating func writeInt64(_ value: Int64) { writeFixedWidth(UInt64(bitPattern: value)) }
    public mutating func writeBool(_ value: Bool) { bytes.append(value ? 1 : 0) }

    public mutating func writeVarint(_ value: UInt64) {
        var rest = value
        while rest >= 0x80 {
            bytes.append(UInt8(truncatingIfNeeded: rest) | 0x80)
            rest >>= 7
        }
        bytes.append(UInt8(rest))
    }

    public mutating func writeByteString(_ value: some Collection<UInt8>) {
        writeVarint(UInt64(value.count))
        bytes.append(contentsOf: value)
    }

    /// Appends bytes that are already encoded.
    mutating func writeRaw(_ value: [UInt8]) { bytes += value }

    public mutating func writeString(_ value: String) { writeByteString(value.utf8) }

    /// Writes human-readable text, truncated at a character boundary to at most `limit` bytes of UTF-8.
    mutating func writeTruncatedString(_ value: String, upTo limit: Int) {
        var kept = value
        while kept.utf8.count > limit { kept.removeLast() }
        writeString(kept)
    }

    public mutating func writeOptional<Value>(_ value: Value?, _ write: (inout ByteWriter, Value) -> Void) {
        writeBool(value != nil)
        if let value { write(&self, value) }
    }

    public mutating func writeArray<Element>(
        _ values: some Collection<Element>, _ write: (inout ByteWriter, Element) -> Void
    ) {
        writeVarint(UInt64(values.count))
        for value in values { write(&self, value) }
    }

    /// Writes an instant as an age, because the clocks of different processes are not comparable.
    public mutating func writeInstant(_ value: Instant) { writeInt64((now - value).nanoseconds) }

    public mutating func writeDuration(_ value: Duration) { writeInt64(value.nanoseconds) }

    /// Replaces the placeholder byte at `offset` with the number of bytes that follow it. A length above 127 needs more
    /// bytes, and shifts the content.
    mutating func patchLengthPrefix(at offset: Int) {
        var rest = bytes.count - offset - 1
        guard rest >= 0x80 else { return bytes[offset] = UInt8(rest) }
        var length: [UInt8] = []
        while rest >= 0x80 {
            length.append(UInt8(truncatingIfNeeded: rest) | 0x80)
            rest >>= 7
        }
        bytes.replaceSubrange(offset...offset, with: length + [UInt8(rest)])
    }

    /// Overwrites four bytes at `offset`, for example with a length that was unknown when they were written.
    public mutating func patch(uint32 value: UInt32, at offset: Int) {
        withUnsafeBytes(of: value.bigEndian) { source in
            for (index, byte) in source.enumerated() { bytes[offset + index] = byte }
        }
    }
}
