import ApusPeers
import ApusPrimitives
import ApusWire

/// Encodes and decodes a value in the body of a frame.
///
/// `Wire` defines the byte layouts, and `WireTests` records their golden bytes. A codec gives a layout a name by which
/// calls can refer to it.
struct Codec<Value>: Sendable {
    let write: @Sendable (inout ByteWriter, Value) -> Void
    /// Decodes a value, and throws only `WireError`. The error is untyped because a closure with a typed error takes
    /// three times the space.
    let read: @Sendable (inout ByteReader) throws -> Value

    init(
        _ write: @escaping @Sendable (inout ByteWriter, Value) -> Void,
        _ read: @escaping @Sendable (inout ByteReader) throws -> Value
    ) {
        self.write = write
        self.read = read
    }

    /// Encodes `value` as a frame. Instants in the value are encoded relative to `now`.
    func encode(_ tag: MessageTag, _ value: Value, at now: Instant) -> Frame {
        var writer = ByteWriter(now: now)
        write(&writer, value)
        return Frame(tag.rawValue, writer.bytes)
    }

    /// Decodes the whole body of `frame`. Trailing bytes are an error.
    func decode(_ frame: Frame, at now: Instant) throws(WireError) -> Value {
        var reader = ByteReader(frame.body, now: now)
        do {
            let value = try read(&reader)
            try reader.skipFieldsAndRequireEnd()
            return value
        } catch {
            throw error as? WireError ?? .invalid("\(Value.self)")
        }
    }

    static func array<Element>(of elementCodec: Codec<Element>, upTo maxCount: Int, fieldName: String) -> Codec<
        [Element]
    > {
        Codec<[Element]>({ $0.writeArray($1, elementCodec.write) }) { reader in
            try (0..<reader.readCount(upTo: maxCount, fieldName)).map { _ in try elementCodec.read(&reader) }
        }
    }
}

// Codecs that several features share.
extension Codec {
    static var none: Codec<Void> { .init({ _, _ in }, { _ in }) }
    static var bool: Codec<Bool> { .init({ $0.writeBool($1) }, { try $0.readBool() }) }
    static var number: Codec<UInt64> { .init({ $0.writeUInt64($1) }, { try $0.readUInt64() }) }
    static var taskID: Codec<TaskID> { .init({ $0.writeTaskID($1) }, { try $0.readTaskID() }) }
}
