import ApusMutator
import ApusPrimitives
import Testing

/// Checks that every accepted address or pattern parses back from its own description.
@Suite struct AddressFuzzTests {
    @Test func acceptedNodeAddressRoundTrips() async {
        var mutator = Mutator(
            texts: ["10.0.0.7:9000", "[::1]:80", "node-1.local:1"], words: [":", "[", "]", ".", "+"])
        let accepted = await mutator.runTexts(10_000) { text in
            guard let address = Address(text) else { return false }
            // Such hosts do not exist, and are rejected later, on lookup or on listening.
            guard !address.host.hasPrefix("["), address.host.utf8.allSatisfy({ $0 < 0x80 }) else { return false }
            #expect(Address(address.description) == address, "\(text.debugDescription)")
            return true
        }
        #expect(accepted > 1000)
    }

    @Test func acceptedWebAddressRoundTrips() async throws {
        var mutator = Mutator(
            texts: ["https://api.example.com/a/b?c=d", "http://[::1]:8000", "HTTP://Host_1:80?x"],
            words: [":", "[", "]", "/", "//", "?", "#", "@", "\\", "%2F", "..", "http", "https", "443"])
        let base = try WebAddress("https://example.com/a/b?c")
        let accepted = await mutator.runTexts(4000) { text in
            for case let address? in [try? WebAddress(text), try? base.resolvingRedirect(toLocation: text)] {
                #expect((try? WebAddress(address.description)) == address, "\(text.debugDescription)")
            }
            return (try? WebAddress(text)) != nil
        }
        #expect(accepted > 400)
    }

    /// A pattern must also match the topic that results from replacing each `*` and `#` with a word.
    @Test func acceptedTopicPatternRoundTripsAndMatches() async {
        var mutator = Mutator(
            texts: ["orders.eu.paid", "orders.*.paid", "#", "a.#.b-c.*"], words: [".", "*", "#", "_"])
        let accepted = await mutator.runTexts(5000) { text in
            guard let pattern = TopicPattern(text) else {
                #expect(!TopicPattern.isValidTopic(text), "\(text.debugDescription)")
                return false
            }
            let topic = String(text.map { $0 == "*" || $0 == "#" ? "w" : $0 })
            #expect(TopicPattern(pattern.text) == pattern, "\(text.debugDescription)")
            #expect(TopicPattern.isValidTopic(topic) && pattern.matches(topic: topic), "\(text.debugDescription)")
            return true
        }
        #expect(accepted > 500)
    }
}
