import ApusPrimitives
import Testing

@testable import ApusViews

/// Tests API tokens in the cluster settings.
@Suite struct APITokenSettingsTests {
    private func makeToken(_ name: String, at time: Int64 = 0, until end: Int64? = nil) -> APITokenSettings {
        var token = APITokenSettings(
            name: name, digest: Array(repeating: 1, count: 32), scopes: .read, createdAt: Timestamp(milliseconds: time))
        token.expiresAt = end.map { Timestamp(milliseconds: $0) }
        return token
    }

    @Test func tokensAreLimitedInNumberAndExpiredTokensAreEvicted() throws {
        var settings = ClusterSettings()
        for number in 0..<Limits.tokens { try settings.add(makeToken("t\(number)", until: number == 7 ? 100 : nil)) }
        #expect(throws: SettingsRejection.tooManyTokens) {
            try settings.applying(.addToken(makeToken("new", at: 99)), forViewNumber: 2)
        }
        let next = try settings.applying(.addToken(makeToken("new", at: 100)), forViewNumber: 2)
        #expect(next.tokens.count == Limits.tokens && next.token(named: "t7") == nil && next.token(named: "new") != nil)
    }

    @Test func tokensAreLimitedInTotalBytes() throws {
        func largeToken(_ number: Int) -> APITokenSettings {
            var token = makeToken("t\(100 + number)")
            token.types = Array(repeating: String(repeating: "x", count: Limits.nameBytes), count: Limits.tokenPatterns)
            return token
        }
        var settings = ClusterSettings()
        let count = Limits.tokensBytes / largeToken(0).cost
        for number in 0..<count { try settings.add(largeToken(number)) }
        #expect(throws: SettingsRejection.tooManyTokens) { try settings.add(largeToken(count)) }
    }

    @Test func invalidTokenIsRejected() {
        var (admin, short) = (makeToken("a"), makeToken("b"))
        (admin.scopes, admin.queues, short.digest) = (.admin, ["mail"], [1])
        for wrong in [admin, short] {
            #expect(throws: SettingsRejection.invalid) {
                try ClusterSettings().applying(.addToken(wrong), forViewNumber: 2)
            }
        }
    }
}
