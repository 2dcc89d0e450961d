import ApusMutator
import ApusRegistry
import Testing

@Suite struct RedisURLFuzzTests {
    /// URLs with a password are skipped, because the description redacts the password.
    @Test func acceptedURLRoundTrips() async {
        var mutator = Mutator(
            texts: ["redis://cache.local:6380/2", "redis://[::1]", "redis://ann:se%40cret@10.0.0.1/0"],
            words: [":", "[", "]", "/", "@", "%", "%00", "%2F"])
        let accepted = await mutator.runTexts(8000) { text in
            guard let url = try? RedisURL(text) else { return false }
            guard url.password == nil else { return true }
            #expect((try? RedisURL(url.description)) == url, "\(text.debugDescription)")
            return true
        }
        #expect(accepted > 800)
    }
}
