import ApusPeers
import ApusPrimitives
import ApusWire

extension Codec {
    /// Encodes `value` as a frame. Instants in the value are encoded relative to `now`.
    func encode(_ tag: MessageTag, _ value: Value, at now: Instant) -> Frame {
        var writer = ByteWriter(now: now)
        write(&writer, value)
        return Frame(tag.rawValue, writer.bytes)
    }

    /// Decodes the whole body of `frame`. Trailing bytes are an error.
    func decode(_ frame: Frame, at now: Instant) throws(WireError) -> Value {
        var reader = ByteReader(frame.body, now: now)
        let value = try reader.read(self)
        try reader.skipFieldsAndRequireEnd()
        return value
    }
}
