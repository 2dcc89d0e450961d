import ApusMutator
import ApusPrimitives
import ApusWire
import Testing

/// Fuzzes the decoders of all values in journals, in the `view` file and on peer links.
@Suite struct FormatFuzzTests {
    /// The first re-encoding may differ from the input, because unknown fields and fields with default values are not
    /// written.
    @Test func acceptedBytesReencodeToStableForm() async {
        var accepted = 0
        for sample in GoldenSamples.all {
            func reencoded(_ bytes: [UInt8]) -> [UInt8]? {
                var reader = ByteReader(bytes)
                return try? sample.reencode(&reader)
            }
            var writer = ByteWriter()
            sample.write(&writer)
            var mutator = Mutator([writer.bytes])
            accepted += await mutator.run(100) { bytes in
                guard let again = reencoded(bytes) else { return false }
                #expect(reencoded(again) == again, "\(sample.name) \(GoldenSamples.hex(bytes))")
                return true
            }
        }
        #expect(accepted > 1000)
    }
}
