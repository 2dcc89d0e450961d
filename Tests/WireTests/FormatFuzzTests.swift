import ApusMutator
import ApusPrimitives
import ApusWire
import Testing

/// Everything that journals, the file `view` and links carry.
@Suite struct FormatFuzzTests {
    /// The first bytes need not come again: a field that is not known, or has its default, is not written.
    @Test func whatIsAcceptedIsWrittenAndReadAgain() async {
        var accepted = 0
        for sample in GoldenSamples.all {
            func rewritten(_ bytes: [UInt8]) -> [UInt8]? {
                var reader = ByteReader(bytes)
                return try? sample.rewrite(&reader)
            }
            var writer = ByteWriter()
            sample.write(&writer)
            var mutator = Mutator([writer.bytes])
            accepted += await mutator.run(100) { bytes in
                guard let again = rewritten(bytes) else { return false }
                #expect(rewritten(again) == again, "\(sample.name) \(GoldenSamples.hex(bytes))")
                return true
            }
        }
        #expect(accepted > 1000)
    }
}
