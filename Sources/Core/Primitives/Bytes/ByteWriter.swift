/// Encodes values into a byte buffer: fixed-width integers in network byte order, counts and lengths as LEB128, and
/// byte strings with a length prefix.
///
/// The basic operations are `@inlinable`, because codecs in other modules call them for every field of every task.
///
/// Each encoded type adds its `writeContent` method in an extension, next to its decoder. The extensions in other
/// modules cannot access the buffer.
public struct ByteWriter: Sendable {
    @usableFromInline var buffer: [UInt8] = []
    /// The current time on this process's clock. Instants are encoded as their age at this time.
    public let now: Instant

    @inlinable public init(now: Instant = .zero, reserving capacity: Int = 0) {
        self.now = now
        if capacity > 0 { buffer.reserveCapacity(capacity) }
    }

    /// The encoded output.
    @inlinable public var bytes: [UInt8] { buffer }

    @inlinable mutating func writeFixedWidth<Value: FixedWidthInteger>(_ value: Value) {
        withUnsafeBytes(of: value.bigEndian) { buffer.append(contentsOf: $0) }
    }

    @inlinable public mutating func writeUInt8(_ value: UInt8) { buffer.append(value) }
    @inlinable public mutating func writeUInt16(_ value: UInt16) { writeFixedWidth(value) }
    @inlinable public mutating func writeUInt32(_ value: UInt32) { writeFixedWidth(value) }
    @inlinable public mutating func writeUInt64(_ value: UInt64) { writeFixedWidth(value) }
    @inlinable public mutating func writeInt64(_ value: Int64) { writeFixedWidth(UInt64(bitPattern: value)) }
    @inlinable public mutating func writeBool(_ value: Bool) { buffer.append(value ? 1 : 0) }

    @inlinable public mutating func writeVarint(_ value: UInt64) {
        var rest = value
        while rest >= 0x80 {
            buffer.append(UInt8(truncatingIfNeeded: rest) | 0x80)
            rest >>= 7
        }
        buffer.append(UInt8(rest))
    }

    @inlinable public mutating func writeByteString(_ value: some Collection<UInt8>) {
        writeVarint(UInt64(value.count))
        buffer.append(contentsOf: value)
    }

    /// Appends bytes that are already encoded.
    @inlinable public mutating func writeRaw(_ value: [UInt8]) { buffer += value }

    public mutating func writeString(_ value: String) {
        var value = value
        value.withUTF8 { writeByteString($0) }
    }

    /// Writes human-readable text, truncated at a character boundary to at most `limit` bytes of UTF-8.
    public mutating func writeTruncatedString(_ value: String, maxBytes limit: Int) {
        var kept = value
        while kept.utf8.count > limit { kept.removeLast() }
        writeString(kept)
    }

    @inlinable public mutating func writeOptional<Value>(
        _ value: Value?, _ writeContent: (inout ByteWriter, Value) -> Void
    ) {
        writeBool(value != nil)
        if let value { writeContent(&self, value) }
    }

    @inlinable public mutating func writeArray<Element>(
        _ values: some Collection<Element>, _ writeContent: (inout ByteWriter, Element) -> Void
    ) {
        writeVarint(UInt64(values.count))
        for value in values { writeContent(&self, value) }
    }

    /// Writes an instant as an age, because the clocks of different processes are not comparable.
    @inlinable public mutating func writeInstant(_ value: Instant) { writeInt64((now - value).nanoseconds) }

    @inlinable public mutating func writeDuration(_ value: Duration) { writeInt64(value.nanoseconds) }

    /// Replaces the placeholder byte at `offset` with the number of bytes that follow it. A length above 127 needs more
    /// than one byte, so the content is then shifted.
    @usableFromInline mutating func fillInLengthPrefix(atOffset offset: Int) {
        var rest = buffer.count - offset - 1
        guard rest >= 0x80 else { return buffer[offset] = UInt8(rest) }
        withUnsafeTemporaryAllocation(of: UInt8.self, capacity: 10) { length in
            var count = 0
            while rest >= 0x80 {
                length[count] = UInt8(truncatingIfNeeded: rest) | 0x80
                (count, rest) = (count + 1, rest >> 7)
            }
            length[count] = UInt8(rest)
            buffer.replaceSubrange(offset..<offset + 1, with: UnsafeBufferPointer(rebasing: length[...count]))
        }
    }

    /// Writes a section, which readers can skip and later releases can extend. Its length prefix is two little-endian
    /// bytes, so the content must be smaller than 64 KiB.
    @inlinable public mutating func writeSection(_ writeContent: (inout ByteWriter) -> Void) {
        let offset = buffer.count
        writeUInt16(0)
        writeContent(&self)
        let length = UInt16(clamping: buffer.count - offset - 2)
        (buffer[offset], buffer[offset + 1]) = (UInt8(length & 0xFF), UInt8(length >> 8))
    }

    /// Overwrites the four bytes at `offset` with `value`, for example to fill in a length that was not known earlier.
    public mutating func overwriteUInt32(_ value: UInt32, atOffset offset: Int) {
        withUnsafeBytes(of: value.bigEndian) { source in
            for (index, byte) in source.enumerated() { buffer[offset + index] = byte }
        }
    }
}
