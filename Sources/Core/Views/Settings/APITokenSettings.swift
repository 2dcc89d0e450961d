public import ApusPrimitives

/// What a token lets its holder do.
public struct TokenScopes: OptionSet, Hashable, Sendable {
    public let rawValue: UInt8

    public init(rawValue: UInt8) { self.rawValue = rawValue }

    public static let submit = Self(rawValue: 1)
    public static let work = Self(rawValue: 2)
    public static let watch = Self(rawValue: 4)
    /// Includes `watch`.
    public static let read = Self(rawValue: 8)
    /// Includes all others.
    public static let admin = Self(rawValue: 16)
    public static let all: Self = [.submit, .work, .watch, .read, .admin]

    /// Each of them, as clients call it.
    public static let named: [(name: String, scope: Self)] = [
        ("submit", .submit), ("work", .work), ("watch", .watch), ("read", .read), ("admin", .admin),
    ]

    public var names: [String] { Self.named.filter { contains($0.scope) }.map(\.name) }

    /// With those that they include.
    public var implied: Self { contains(.admin) ? .all : contains(.read) ? union(.watch) : self }
}

/// A token as the cluster keeps it: without its secret.
public struct APITokenSettings: Hashable, Sendable {
    /// As that of a queue.
    public let name: String
    /// SHA-256 of the whole token. Its secret is random, so a slow hash would add nothing.
    public var digest: [UInt8]
    public var scopes: TokenScopes
    /// Patterns for the queues of its tasks: a name, or the beginning of one and `*`. None: all queues.
    public var queues: [String] = []
    /// The same for their types.
    public var types: [String] = []
    /// Requests a second at each node: 1...`Limits.tokenRate`.
    public var rate: UInt32?
    public var createdAt: Timestamp
    public var expiresAt: Timestamp?

    public init(name: String, digest: [UInt8], scopes: TokenScopes, createdAt: Timestamp) {
        self.name = name
        self.digest = digest
        self.scopes = scopes
        self.createdAt = createdAt
    }

    public var hasPatterns: Bool { !queues.isEmpty || !types.isEmpty }

    public func covers(queue: String) -> Bool { Self.matchesAnyPattern(queue, queues) }
    public func covers(type: String) -> Bool { Self.matchesAnyPattern(type, types) }

    public func hasExpired(at now: Timestamp) -> Bool { expiresAt.map { $0 <= now } ?? false }

    /// Byte by byte: names that only look alike are different ones.
    private static func matchesAnyPattern(_ name: String, _ patterns: [String]) -> Bool {
        patterns.isEmpty
            || patterns.contains { pattern in
                pattern.utf8.last == UInt8(ascii: "*")
                    ? name.utf8.starts(with: pattern.utf8.dropLast()) : name.utf8.elementsEqual(pattern.utf8)
            }
    }

    public static func isPattern(_ text: String) -> Bool {
        (1...Limits.nameBytes).contains(text.utf8.count) && !text.utf8.dropLast().contains(UInt8(ascii: "*"))
    }

    /// About what it takes in every view.
    var cost: Int { (queues + types).reduce(64 + name.utf8.count) { $0 + 1 + $1.utf8.count } }

    func validate() throws(ViewError) {
        func require(_ holds: Bool, _ what: String) throws(ViewError) {
            guard holds else { throw .malformed("token \(name): invalid \(what)") }
        }
        guard NodeName.isValid(name) else { throw .malformed("invalid token name") }
        try require(digest.count == Limits.tokenDigestBytes, "digest")
        try require(!scopes.isEmpty && scopes.isSubset(of: .all), "scopes")
        try require(max(queues.count, types.count) <= Limits.tokenPatterns, "pattern count")
        try require((queues + types).allSatisfy(Self.isPattern), "pattern")
        // Who may make tokens could make one without patterns.
        try require(!hasPatterns || !scopes.contains(.admin), "patterns")
        try require(rate.map { (1...Limits.tokenRate).contains($0) } ?? true, "rate")
    }
}

extension ClusterSettings {
    /// Whether a view says anything of tokens, which only versions that know them can read.
    public var usesTokens: Bool { requiresTokens || !tokens.isEmpty }

    public func token(_ name: String) -> APITokenSettings? { tokens.first { $0.name == name } }

    /// A token that has expired gives its name, or its room, to a new one.
    mutating func add(_ token: APITokenSettings) throws(SettingsRejection) {
        tokens.removeAll { $0.name == token.name && $0.hasExpired(at: token.createdAt) }
        guard self.token(token.name) == nil else { throw .tokenExists }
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
    /// What all of them take together: they are a part of every view.
    public static let tokensBytes = 64 << 10
    /// Patterns of one token for queues, and as many for types.
    public static let tokenPatterns = 32
    public static let tokenRate: UInt32 = 1_000_000
    public static let tokenDigestBytes = 32
}
