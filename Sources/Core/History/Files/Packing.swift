public import ApusPrimitives

/// Bytes from a disk or a peer are not what a `Packer` writes.
public struct Garbled: Error, Equatable, Sendable {}

/// What lies in files of the past, or goes between nodes about them.
public protocol Packable: Sendable {
    func pack(into packer: inout Packer)
    init(from unpacker: inout Unpacker) throws(Garbled)
}

extension Packable {
    public var packed: [UInt8] {
        var packer = Packer()
        pack(into: &packer)
        return packer.bytes
    }

    /// Bytes after the value are skipped: a later version may add fields there.
    public init(packed bytes: [UInt8]) throws(Garbled) {
        var unpacker = Unpacker(bytes)
        try self.init(from: &unpacker)
    }
}

/// Writes numbers as LEB128, and texts and parts behind their lengths.
public struct Packer: Sendable {
    public var bytes: [UInt8] = []

    public init() {}

    mutating func number(_ value: UInt64) {
        var rest = value
        while rest >= 0x80 {
            bytes.append(UInt8(truncatingIfNeeded: rest) | 0x80)
            rest >>= 7
        }
        bytes.append(UInt8(rest))
    }

    mutating func size(_ value: Int) { number(UInt64(clamping: value)) }
    mutating func flag(_ value: Bool) { bytes.append(value ? 1 : 0) }
    mutating func time(_ value: Timestamp) { number(UInt64(clamping: min(value, .last).milliseconds)) }

    mutating func id(_ value: TaskID) {
        withUnsafeBytes(of: (value.high.bigEndian, value.low.bigEndian)) { bytes.append(contentsOf: $0) }
    }

    mutating func text(_ value: String) {
        var kept = value.start(upTo: Limits.pastTextBytes)
        size(kept.utf8.count)
        kept.withUTF8 { bytes.append(contentsOf: $0) }
    }

    mutating func data(_ value: [UInt8]) {
        size(value.count)
        bytes += value
    }

    mutating func optional<Value>(_ value: Value?, _ write: (inout Packer, Value) -> Void) {
        flag(value != nil)
        if let value { write(&self, value) }
    }

    mutating func list<Element>(_ values: some Collection<Element>, _ write: (inout Packer, Element) -> Void) {
        size(values.count)
        for value in values { write(&self, value) }
    }

    /// A part can be skipped, and may grow at its end. Its length takes two bytes, so it has less than 64 KiB.
    mutating func part(_ write: (inout Packer) -> Void) {
        let place = bytes.count
        bytes.append(0)
        bytes.append(0)
        write(&self)
        let length = UInt16(clamping: bytes.count - place - 2)
        (bytes[place], bytes[place + 1]) = (UInt8(length & 0xFF), UInt8(length >> 8))
    }
}

/// Reads what a `Packer` wrote. Nothing traps, and nothing is allocated that the input does not pay for.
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

    mutating func byte() throws(Garbled) -> UInt8 {
        guard position < end else { throw Garbled() }
        defer { position += 1 }
        return bytes[position]
    }

    mutating func number() throws(Garbled) -> UInt64 {
        var value: UInt64 = 0
        var shift: UInt64 = 0
        while shift < 64 {
            let next = try byte()
            value |= UInt64(next & 0x7F) << shift
            if next < 0x80 { return value }
            shift += 7
        }
        throw Garbled()
    }

    mutating func size(upTo limit: Int = 1 << 40) throws(Garbled) -> Int {
        let value = try number()
        guard value <= limit else { throw Garbled() }
        return Int(value)
    }

    mutating func flag() throws(Garbled) -> Bool { try byte() != 0 }

    mutating func time() throws(Garbled) -> Timestamp {
        Timestamp(milliseconds: Int64(try size(upTo: Int(Limits.lastMillisecond))))
    }

    mutating func skip(_ count: Int) throws(Garbled) -> Range<Int> {
        guard count <= end - position else { throw Garbled() }
        defer { position += count }
        return position..<position + count
    }

    mutating func id() throws(Garbled) -> TaskID {
        let start = try skip(16).lowerBound
        return bytes.withUnsafeBytes {
            TaskID(
                high: UInt64(bigEndian: $0.loadUnaligned(fromByteOffset: start, as: UInt64.self)),
                low: UInt64(bigEndian: $0.loadUnaligned(fromByteOffset: start + 8, as: UInt64.self)))
        }
    }

    /// Where the next text lies in `bytes`.
    mutating func textRange() throws(Garbled) -> Range<Int> { try skip(try size(upTo: Limits.pastTextBytes)) }

    mutating func text() throws(Garbled) -> String {
        let range = try textRange()
        guard let text = String(validating: bytes[range], as: UTF8.self) else { throw Garbled() }
        return text
    }

    mutating func data() throws(Garbled) -> [UInt8] {
        let range = try skip(try size())
        return Array(bytes[range])
    }

    mutating func optional<Value>(_ read: (inout Unpacker) throws -> Value) throws(Garbled) -> Value? {
        guard try flag() else { return nil }
        do { return try read(&self) } catch { throw Garbled() }
    }

    /// Each element takes a byte at least.
    mutating func list<Element>(_ read: (inout Unpacker) throws -> Element) throws(Garbled) -> [Element] {
        let count = try size(upTo: end - position)
        do { return try (0..<count).map { _ in try read(&self) } } catch { throw Garbled() }
    }

    /// What `read` leaves of the part is skipped.
    mutating func part<Value>(_ read: (inout Unpacker) throws -> Value) throws(Garbled) -> Value {
        let (low, high) = (try byte(), try byte())
        let range = try skip(Int(low) | Int(high) << 8)
        let outer = end
        (position, end) = (range.lowerBound, range.upperBound)
        defer { (position, end) = (range.upperBound, outer) }
        do { return try read(&self) } catch { throw Garbled() }
    }
}

extension Limits {
    /// One text in the past: no name, key or value of a task is longer.
    public static let pastTextBytes = 1024
}
