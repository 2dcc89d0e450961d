/// Parses the WebSocket frames that a client sends (RFC 6455). Supports only what this server needs: short text
/// messages and control frames.
public struct WebSocketParser: Sendable {
    public enum Message: Hashable, Sendable {
        case text([UInt8])
        case ping([UInt8])
        /// A close frame, with its status code if present.
        case close(UInt16?)
    }

    /// A protocol violation, identified by the status code with which the connection is closed.
    public struct Violation: Error, Hashable {
        public let code: UInt16

        public static let protocolError = Violation(code: 1002)
        public static let unsupported = Violation(code: 1003)
        public static let notText = Violation(code: 1007)
        public static let tooLong = Violation(code: 1009)
    }

    /// The maximum size of a message, in bytes.
    public static let limit = 4096

    private var input: [UInt8] = []
    /// The bytes received so far of a fragmented text message. Nil if no fragmented message is in progress.
    private var text: [UInt8]?

    public init() {}

    /// Consumes `bytes` and returns the messages that are now complete. Pong frames are discarded.
    public mutating func parse(_ bytes: some Sequence<UInt8>) throws(Violation) -> [Message] {
        input.append(contentsOf: bytes)
        var messages: [Message] = []
        while let frame = try nextFrame() {
            if let message = try assembleMessage(from: frame) { messages.append(message) }
        }
        return messages
    }

    private struct Frame {
        var isFinal: Bool
        var opcode: UInt8
        var payload: [UInt8]
    }

    private mutating func nextFrame() throws(Violation) -> Frame? {
        guard input.count >= 2 else { return nil }
        // The reserved bits must be zero because no extension was negotiated, and clients must mask their frames.
        guard input[0] & 0x70 == 0, input[1] & 0x80 != 0 else { throw .protocolError }
        let lengthField = Int(input[1] & 0x7F)
        let isControl = input[0] & 0x08 != 0
        guard !isControl || lengthField <= 125 && input[0] & 0x80 != 0 else { throw .protocolError }
        guard lengthField != 127 else { throw .tooLong }
        let start = lengthField == 126 ? 4 : 2
        guard input.count >= start else { return nil }
        let length = lengthField == 126 ? Int(input[2]) << 8 | Int(input[3]) : lengthField
        guard length <= Self.limit else { throw .tooLong }
        guard input.count >= start + 4 + length else { return nil }
        let mask = input[start..<start + 4]
        let payload = input[(start + 4)..<(start + 4 + length)].enumerated().map { offset, byte in
            byte ^ mask[start + offset % 4]
        }
        let frame = Frame(isFinal: input[0] & 0x80 != 0, opcode: input[0] & 0x0F, payload: payload)
        input.removeFirst(start + 4 + length)
        return frame
    }

    private mutating func assembleMessage(from frame: Frame) throws(Violation) -> Message? {
        switch frame.opcode {
        case 0, 1:
            guard (frame.opcode == 0) == (text != nil) else { throw .protocolError }
            let whole = (text ?? []) + frame.payload
            guard whole.count <= Self.limit else { throw .tooLong }
            text = frame.isFinal ? nil : whole
            guard frame.isFinal else { return nil }
            guard String(validating: whole, as: UTF8.self) != nil else { throw .notText }
            return .text(whole)
        case 2: throw .unsupported
        case 8:
            guard frame.payload.count != 1 else { throw .protocolError }
            return .close(frame.payload.isEmpty ? nil : UInt16(frame.payload[0]) << 8 | UInt16(frame.payload[1]))
        case 9: return .ping(frame.payload)
        case 10: return nil
        default: throw .protocolError
        }
    }
}

/// Encodes the frames that the server sends. They are never masked or fragmented.
public enum WebSocketFrame {
    public static func text(_ payload: some Collection<UInt8>) -> [UInt8] { encodeFrame(opcode: 1, payload: payload) }
    public static func ping() -> [UInt8] { encodeFrame(opcode: 9, payload: []) }
    public static func pong(_ payload: [UInt8]) -> [UInt8] { encodeFrame(opcode: 10, payload: payload) }
    public static func close(statusCode code: UInt16) -> [UInt8] {
        encodeFrame(opcode: 8, payload: [UInt8(code >> 8), UInt8(code & 0xFF)])
    }

    private static func encodeFrame(opcode: UInt8, payload: some Collection<UInt8>) -> [UInt8] {
        let count = payload.count
        var bytes: [UInt8] = [0x80 | opcode]
        bytes.reserveCapacity(count + 10)
        if count < 126 {
            bytes.append(UInt8(count))
        } else if count < 1 << 16 {
            bytes += [126, UInt8(count >> 8), UInt8(count & 0xFF)]
        } else {
            bytes.append(127)
            for shift in stride(from: 56, through: 0, by: -8) {
                bytes.append(UInt8(truncatingIfNeeded: count >> shift))
            }
        }
        bytes.append(contentsOf: payload)
        return bytes
    }
}
