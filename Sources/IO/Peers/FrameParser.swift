import ApusPrimitives

/// What a frame is for.
public enum FrameKind: UInt8, Hashable, Sendable, CaseIterable {
    /// The first frame in both directions.
    case hello = 1
    /// The sender is about to close the link, and is well.
    case goodbye = 2
    /// From the dialler: answer with a response of the same number.
    case request = 3
    case response = 4
    /// From the dialler: no answer.
    case message = 5
}

/// A frame with its envelope:
///
///     u32 length of what follows · u8 kind · u16 tag · u32 number · body
///
/// The number ties a response to its request; it is 0 otherwise, as is the tag of hello and goodbye.
struct Envelope: Hashable, Sendable {
    static let lengthBytes = 4
    /// Kind, tag and number.
    static let headerBytes = 7
    /// What a frame adds to its body.
    static let overheadBytes = lengthBytes + headerBytes
    static let maxBodyBytes = Limits.frameBytes - headerBytes

    var kind: FrameKind
    var number: UInt32
    var frame: Frame
}

extension Frame {
    /// What the frame takes on the wire.
    var queuedBytes: Int { Envelope.overheadBytes + body.count }
}

extension [UInt8] {
    mutating func write(_ kind: FrameKind, number: UInt32, _ frame: Frame) {
        let length = UInt32(Envelope.headerBytes + frame.body.count)
        appendBigEndian(length)
        append(kind.rawValue)
        append(UInt8(truncatingIfNeeded: frame.tag >> 8))
        append(UInt8(truncatingIfNeeded: frame.tag))
        appendBigEndian(number)
        append(contentsOf: frame.body)
    }

    private mutating func appendBigEndian(_ value: UInt32) {
        for shift in [24, 16, 8, 0] as [UInt32] { append(UInt8(truncatingIfNeeded: value >> shift)) }
    }
}

/// Cuts a stream of bytes into frames. Input is untrusted: a length is judged before anything is kept for it, and a
/// frame occupies memory only as its bytes arrive.
struct FrameParser {
    /// More than this is given back when it is empty: a long frame may have been the only one for hours.
    private static let retainedCapacity = 64 << 10

    /// Frames may be this long until the other side has said who it is.
    var limit = Limits.helloBytes
    private var buffer: [UInt8] = []
    /// Before it everything is taken.
    private var start = 0

    /// Bytes that wait for the rest of their frame.
    var bufferedBytes: Int { buffer.count - start }

    mutating func append(_ bytes: UnsafeRawBufferPointer) {
        if start > 0 {
            buffer.removeSubrange(..<start)
            start = 0
        }
        buffer.append(contentsOf: bytes)
    }

    /// The next whole frame, or nil if more bytes are needed. After an error the stream cannot be read on.
    mutating func next() throws(Violation) -> Envelope? {
        guard bufferedBytes >= Envelope.lengthBytes else { return nil }
        let length = integer(at: start)
        guard length >= Envelope.headerBytes, length <= limit else { throw .frameLength(length) }
        guard bufferedBytes > Envelope.lengthBytes else { return nil }
        let code = buffer[start + Envelope.lengthBytes]
        guard let kind = FrameKind(rawValue: code) else { throw .unknownKind(code) }
        let end = start + Envelope.lengthBytes + Int(length)
        guard buffer.count >= end else { return nil }
        let tag = UInt16(buffer[start + 5]) << 8 | UInt16(buffer[start + 6])
        let number = integer(at: start + 7)
        let body = Array(buffer[start + Envelope.overheadBytes..<end])
        start = end
        if start == buffer.count {
            buffer.removeAll(keepingCapacity: buffer.capacity <= Self.retainedCapacity)
            start = 0
        }
        return Envelope(kind: kind, number: number, frame: Frame(tag, body))
    }

    private func integer(at index: Int) -> UInt32 {
        buffer.withUnsafeBytes { UInt32(bigEndian: $0.loadUnaligned(fromByteOffset: index, as: UInt32.self)) }
    }
}
