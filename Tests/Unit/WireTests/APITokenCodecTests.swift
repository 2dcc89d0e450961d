import ApusPrimitives
import ApusViews
import Testing

@testable import ApusWire

/// Tests the wire encoding of API tokens.
@Suite struct APITokenCodecTests {
    private static let token = {
        var token = APITokenSettings(
            name: "m", digest: Array(repeating: 7, count: 32), scopes: [.submit, .work],
            createdAt: Timestamp(milliseconds: 3))
        (token.queues, token.types, token.rate, token.expiresAt) = (["q*"], ["t"], 5, Timestamp(milliseconds: 9))
        return token
    }()

    @Test func tokenMatchesGoldenBytes() {
        let times = [3, 9].map { time in encode { $0.writeTimestamp(Timestamp(milliseconds: time)) } }
        let parts: [[UInt8]] = [
            [1, 109, 32], Self.token.digest, [3], times[0], [1, 2, 113, 42], [1, 1, 116], [1, 5], [1], times[1], [0],
        ]
        #expect(encode { $0.writeAPITokenSettings(Self.token) } == Array(parts.joined()))
    }

    @Test func tokenChangesRoundTrip() throws {
        for operation in [SettingsOperation.addToken(Self.token), .revokeToken("m"), .requireTokens(true)] {
            let change = SettingsChange(id: 1, view: 2, operation: operation)
            var reader = ByteReader(encode { $0.writeSettingsChange(change) })
            #expect(try reader.readSettingsChange() == change)
            try reader.skipFieldsAndRequireEnd()
        }
    }

    /// A node that does not support tokens must reject these settings, or it would admit unauthenticated clients.
    /// Settings without tokens are encoded as before.
    @Test(arguments: [true, false]) func tokensAreEncodedAsEssentialField(isRequired: Bool) throws {
        var settings = ClusterSettings()
        let plain = encode { $0.writeClusterSettings(settings) }
        (settings.requiresTokens, settings.tokens) = (isRequired, isRequired ? [] : [Self.token])
        let written = encode { $0.writeClusterSettings(settings) }
        var reader = ByteReader(written)
        #expect(try reader.readClusterSettings() == settings)
        // The field's tag is twice its number, plus one because the field is essential.
        #expect(plain.last == 0 && written[plain.count - 1] == 7)
    }
}
