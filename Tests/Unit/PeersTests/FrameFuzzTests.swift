import ApusMutator
import Testing

@testable import ApusPeers

@Suite struct FrameFuzzTests {
    private static func parse(_ chunks: [[UInt8]]) -> (frames: [Envelope], violation: Violation?) {
        var parser = FrameParserTests.makeEstablishedParser()
        var frames: [Envelope] = []
        do throws(Violation) {
            for chunk in chunks {
                parser.append(chunk)
                while let frame = try parser.nextFrame() { frames.append(frame) }
            }
            return (frames, nil)
        } catch {
            return (frames, error)
        }
    }

    /// Also checks that re-encoding the parsed frames reproduces the input bytes.
    @Test func parsingIsIndependentOfChunking() async {
        let stream = FrameKind.allCases.flatMap { kind in
            FrameParserTests.encodeFrame(kind, number: 7, Frame(3, Array(0..<kind.rawValue * 3)))
        }
        var mutator = Mutator([stream])
        var chunker = mutator
        let accepted = await mutator.run(3000) { bytes in
            let (whole, chunked) = (Self.parse([bytes]), Self.parse(chunker.randomChunks(of: bytes)))
            #expect(whole.frames == chunked.frames && whole.violation == chunked.violation, "\(bytes)")
            let written = whole.frames.flatMap { FrameParserTests.encodeFrame($0.kind, number: $0.number, $0.frame) }
            #expect(bytes.starts(with: written), "\(bytes)")
            return written == bytes
        }
        #expect((100..<Mutator.rounds(3000)).contains(accepted))
    }
}
