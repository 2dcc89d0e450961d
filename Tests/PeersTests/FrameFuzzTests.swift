import ApusMutator
import Testing

@testable import ApusPeers

@Suite struct FrameFuzzTests {
    private static func read(_ pieces: [[UInt8]]) -> (frames: [Envelope], violation: Violation?) {
        var parser = FrameParserTests.open()
        var frames: [Envelope] = []
        do throws(Violation) {
            for piece in pieces {
                parser.append(piece)
                while let frame = try parser.next() { frames.append(frame) }
            }
            return (frames, nil)
        } catch {
            return (frames, error)
        }
    }

    /// The frames are also written back as the bytes that they came from.
    @Test func theResultIsTheSameHoweverTheStreamIsCut() async {
        let stream = FrameKind.allCases.flatMap { kind in
            FrameParserTests.bytes(kind, number: 7, Frame(3, Array(0..<kind.rawValue * 3)))
        }
        var mutator = Mutator([stream])
        var cutter = mutator
        let accepted = await mutator.run(3000) { bytes in
            let (whole, cut) = (Self.read([bytes]), Self.read(cutter.pieces(of: bytes)))
            #expect(whole.frames == cut.frames && whole.violation == cut.violation, "\(bytes)")
            let written = whole.frames.flatMap { FrameParserTests.bytes($0.kind, number: $0.number, $0.frame) }
            #expect(bytes.starts(with: written), "\(bytes)")
            return written == bytes
        }
        #expect((100..<Mutator.rounds(3000)).contains(accepted))
    }
}
