/// The reason why bytes from a peer or a disk cannot be decoded.
public enum WireError: Error, Equatable, Sendable {
    /// The input ends in the middle of a value.
    case truncated
    /// A field has an invalid value. The string is the field's name.
    case invalid(String)
    /// A field's count or length exceeds its limit. The string is the field's name.
    case tooLarge(String)
    /// Bytes remain after the last field.
    case trailingBytes(Int)
    /// The value has a required field with this number, which a later release added and this release cannot read.
    case unknownField(UInt64)
}

extension WireError: CustomStringConvertible {
    public var description: String {
        switch self {
        case .truncated: "truncated data"
        case .invalid(let fieldName): "invalid \(fieldName)"
        case .tooLarge(let fieldName): "limit exceeded for \(fieldName)"
        case .trailingBytes(let count): "\(count) unexpected trailing \(count == 1 ? "byte" : "bytes")"
        case .unknownField(let number): "unknown required field \(number)"
        }
    }
}

/// Decodes the output of a `ByteWriter`. The input is untrusted, so every read is checked. Invalid input throws, and
/// never causes a trap or an allocation out of proportion to the input size.
///
/// The basic operations are `@inlinable`, because codecs in other modules call them for every field of every task.
///
/// Each encoded type adds its `readValue` method in an extension, next to its encoder. The extensions in other modules
/// can advance the position only through checked reads.
public struct ByteReader: Sendable {
    @usableFromInline let bytes: ArraySlice<UInt8>
    @usableFromInline var position: Int
    /// The current time on this process's clock. Instants are encoded as ages, and are decoded relative to this time.
    public let now: Instant
    /// The format version of the input. Network messages always have the current version; see `Format`.
    public let format: UInt16

    #if DEBUG
    /// The size-limited regions read so far, for tests. Nil disables recording.
    package var boundedRegions: [BoundedRegion]?
    #endif

    public init(_ bytes: ArraySlice<UInt8>, now: Instant = .zero, format: UInt16 = Format.current) {
        self.bytes = bytes
        self.position = bytes.startIndex
        self.now = now
        self.format = format
    }

    public init(_ bytes: [UInt8], now: Instant = .zero) { self.init(bytes[...], now: now) }

    @inlinable public var remaining: Int { bytes.endIndex - position }

    /// The index of the next unread byte in the input.
    @inlinable public var offset: Int { position }

    /// Returns the bytes that were read since `offset` had the given value.
    public func bytes(since start: Int) -> ArraySlice<UInt8> { bytes[start..<position] }

    /// Consumes `count` bytes without decoding them, and returns their indices in the input. `count` must not be
    /// negative.
    @inlinable public mutating func skip(byteCount count: Int) throws(WireError) -> Range<Int> {
        guard remaining >= count else { throw .truncated }
        defer { position += count }
        return position..<position + count
    }

    @inlinable mutating func readFixedWidth<Value: FixedWidthInteger & BitwiseCopyable>(_: Value.Type) throws(WireError)
        -> Value
    {
        let start = try skip(byteCount: MemoryLayout<Value>.size).lowerBound - bytes.startIndex  // Holds: in bounds.
        return Value(bigEndian: bytes.withUnsafeBytes { $0.loadUnaligned(fromByteOffset: start, as: Value.self) })
    }

    @inlinable public mutating func readUInt8() throws(WireError) -> UInt8 {
        guard position < bytes.endIndex else { throw .truncated }
        defer { position += 1 }
        return bytes[position]
    }
    @inlinable public mutating func readUInt16() throws(WireError) -> UInt16 { try readFixedWidth(UInt16.self) }
    @inlinable public mutating func readUInt32() throws(WireError) -> UInt32 { try readFixedWidth(UInt32.self) }
    @inlinable public mutating func readUInt64() throws(WireError) -> UInt64 { try readFixedWidth(UInt64.self) }
    @inlinable public mutating func readInt64() throws(WireError) -> Int64 {
        Int64(bitPattern: try readFixedWidth(UInt64.self))
    }

    @inlinable public mutating func readBool() throws(WireError) -> Bool {
        switch try readUInt8() {
        case 0: false
        case 1: true
        default: throw .invalid("bool")
        }
    }

    /// Reads a LEB128 integer of at most 10 bytes. Only the shortest encoding is valid.
    @inlinable public mutating func readVarint() throws(WireError) -> UInt64 {
        var value: UInt64 = 0
        var shift: UInt64 = 0
        while true {
            let byte = try readUInt8()
            guard shift < 63 || byte <= 1 else { throw .invalid("varint") }
            value |= UInt64(byte & 0x7F) << shift
            if byte & 0x80 == 0 {
                guard byte != 0 || shift == 0 else { throw .invalid("varint") }
                return value
            }
            shift += 7
            guard shift <= 63 else { throw .invalid("varint") }
        }
    }

    /// Reads a varint that must fit in 32 bits.
    public mutating func readVarint32(_ fieldName: String) throws(WireError) -> UInt32 {
        guard let value = UInt32(exactly: try readVarint()) else { throw .invalid(fieldName) }
        return value
    }

    /// Reads a varint, and throws if it exceeds `limit`.
    public mutating func readBoundedVarint(upTo limit: UInt64, _ fieldName: String) throws(WireError) -> UInt64 {
        let start = position
        let value = try readVarint()
        guard value <= limit else { throw .tooLarge(fieldName) }
        recordBoundedRegion(
            .number, fieldName: fieldName, limit: limit, headOffset: start, bodyRange: position..<position)
        return value
    }

