import ApusPrimitives
import Testing

@testable import ApusPeers

@Suite struct FrameParserTests {
    static func encodeFrame(_ kind: FrameKind, number: UInt32, _ frame: Frame) -> [UInt8] {
        var bytes: [UInt8] = []
        bytes.appendEncodedFrame(kind: kind, requestNumber: number, frame)
        return bytes
    }

    static func bigEndian(_ value: UInt32) -> [UInt8] { withUnsafeBytes(of: value.bigEndian) { Array($0) } }

    static func makeEstablishedParser() -> FrameParser {
        var parser = FrameParser()
        parser.limit = Limits.frameBytes
        return parser
    }

    @Test func frameMatchesGoldenBytes() throws {
        let bytes: [UInt8] = [0, 0, 0, 10, 3, 0x12, 0x34, 0xA1, 0xB2, 0xC3, 0xD4, 7, 8, 9]
        #expect(Self.encodeFrame(.request, number: 0xA1B2_C3D4, Frame(0x1234, [7, 8, 9])) == bytes)
        #expect(FrameKind.allCases.map(\.rawValue) == [1, 2, 3, 4, 5])
        var parser = Self.makeEstablishedParser()
        parser.append(bytes)
        #expect(
            try parser.nextFrame() == Envelope(kind: .request, number: 0xA1B2_C3D4, frame: Frame(0x1234, [7, 8, 9])))
        #expect(try parser.nextFrame() == nil)
    }

    @Test func framesAreParsedRegardlessOfChunking() throws {
        let frames = (0..<40).map { index in
            Envelope(
                kind: FrameKind.allCases[index % 5], number: UInt32(index),
                frame: Frame(UInt16(index), [UInt8](repeating: UInt8(index), count: index * index)))
        }
        let stream = frames.flatMap { Self.encodeFrame($0.kind, number: $0.number, $0.frame) }
        for seed in 0..<50 as Range<UInt64> {
            var random = SeededGenerator(seed: seed)
            var parser = Self.makeEstablishedParser()
            var remaining = stream[...]
            var found: [Envelope] = []
            while !remaining.isEmpty {
                let count = min(remaining.count, Int.random(in: 1...(seed < 10 ? 3 : 3000), using: &random))
                parser.append(remaining.prefix(count))
                remaining = remaining.dropFirst(count)
                while let envelope = try parser.nextFrame() { found.append(envelope) }
            }
            #expect(found == frames)
            #expect(parser.bufferedBytes == 0)
        }
    }

    @Test(arguments: [0, 6, UInt32(Limits.frameBytes + 1), .max] as [UInt32])
    func lengthsOutsideLimitsAreRejected(length: UInt32) {
        var parser = Self.makeEstablishedParser()
        parser.append(Self.bigEndian(length))
        #expect(throws: Violation.frameLength(length)) { try parser.nextFrame() }
    }

    @Test func frameSizeIsRestrictedBeforeHello() throws {
        var parser = FrameParser()
        parser.append(Self.bigEndian(UInt32(Limits.helloBytes + 1)))
        #expect(throws: Violation.frameLength(UInt32(Limits.helloBytes + 1))) { try parser.nextFrame() }
    }

    @Test func maximumSizeFrameIsAccepted() throws {
        let frame = Frame(1, [UInt8](repeating: 1, count: Envelope.maxBodyBytes))
        var parser = Self.makeEstablishedParser()
        parser.append(Self.encodeFrame(.message, number: 0, frame))
        #expect(try parser.nextFrame()?.frame.body.count == Envelope.maxBodyBytes)
    }

    @Test(arguments: [0, 6, 255] as [UInt8]) func unknownKindIsRejectedBeforeBodyArrives(kind: UInt8) {
        var parser = Self.makeEstablishedParser()
        parser.append([0, 0, 1, 0, kind])
        #expect(throws: Violation.unknownKind(kind)) { try parser.nextFrame() }
    }

    /// The parser must neither trap nor buffer more than one maximum-size frame.
    @Test(arguments: 0..<100 as Range<UInt64>) func randomInputKeepsBufferBounded(seed: UInt64) {
        var random = SeededGenerator(seed: seed)
        var parser = Self.makeEstablishedParser()
        parser.limit = 4096
        do {
            for _ in 0..<200 {
                var bytes = [UInt8](repeating: 0, count: Int.random(in: 1...64, using: &random))
                for index in bytes.indices where Bool.random(using: &random) {
                    bytes[index] = UInt8.random(in: 0...12, using: &random)
                }
                parser.append(bytes)
                while try parser.nextFrame() != nil {}
                #expect(parser.bufferedBytes <= 4096 + Envelope.lengthBytes)
            }
        } catch {
            #expect(throws: error) { try parser.nextFrame() }
        }
    }
}
