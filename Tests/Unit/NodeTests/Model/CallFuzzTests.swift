import ApusMutator
import ApusWire
import Testing

/// Fuzzes the request and reply codec of every inter-node message. Any input that decodes must round-trip.
@Suite struct CallFuzzTests {
    @Test func acceptedMessagesRoundTrip() async throws {
        let samples = try ReleasedMessageTests.loadSamples()
        #expect(AnyCodec.all.count == 2 * MessageTag.allCases.count)
        var counts: [Int] = []
        for codec in AnyCodec.all {
            var bodies = samples.filter { $0.codec.name == codec.name }.map(\.body)
            if bodies.isEmpty {
                var sampler = MessageSampler(codec)
                bodies = sampler.sample()
            }
            var mutator = Mutator(bodies + [[]])
            let acceptedCount = await mutator.run(100) { bytes in
                guard let encoded = try? codec.reencode(bytes).bytes else { return false }
                let again = try? codec.reencode(encoded).bytes
                #expect(again == encoded, "\(codec.name): \(bytes)")
                return true
            }
            counts.append(acceptedCount)
        }
        #expect(counts.count { $0 > 0 } > counts.count / 2, "\(counts)")
    }
}
