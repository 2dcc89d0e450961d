public import ApusPrimitives

/// The permissions that an API token grants.
public struct TokenScopes: OptionSet, Hashable, Sendable {
    public let rawValue: UInt8

    public init(rawValue: UInt8) { self.rawValue = rawValue }

    public static let submit = Self(rawValue: 1)
    public static let work = Self(rawValue: 2)
    public static let watch = Self(rawValue: 4)
    /// Read access, which implies `watch`.
    public static let read = Self(rawValue: 8)
    /// Full access, which implies all other scopes.
    public static let admin = Self(rawValue: 16)
    public static let all: Self = [.submit, .work, .watch, .read, .admin]

    /// Each scope with its name in the API.
    public static let named: [(name: String, scope: Self)] = [
        ("submit", .submit), ("work", .work), ("watch", .watch), ("read", .read), ("admin", .admin),
    ]

    public var names: [String] { Self.named.filter { contains($0.scope) }.map(\.name) }

    /// These scopes together with the scopes that they imply.
    public var implied: Self { contains(.admin) ? .all : contains(.read) ? union(.watch) : self }
}

/// The stored record of an API token, which excludes the secret.
public struct APITokenSettings: Hashable, Sendable {
    /// The token's name, which follows the rules for queue names.
    public let name: String
    /// The SHA-256 hash of the whole token. The secret is random, so a slow hash would add no security.
    public var digest: [UInt8]
    public var scopes: TokenScopes
    /// The queues that the token may access. Each pattern is a name, or a prefix followed by `*`. Empty means all
    /// queues.
    public var queues: [String] = []
    /// The task types that the token may access. Each pattern is a name, or a prefix followed by `*`. Empty means all
    /// types.
    public var types: [String] = []
    /// The rate limit in requests per second at each node, in 1...`Limits.tokenRate`. Nil means no limit.
    public var rate: UInt32?
    public var createdAt: Timestamp
    public var expiresAt: Timestamp?
    /// Nil unless the token is an access key for the SQS endpoint. `digest` is then the hash of the access key ID, and
    /// the secret key is derived from that ID and this salt. Neither the ID nor these settings alone give access.
    public var accessKeySalt: [UInt8]?

    public init(name: String, digest: [UInt8], scopes: TokenScopes, createdAt: Timestamp) {
        self.name = name
        self.digest = digest
        self.scopes = scopes
        self.createdAt = createdAt
    }

    public var hasPatterns: Bool { !queues.isEmpty || !types.isEmpty }

    public func hasExpired(at now: Timestamp) -> Bool { expiresAt.map { $0 <= now } ?? false }

    public static func isValidPattern(_ text: String) -> Bool {
        (1...Limits.nameBytes).contains(text.utf8.count) && !text.utf8.dropLast().contains(UInt8(ascii: "*"))
    }

    /// The approximate size that the token adds to every view, in bytes.
    var cost: Int {
        (queues + types).reduce(64 + name.utf8.count + (accessKeySalt?.count ?? 0)) { $0 + 1 + $1.utf8.count }
    }

    func validate() throws(ViewError) {
        func require(_ condition: Bool, fieldName: String) throws(ViewError) {
            guard condition else { throw .malformed("token \(name): invalid \(fieldName)") }
        }
        guard NodeName.isValid(name) else { throw .malformed("invalid token name") }
        try require(digest.count == Limits.tokenDigestBytes, fieldName: "digest")
        try require(accessKeySalt.map { $0.count == Limits.tokenDigestBytes } ?? true, fieldName: "salt")
        try require(!scopes.isEmpty && scopes.isSubset(of: .all), fieldName: "scopes")
        try require(max(queues.count, types.count) <= Limits.tokenPatterns, fieldName: "pattern count")
        try require((queues + types).allSatisfy(Self.isValidPattern), fieldName: "pattern")
        // Reject an admin token that is restricted to certain queues or task types. The restriction would be useless,
        // because an admin token can create an unrestricted token.
        try require(!hasPatterns || !scopes.contains(.admin), fieldName: "patterns")
        try require(rate.map { (1...Limits.tokenRate).contains($0) } ?? true, fieldName: "rate")
    }
}

extension ClusterSettings {
    /// Whether the view contains token settings, which only releases with token support can read.
    public var usesTokens: Bool { requiresTokens || !tokens.isEmpty }

    public func token(named name: String) -> APITokenSettings? { tokens.first { $0.name == name } }

    /// Returns the names of the unexpired tokens with the `admin` scope. Access keys do not count, because the HTTP API does
    /// not accept them.
    public func adminTokenNames(at time: Timestamp) -> [String] {
        tokens.filter { $0.scopes.contains(.admin) && !$0.hasExpired(at: time) && $0.accessKeySalt == nil }.map(\.name)
    }

    /// Adds an API token, replacing an expired token with the same name. If the new token would exceed the token
    /// limits, all expired tokens are removed first.
    mutating func add(_ token: APITokenSettings) throws(SettingsRejection) {
        tokens.removeAll { $0.name == token.name && $0.hasExpired(at: token.createdAt) }
        guard self.token(named: token.name) == nil else { throw .tokenExists }
        if !hasCapacity(for: token) { tokens.removeAll { $0.hasExpired(at: token.createdAt) } }
        guard hasCapacity(for: token) else { throw .tooManyTokens }
        tokens.insert(token, at: tokens.firstIndex { $0.name > token.name } ?? tokens.endIndex)
    }

    private func hasCapacity(for token: APITokenSettings) -> Bool {
        tokens.count < Limits.tokens && tokens.reduce(token.cost) { $0 + $1.cost } <= Limits.tokensBytes
    }

    func validateTokens() throws(ViewError) {
        guard tokens.count <= Limits.tokens else { throw .malformed("too many tokens (\(tokens.count))") }
        guard zip(tokens, tokens.dropFirst()).allSatisfy({ $0.name < $1.name }) else {
            throw .malformed("tokens are not sorted by name")
        }
        for token in tokens { try token.validate() }
    }
}

extension Limits {
    public static let tokens = 500
    /// The maximum total size of all API tokens in bytes. The size is limited because every view contains the tokens.
    public static let tokensBytes = 64 << 10
    /// The maximum number of queue name patterns in one API token. The same limit applies separately to its task type
    /// patterns.
    public static let tokenPatterns = 32
    public static let tokenRate: UInt32 = 1_000_000
    public static let tokenDigestBytes = 32
}
