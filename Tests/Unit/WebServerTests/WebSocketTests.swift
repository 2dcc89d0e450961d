import ApusPrimitives
import Testing

@testable import ApusWebServer

/// Tests complete, fragmented and invalid WebSocket frames.
@Suite struct WebSocketTests {
    private static func makeFrame(
        _ first: UInt8, _ payload: [UInt8], mask: [UInt8] = [1, 2, 3, 4], isMasked: Bool = true
    ) -> [UInt8] {
        let length: [UInt8] =
            payload.count < 126
            ? [UInt8(payload.count)] : [126, UInt8(payload.count >> 8), UInt8(payload.count & 0xFF)]
        var bytes = [first] + length
        guard isMasked else { return bytes + payload }
        bytes[1] |= 0x80
        return bytes + mask + payload.enumerated().map { $1 ^ mask[$0 % 4] }
    }

    private static func violationCode(_ bytes: [UInt8]) -> UInt16? {
        var parser = WebSocketParser()
        do throws(WebSocketParser.Violation) {
            _ = try parser.parse(bytes)
            return nil
        } catch {
            return error.code
        }
    }

    /// The parser receives the bytes in chunks of random size.
    @Test(arguments: 0..<50 as Range<UInt64>) func fragmentedMessagesAreReassembled(seed: UInt64) throws {
        var random = SeededGenerator(seed: seed)
        var expected: [WebSocketParser.Message] = []
        var bytes: [UInt8] = []
        for _ in 0..<20 {
            let text = (0..<Int.random(in: 0...300, using: &random)).map { _ in
                UInt8.random(in: 0x20...0x7E, using: &random)
            }
            let mask = (0..<4).map { _ in UInt8.random(in: 0...255, using: &random) }
            if Bool.random(using: &random) {
                expected.append(.text(text))
                bytes += Self.makeFrame(0x81, text, mask: mask)
            } else {
                // A ping may arrive between two fragments of a text message.
                let half = text.count / 2
                expected += [.ping([7]), .text(text)]
                bytes += Self.makeFrame(0x01, Array(text[..<half]), mask: mask) + Self.makeFrame(0x89, [7])
                bytes += Self.makeFrame(0x80, Array(text[half...]), mask: mask)
            }
        }
        var parser = WebSocketParser()
        var found: [WebSocketParser.Message] = []
        while !bytes.isEmpty {
            let count = min(bytes.count, Int.random(in: 1...200, using: &random))
            found += try parser.parse(bytes.prefix(count))
            bytes.removeFirst(count)
        }
        #expect(found == expected)
    }

    @Test func closeFrameCarriesOptionalCode() throws {
        var parser = WebSocketParser()
        #expect(try parser.parse(Self.makeFrame(0x88, [3, 0xE9])) == [.close(1001)])
        #expect(try parser.parse(Self.makeFrame(0x88, [])) == [.close(nil)])
        #expect(try parser.parse(Self.makeFrame(0x8A, [1])) == [], "a pong is ignored")
    }

    @Test func protocolViolationsProduceCloseCodes() {
        #expect(Self.violationCode(Self.makeFrame(0x81, [65], isMasked: false)) == 1002)
        #expect(Self.violationCode(Self.makeFrame(0xC1, [65])) == 1002, "an extension that was not negotiated")
        #expect(Self.violationCode(Self.makeFrame(0x80, [65])) == 1002, "a continuation frame without a start")
        #expect(Self.violationCode(Self.makeFrame(0x09, [65])) == 1002, "a fragmented ping")
        #expect(Self.violationCode(Self.makeFrame(0x88, [65])) == 1002, "a truncated close code")
        #expect(Self.violationCode(Self.makeFrame(0x83, [65])) == 1002)
        #expect(Self.violationCode(Self.makeFrame(0x82, [65])) == 1003)
        #expect(Self.violationCode(Self.makeFrame(0x81, [0xFF])) == 1007)
        #expect(
            Self.violationCode(Self.makeFrame(0x81, [UInt8](repeating: 65, count: WebSocketParser.limit + 1))) == 1009)
        let half = Self.makeFrame(0x01, [UInt8](repeating: 65, count: WebSocketParser.limit))
        #expect(Self.violationCode(half + Self.makeFrame(0x80, [65])) == 1009)
    }

    @Test func outgoingFramesEncodePayloadLength() {
        #expect(WebSocketFrame.text([65]) == [0x81, 1, 65])
        #expect(WebSocketFrame.text([UInt8](repeating: 65, count: 300)).prefix(4) == [0x81, 126, 1, 44])
        #expect(
            WebSocketFrame.text([UInt8](repeating: 65, count: 70_000)).prefix(10) == [
                0x81, 127, 0, 0, 0, 0, 0, 1, 0x11, 0x70,
            ])
        #expect(WebSocketFrame.close(statusCode: 1000) == [0x88, 2, 3, 0xE8])
        #expect(WebSocketFrame.pong([1]) == [0x8A, 1, 1])
    }
}
