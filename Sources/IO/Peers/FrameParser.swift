import ApusPrimitives

/// The role of a frame in the link protocol.
public enum FrameKind: UInt8, Hashable, Sendable, CaseIterable {
    /// The handshake frame, which each side sends first.
    case hello = 1
    /// The sender is closing the link deliberately and has not crashed.
    case goodbye = 2
    /// A request from the side that opened the connection. The response carries the same request number.
    case request = 3
    case response = 4
    /// A one-way message from the side that opened the connection.
    case message = 5
}

/// A frame with its wire header:
///
///     u32 length of what follows · u8 kind · u16 tag · u32 number · body
///
/// The number matches a response to its request, and is 0 for other kinds. The tag is 0 for hello and goodbye frames.
struct Envelope: Hashable, Sendable {
    static let lengthBytes = 4
    /// The size of the kind, tag and number fields.
    static let headerBytes = 7
    /// The bytes that a frame needs in addition to its body.
    static let overheadBytes = lengthBytes + headerBytes
    static let maxBodyBytes = Limits.frameBytes - headerBytes

    var kind: FrameKind
    var number: UInt32
    var frame: Frame
}

extension Frame {
    /// The frame's size on the wire.
    var queuedBytes: Int { Envelope.overheadBytes + body.count }
}

extension [UInt8] {
    mutating func appendEncodedFrame(kind: FrameKind, requestNumber: UInt32, _ frame: Frame) {
        let length = UInt32(Envelope.headerBytes + frame.body.count)
        appendBigEndian(length)
        append(kind.rawValue)
        append(UInt8(truncatingIfNeeded: frame.tag >> 8))
        append(UInt8(truncatingIfNeeded: frame.tag))
        appendBigEndian(requestNumber)
        append(contentsOf: frame.body)
    }

    private mutating func appendBigEndian(_ value: UInt32) {
        for shift in [24, 16, 8, 0] as [UInt32] { append(UInt8(truncatingIfNeeded: value >> shift)) }
    }
}

/// Splits a byte stream into frames. The input is untrusted, so a length is validated before any memory is reserved,
/// and a frame uses memory only as its bytes arrive.
struct FrameParser {
    /// The largest capacity that the buffer keeps once it is empty. A larger buffer is freed, because the next large
    /// frame may not arrive for hours.
    private static let retainedCapacity = 64 << 10

    /// The maximum frame length in bytes. The limit is small until the peer has identified itself.
    var limit = Limits.helloBytes
    private var buffer: [UInt8] = []
    /// The offset of the first unparsed byte in `buffer`.
    private var start = 0

    /// The bytes that have been received but not yet returned as frames.
    var bufferedBytes: Int { buffer.count - start }

    mutating func append(_ bytes: UnsafeRawBufferPointer) {
        if start > 0 {
            buffer.removeSubrange(..<start)
            start = 0
        }
        buffer.append(contentsOf: bytes)
    }

    /// Returns the next complete frame, or nil if more bytes are needed. After an error, the stream is unusable.
    mutating func nextFrame() throws(Violation) -> Envelope? {
        guard bufferedBytes >= Envelope.lengthBytes else { return nil }
        let length = bigEndianUInt32(at: start)
        guard length >= Envelope.headerBytes, length <= limit else { throw .frameLength(length) }
        guard bufferedBytes > Envelope.lengthBytes else { return nil }
        let code = buffer[start + Envelope.lengthBytes]
        guard let kind = FrameKind(rawValue: code) else { throw .unknownKind(code) }
        let end = start + Envelope.lengthBytes + Int(length)
        guard buffer.count >= end else { return nil }
        let tag = UInt16(buffer[start + 5]) << 8 | UInt16(buffer[start + 6])
        let number = bigEndianUInt32(at: start + 7)
        let body = Array(buffer[start + Envelope.overheadBytes..<end])
        start = end
        if start == buffer.count {
            buffer.removeAll(keepingCapacity: buffer.capacity <= Self.retainedCapacity)
            start = 0
        }
        return Envelope(kind: kind, number: number, frame: Frame(tag, body))
    }

    private func bigEndianUInt32(at offset: Int) -> UInt32 {
        buffer.withUnsafeBytes { UInt32(bigEndian: $0.loadUnaligned(fromByteOffset: offset, as: UInt32.self)) }
    }
}
