public import ApusPrimitives

/// The reason why bytes from a peer or a disk cannot be decoded.
public enum WireError: Error, Equatable, Sendable {
    /// The input ends in the middle of a value.
    case truncated
    /// The named field has an invalid value.
    case invalid(String)
    /// A count or length in the named field exceeds its limit.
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
        case .invalid(let field): "invalid \(field)"
        case .tooLarge(let field): "limit exceeded for \(field)"
        case .trailingBytes(let count): "\(count) unexpected trailing \(count == 1 ? "byte" : "bytes")"
        case .unknownField(let number): "unknown required field \(number)"
        }
    }
}

/// Decodes the output of a `ByteWriter`. The input is untrusted, so every read is checked. Invalid input throws, and
/// never causes a trap or an allocation out of proportion to the input size.
public struct ByteReader: Sendable {
    private let bytes: ArraySlice<UInt8>
    var position: Int
    /// The instant to which ages are rebased.
    public let now: Instant
    /// The format version of the input. Network messages always have the current version; see `Format`.
    let format: UInt16

    #if DEBUG
    /// The size-limited regions read so far, for tests. Nil disables recording.
    package var boundedRegions: [BoundedRegion]?
    #endif

    public init(_ bytes: ArraySlice<UInt8>, now: Instant, format: UInt16 = Format.current) {
        self.bytes = bytes
        self.position = bytes.startIndex
        self.now = now
        self.format = format
    }

    public init(_ bytes: [UInt8], now: Instant = .zero) { self.init(bytes[...], now: now) }

    public var remaining: Int { bytes.endIndex - position }

    func slice(_ range: Range<Int>) -> ArraySlice<UInt8> { bytes[range] }

    private mutating func readFixedWidth<Value: FixedWidthInteger>(_: Value.Type) throws(WireError) -> Value {
        let size = MemoryLayout<Value>.size
        guard remaining >= size else { throw .truncated }
        var value: Value = 0
        for index in position..<position + size { value = value << 8 | Value(truncatingIfNeeded: bytes[index]) }
        position += size
        return value
    }

    public mutating func readUInt8() throws(WireError) -> UInt8 {
        guard position < bytes.endIndex else { throw .truncated }
        defer { position += 1 }
        return bytes[position]
    }
    public mutating func readUInt16() throws(WireError) -> UInt16 { try readFixedWidth(UInt16.self) }
    public mutating func readUInt32() throws(WireError) -> UInt32 { try readFixedWidth(UInt32.self) }
    public mutating func readUInt64() throws(WireError) -> UInt64 { try readFixedWidth(UInt64.self) }
    public mutating func readInt64() throws(WireError) -> Int64 { Int64(bitPattern: try readFixedWidth(UInt64.self)) }

    public mutating func readBool() throws(WireError) -> Bool {
        switch try readUInt8() {
        case 0: false
        case 1: true
        default: throw .invalid("bool")
        }
    }

    /// Reads a LEB128 integer of at most 10 bytes. Only the shortest encoding is valid.
    public mutating func readVarint() throws(WireError) -> UInt64 {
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

    /// Reads a length or count of at most `limit`. Each counted item takes at least one byte, so the value must not
    /// exceed the remaining input.
    public mutating func readCount(upTo limit: Int, _ field: String) throws(WireError) -> Int {
        let value = try readVarint()
        guard value <= UInt64(limit) else { throw .tooLarge(field) }
        guard value <= UInt64(remaining) else { throw .truncated }
        return Int(value)  // Holds: `value` is at most `remaining`.
    }

    public mutating func readByteString(upTo limit: Int, _ field: String) throws(WireError) -> [UInt8] {
        let start = position
        let length = try readCount(upTo: limit, field)
        recordBoundedRegion(.text, field, limit, from: start, position..<position + length)
        defer { position += length }
        return Array(bytes[position..<position + length])
    }

    /// Reads a length-prefixed string, and rejects invalid UTF-8.
    public mutating func readString(upTo limit: Int, _ field: String) throws(WireError) -> String {
        let start = position
        let length = try readCount(upTo: limit, field)
        recordBoundedRegion(.text, field, limit, from: start, position..<position + length)
        defer { position += length }
        guard let text = String(validating: bytes[position..<position + length], as: UTF8.self) else {
            throw .invalid(field)
        }
        return text
    }

    public mutating func readOptional<Value>(
        _ read: (inout ByteReader) throws(WireError) -> Value
    ) throws(WireError) -> Value? {
        try readBool() ? try read(&self) : nil
    }

    public mutating func readArray<Element>(
        upTo limit: Int, _ field: String, _ read: (inout ByteReader) throws(WireError) -> Element
    ) throws(WireError) -> [Element] {
        let start = position
        let count = try readCount(upTo: limit, field)
        let first = position
        var last = position
        var elements: [Element] = []
        for _ in 0..<count {
            last = position
            elements.append(try read(&self))
        }
        recordBoundedRegion(.list(last: last), field, limit, from: start, first..<position)
        return elements
    }

    /// Reads an age, and converts it to an instant on this process's clock.
    public mutating func readInstant() throws(WireError) -> Instant { now - .nanoseconds(try readInt64()) }

    public mutating func readDuration() throws(WireError) -> Duration { .nanoseconds(try readInt64()) }
}
