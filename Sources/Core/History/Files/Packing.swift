public import ApusPrimitives

/// Thrown when bytes from a disk or a peer are not a valid `Packer` encoding.
public struct UnpackError: Error, Equatable, Sendable {}

/// A value that is stored in history or archive files, or sent between nodes in requests about those files.
public protocol Packable: Sendable {
    func pack(into packer: inout Packer)
    init(from unpacker: inout Unpacker) throws(UnpackError)
}

extension Packable {
    public var packed: [UInt8] {
        var packer = Packer()
        pack(into: &packer)
        return packer.bytes
    }

    /// Decodes a value. Ignores trailing bytes, because a later release may add fields there.
    public init(packed bytes: [UInt8]) throws(UnpackError) {
        var unpacker = Unpacker(bytes)
        try self.init(from: &unpacker)
    }
}

/// The encoder for history and archive data. Writes integers as LEB128, and strings and sections with a length prefix.
public struct Packer: Sendable {
    public var bytes: [UInt8] = []

    public init() {}

    mutating func writeVarint(_ value: UInt64) {
        var rest = value
        while rest >= 0x80 {
            bytes.append(UInt8(truncatingIfNeeded: rest) | 0x80)
            rest >>= 7
        }
        bytes.append(UInt8(rest))
    }

    mutating func writeSize(_ value: Int) { writeVarint(UInt64(clamping: value)) }
    mutating func writeBool(_ value: Bool) { bytes.append(value ? 1 : 0) }
    mutating func writeTimestamp(_ value: Timestamp) { writeVarint(UInt64(clamping: min(value, .last).milliseconds)) }

    mutating func writeTaskID(_ value: TaskID) {
        withUnsafeBytes(of: (value.high.bigEndian, value.low.bigEndian)) { bytes.append(contentsOf: $0) }
    }

    mutating func writeString(_ value: String) {
        var kept = value.truncatedPrefix(maxBytes: Limits.packedTextBytes)
        writeSize(kept.utf8.count)
        kept.withUTF8 { bytes.append(contentsOf: $0) }
    }

    mutating func writeBytes(_ value: [UInt8]) {
        writeSize(value.count)
        bytes += value
    }

    mutating func writeOptional<Value>(_ value: Value?, _ write: (inout Packer, Value) -> Void) {
        writeBool(value != nil)
        if let value { write(&self, value) }
    }

    mutating func writeArray<Element>(_ values: some Collection<Element>, _ write: (inout Packer, Element) -> Void) {
        writeSize(values.count)
        for value in values { write(&self, value) }
    }

    /// Writes a length-prefixed section, which readers can skip and later releases can extend. The length takes two
    /// bytes, so a section must be smaller than 64 KiB.
    mutating func writeSection(_ write: (inout Packer) -> Void) {
        let offset = bytes.count
        bytes.append(0)
        bytes.append(0)
        write(&self)
        let length = UInt16(clamping: bytes.count - offset - 2)
        (bytes[offset], bytes[offset + 1]) = (UInt8(length & 0xFF), UInt8(length >> 8))
    }
}

/// Decodes the output of a `Packer`. Invalid input never causes a trap, or an allocation out of proportion to the input
/// size.
public struct Unpacker: Sendable {
    let bytes: [UInt8]
    private(set) var position: Int
    private var end: Int

    public init(_ bytes: [UInt8], in range: Range<Int>? = nil) {
        self.bytes = bytes
        position = range?.lowerBound ?? 0
        end = range?.upperBound ?? bytes.count
    }

    var isAtEnd: Bool { position >= end }

    mutating func readByte() throws(UnpackError) -> UInt8 {
        guard position < end else { throw UnpackError() }
        defer { position += 1 }
        return bytes[position]
    }

    mutating func readVarint() throws(UnpackError) -> UInt64 {
        var value: UInt64 = 0
        var shift: UInt64 = 0
        while shift < 64 {
            let next = try readByte()
            value |= UInt64(next & 0x7F) << shift
            if next < 0x80 { return value }
            shift += 7
        }
        throw UnpackError()
    }

    mutating func readSize(upTo limit: Int = 1 << 40) throws(UnpackError) -> Int {
        let value = try readVarint()
        guard value <= limit else { throw UnpackError() }
        return Int(value)
    }

    mutating func readBool() throws(UnpackError) -> Bool { try readByte() != 0 }

    mutating func readTimestamp() throws(UnpackError) -> Timestamp {
        Timestamp(milliseconds: Int64(try readSize(upTo: Int(Limits.lastMillisecond))))
    }

    mutating func skip(_ count: Int) throws(UnpackError) -> Range<Int> {
        guard count <= end - position else { throw UnpackError() }
        defer { position += count }
        return position..<position + count
    }

    mutating func readTaskID() throws(UnpackError) -> TaskID {
        let start = try skip(16).lowerBound
        return bytes.withUnsafeBytes {
            TaskID(
                high: UInt64(bigEndian: $0.loadUnaligned(fromByteOffset: start, as: UInt64.self)),
                low: UInt64(bigEndian: $0.loadUnaligned(fromByteOffset: start + 8, as: UInt64.self)))
        }
    }

    /// Consumes a string without decoding it, and returns its range in `bytes`.
    mutating func readStringRange() throws(UnpackError) -> Range<Int> {
        try skip(try readSize(upTo: Limits.packedTextBytes))
    }

    mutating func readString() throws(UnpackError) -> String {
        let range = try readStringRange()
        guard let text = String(validating: bytes[range], as: UTF8.self) else { throw UnpackError() }
        return text
    }

    mutating func readBytes() throws(UnpackError) -> [UInt8] {
        let range = try skip(try readSize())
        return Array(bytes[range])
    }

    mutating func readOptional<Value>(_ read: (inout Unpacker) throws -> Value) throws(UnpackError) -> Value? {
        guard try readBool() else { return nil }
        do { return try read(&self) } catch { throw UnpackError() }
    }

    /// Reads an array. Each element takes at least one byte, which bounds the element count.
    mutating func readArray<Element>(_ read: (inout Unpacker) throws -> Element) throws(UnpackError) -> [Element] {
        let count = try readSize(upTo: end - position)
        do { return try (0..<count).map { _ in try read(&self) } } catch { throw UnpackError() }
    }

    /// Reads a length-prefixed section, and skips any bytes that `read` does not consume.
    mutating func readSection<Value>(_ read: (inout Unpacker) throws -> Value) throws(UnpackError) -> Value {
        let (low, high) = (try readByte(), try readByte())
        let range = try skip(Int(low) | Int(high) << 8)
        let outer = end
        (position, end) = (range.lowerBound, range.upperBound)
        defer { (position, end) = (range.upperBound, outer) }
        do { return try read(&self) } catch { throw UnpackError() }
    }
}

extension Limits {
    /// The maximum length of a string in history and archive data. No name, key or value of a task is longer.
    public static let packedTextBytes = 1024
}
