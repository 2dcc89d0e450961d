/// Encodes and decodes a value in a message between nodes.
///
/// Describe a new message with `record`, which needs each field only once. The values that are encoded for every task,
/// or stored on disk, have separate methods on `ByteWriter` and `ByteReader`, which the optimizer can specialize.
public struct Codec<Value>: Sendable {
    public let write: @Sendable (inout ByteWriter, Value) -> Void
    /// Decodes a value, and throws only `WireError`. The error is untyped because a closure with a typed error takes
    /// three times the space.
    public let read: @Sendable (inout ByteReader) throws -> Value

    public init(
        _ write: @escaping @Sendable (inout ByteWriter, Value) -> Void,
        _ read: @escaping @Sendable (inout ByteReader) throws -> Value
    ) {
        self.write = write
        self.read = read
    }

    public var optional: Codec<Value?> {
        .init({ $0.writeOptional($1, write) }, { try $0.readBool() ? read(&$0) : nil })
    }

    /// - Parameter name: Names the value in decoding errors, here and in all other codecs.
    public func array(upTo limit: Int, _ name: String) -> Codec<[Value]> {
        .init({ $0.writeArray($1, write) }) { reader in
            try reader.readArray(upTo: limit, name) { reader throws(WireError) in try reader.read(self) }
        }
    }

    /// Returns the codec of another type that is encoded like this one.
    public func map<Other>(
        _ decode: @escaping @Sendable (Value) throws -> Other, encoding encode: @escaping @Sendable (Other) -> Value
    ) -> Codec<Other> {
        .init({ write(&$0, encode($1)) }, { try decode(read(&$0)) })
    }

    public func followed<Next>(by next: Codec<Next>) -> Codec<(Value, Next)> {
        .record { (try $0.next(\.0, self), try $0.next(\.1, next)) }
    }
}

extension Codec where Value: Comparable & Hashable & Sendable {
    /// Encodes the elements in ascending order, so that equal sets have equal bytes.
    public func set(upTo limit: Int, _ name: String) -> Codec<Set<Value>> {
        array(upTo: limit, name).map(Set.init, encoding: { $0.indexSorted() })
    }
}

extension ByteWriter {
    public mutating func write<Value>(_ value: Value, as codec: Codec<Value>) { codec.write(&self, value) }
}

extension ByteReader {
    public mutating func read<Value>(_ codec: Codec<Value>) throws(WireError) -> Value {
        do { return try codec.read(&self) } catch { throw error as? WireError ?? .invalid("\(Value.self)") }
    }
}

// MARK: - Basic values

extension Codec {
    public static var none: Codec<Void> { .init({ _, _ in }, { _ in }) }
    public static var bool: Codec<Bool> { .init({ $0.writeBool($1) }, { try $0.readBool() }) }
    public static var uint8: Codec<UInt8> { .init({ $0.writeUInt8($1) }, { try $0.readUInt8() }) }
    public static var uint16: Codec<UInt16> { .init({ $0.writeUInt16($1) }, { try $0.readUInt16() }) }
    public static var uint32: Codec<UInt32> { .init({ $0.writeUInt32($1) }, { try $0.readUInt32() }) }
    public static var uint64: Codec<UInt64> { .init({ $0.writeUInt64($1) }, { try $0.readUInt64() }) }
    public static var varint: Codec<UInt64> { .init({ $0.writeVarint($1) }, { try $0.readVarint() }) }
    public static var duration: Codec<Duration> { .init({ $0.writeDuration($1) }, { try $0.readDuration() }) }
    public static var timestamp: Codec<Timestamp> { .init({ $0.writeTimestamp($1) }, { try $0.readTimestamp() }) }
    public static var taskID: Codec<TaskID> { .init({ $0.writeTaskID($1) }, { try $0.readTaskID() }) }
    public static var nodeName: Codec<NodeName> { .init({ $0.writeNodeName($1) }, { try $0.readNodeName() }) }
    public static var nodeID: Codec<NodeID> { .init({ $0.writeNodeID($1) }, { try $0.readNodeID() }) }
    public static var memberID: Codec<NodeID> { .init({ $0.writeNodeID($1) }, { try $0.readMemberID() }) }
    public static var loadDigest: Codec<LoadDigest> { .init({ $0.writeLoadDigest($1) }, { try $0.readLoadDigest() }) }

    public static func varint(upTo limit: UInt64, _ name: String) -> Codec<UInt64> {
        .init({ $0.writeVarint($1) }, { try $0.readBoundedVarint(upTo: limit, name) })
    }

    public static func varint32(upTo limit: Int = Int(UInt32.max), _ name: String) -> Codec<UInt32> {
        varint(upTo: UInt64(limit), name).map({ UInt32($0) }, encoding: { UInt64($0) })
    }

    /// A varint that is clamped to `0...limit` when it is encoded.
    public static func count(upTo limit: Int = Int(UInt32.max), _ name: String) -> Codec<Int> {
        varint(upTo: UInt64(limit), name).map({ Int($0) }, encoding: { UInt64(min(max($0, 0), limit)) })
    }

    public static func bytes(upTo limit: Int, _ name: String) -> Codec<[UInt8]> {
        .init({ $0.writeByteString($1) }, { try $0.readByteString(upTo: limit, name) })
    }

    public static func string(upTo limit: Int = Limits.nameBytes, _ name: String) -> Codec<String> {
        .init({ $0.writeString($1) }, { try $0.readString(upTo: limit, name) })
    }

    /// Human-readable text, which is truncated to `limit` bytes when it is encoded.
    public static func text(upTo limit: Int, _ name: String) -> Codec<String> {
        .init({ $0.writeTruncatedString($1, maxBytes: limit) }, { try $0.readString(upTo: limit, name) })
    }
}

extension Codec where Value: RawRepresentable<UInt8> & Sendable {
    public static func enumCase(_ name: String) -> Codec {
        .init({ $0.writeUInt8($1.rawValue) }) { reader in
            guard let value = Value(rawValue: try reader.readUInt8()) else { throw WireError.invalid(name) }
            return value
        }
    }
}