    /// Reads a length or an element count, and throws if it exceeds `limit`. Also throws if it exceeds the number of
    /// remaining bytes, because each element takes at least one byte.
    @inlinable public mutating func readCount(upTo limit: Int, _ fieldName: String) throws(WireError) -> Int {
        let value = try readVarint()
        guard value <= UInt64(limit) else { throw .tooLarge(fieldName) }
        guard value <= UInt64(remaining) else { throw .truncated }
        return Int(value)  // Holds: `value` is at most `remaining`.
    }

    public mutating func readByteString(upTo limit: Int, _ fieldName: String) throws(WireError) -> [UInt8] {
        let start = position
        let length = try readCount(upTo: limit, fieldName)
        recordBoundedRegion(
            .text, fieldName: fieldName, limit: limit, headOffset: start, bodyRange: position..<position + length)
        defer { position += length }
        return Array(bytes[position..<position + length])
    }

    /// Reads a length-prefixed string, and rejects invalid UTF-8.
    public mutating func readString(upTo limit: Int, _ fieldName: String) throws(WireError) -> String {
        let start = position
        let length = try readCount(upTo: limit, fieldName)
        recordBoundedRegion(
            .text, fieldName: fieldName, limit: limit, headOffset: start, bodyRange: position..<position + length)
        defer { position += length }
        let text = bytes[position..<position + length].withUnsafeBufferPointer { utf8 in
            // Most strings are ASCII names, and `String(validating:as:)` is not specialized for UTF-8.
            utf8.allSatisfy { $0 < 0x80 }
                ? String(decoding: utf8, as: UTF8.self) : String(validating: utf8, as: UTF8.self)
        }
        guard let text else { throw .invalid(fieldName) }
        return text
    }

    @inlinable public mutating func readOptional<Value>(
        _ readValue: (inout ByteReader) throws(WireError) -> Value
    ) throws(WireError) -> Value? {
        try readBool() ? try readValue(&self) : nil
    }

    @inlinable public mutating func readArray<Element>(
        upTo limit: Int, _ fieldName: String, _ readValue: (inout ByteReader) throws(WireError) -> Element
    ) throws(WireError) -> [Element] {
        let start = position
        let count = try readCount(upTo: limit, fieldName)
        let first = position
        var last = position
        var elements: [Element] = []
        for _ in 0..<count {
            last = position
            elements.append(try readValue(&self))
        }
        recordBoundedRegion(
            .list(last: last), fieldName: fieldName, limit: limit, headOffset: start, bodyRange: first..<position)
        return elements
    }

    /// Consumes a section that `ByteWriter.writeSection` wrote, and returns a reader for its content.
    @inlinable public mutating func readSection() throws(WireError) -> ByteReader {
        let (low, high) = (try readUInt8(), try readUInt8())
        let content = try skip(byteCount: Int(low) | Int(high) << 8)  // Holds: both values are single bytes.
        return ByteReader(bytes[content], now: now, format: format)
    }

    /// Reads an instant that was encoded as an age, and converts it to this process's clock.
    @inlinable public mutating func readInstant() throws(WireError) -> Instant { now - (try readDuration()) }

    @inlinable public mutating func readDuration() throws(WireError) -> Duration {
        Duration(wholeNanoseconds: try readInt64())
    }
}

// Shorthands for `readOptional` and `readArray`. Swift does not infer a closure's typed `throws`, so every direct call
// of those two methods would have to write out the closure's error type.

extension ByteReader {
    public mutating func readOptionalDuration() throws(WireError) -> Duration? {
        try readBool() ? try readDuration() : nil
    }

    public mutating func readOptionalInstant() throws(WireError) -> Instant? {
        try readBool() ? try readInstant() : nil
    }

    public mutating func readOptionalTimestamp() throws(WireError) -> Timestamp? {
        try readBool() ? try readTimestamp() : nil
    }

    public mutating func readOptionalTaskID() throws(WireError) -> TaskID? {
        try readBool() ? try readTaskID() : nil
    }

    public mutating func readOptionalNodeName() throws(WireError) -> NodeName? {
        try readBool() ? try readNodeName() : nil
    }

    public mutating func readOptionalVarint32(_ fieldName: String) throws(WireError) -> UInt32? {
        try readBool() ? try readVarint32(fieldName) : nil
    }

    public mutating func readOptionalBoundedVarint(upTo limit: UInt64, _ fieldName: String) throws(WireError) -> UInt64?
    {
        try readBool() ? try readBoundedVarint(upTo: limit, fieldName) : nil
    }

    public mutating func readOptionalString(upTo limit: Int, _ fieldName: String) throws(WireError) -> String? {
        try readBool() ? try readString(upTo: limit, fieldName) : nil
    }

    public mutating func readOptionalByteString(upTo limit: Int, _ fieldName: String) throws(WireError) -> [UInt8]? {
        try readBool() ? try readByteString(upTo: limit, fieldName) : nil
    }

    public mutating func readTaskIDs(upTo limit: Int, _ fieldName: String) throws(WireError) -> [TaskID] {
        try readArray(upTo: limit, fieldName) { reader throws(WireError) in try reader.readTaskID() }
    }

    public mutating func readNodeNames(upTo limit: Int, _ fieldName: String) throws(WireError) -> [NodeName] {
        try readArray(upTo: limit, fieldName) { reader throws(WireError) in try reader.readNodeName() }
    }

    /// Reads at most `limit` strings of at most `maxBytes` bytes each.
    public mutating func readStrings(
        upTo limit: Int, _ fieldName: String, eachUpTo maxBytes: Int, _ elementFieldName: String
    ) throws(WireError) -> [String] {
        try readArray(upTo: limit, fieldName) { reader throws(WireError) in
            try reader.readString(upTo: maxBytes, elementFieldName)
        }
    }
}
