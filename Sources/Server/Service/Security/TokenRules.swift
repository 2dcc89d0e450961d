public import ApusViews

/// The API tokens of one view, indexed for authenticating requests.
public final class TokenRules: Sendable {
    public let isRequired: Bool
    /// The tokens, sorted by name.
    public let tokens: [APITokenSettings]
    private let indexByDigest: [[UInt8]: Int]

    public init(_ settings: ClusterSettings) {
        isRequired = settings.requiresTokens
        tokens = settings.tokens
        indexByDigest = Dictionary(zip(tokens.map(\.digest), tokens.indices), uniquingKeysWith: { first, _ in first })
    }

    /// Returns the token whose secret has this hash, or nil if there is none. The lookup compares only hashes, so its
    /// timing reveals nothing about any secret.
    public func token(withDigest digest: [UInt8]) -> APITokenSettings? { indexByDigest[digest].map { tokens[$0] } }
}
