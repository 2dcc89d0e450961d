public import ApusPrimitives
public import ApusViews

/// The tokens of one view, as requests are checked by them.
public final class TokenRules: Sendable {
    public let isRequired: Bool
    /// Ascending by name.
    public let tokens: [APITokenSettings]
    private let indexByDigest: [[UInt8]: Int]

    public init(_ settings: ClusterSettings) {
        isRequired = settings.requiresTokens
        tokens = settings.tokens
        indexByDigest = Dictionary(zip(tokens.map(\.digest), tokens.indices), uniquingKeysWith: { first, _ in first })
    }

    /// A token is found by its hash, so the time that this takes tells nothing of any secret.
    public func token(withDigest digest: [UInt8]) -> APITokenSettings? { indexByDigest[digest].map { tokens[$0] } }
}

/// Who has asked without a token in the last hour, at nodes that would want one if the cluster required it.
public struct UnauthenticatedClientReport: Sendable, Hashable {
    /// Ascending, each once.
    public var hosts: [String]
    /// Nodes that did not answer.
    public var missing: [NodeName]

    public init(hosts: [String], missing: [NodeName]) {
        self.hosts = hosts
        self.missing = missing
    }
}

/// A member that keeps the first setting of a new kind out of the views, since it may not be able to read it.
public enum UpgradeBlocker: Sendable, Hashable {
    /// It runs a version that does not know such settings.
    case memberTooOld(NodeName)
    /// It does not answer.
    case unresponsive(NodeName)
}
