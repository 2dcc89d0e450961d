public import ApusAPIModel
public import ApusPrimitives
public import ApusViews

/// An API token's settings, without its secret.
public struct TokenDocument: EncodedDocument {
    public var name: String
    public var scopes: [String]
    /// The queue patterns that the token is restricted to. Empty means all queues.
    public var queues: [String]
    public var types: [String]
    public var rate: UInt32?
    public var createdAt: Timestamp
    public var expiresAt: Timestamp?

    public init(_ token: APITokenSettings) {
        name = token.name
        scopes = token.scopes.names
        queues = token.queues
        types = token.types
        rate = token.rate
        createdAt = token.createdAt
        expiresAt = token.expiresAt
    }

    private enum CodingKeys: String, CodingKey {
        case name, scopes, queues, types, rate
        case createdAt = "created_at"
        case expiresAt = "expires_at"
    }
}

/// The response body of `POST /api/tokens/{name}`. This is the only response that contains the token's secret.
public struct NewTokenDocument: EncodedDocument {
    public var token: String
    public var settings: TokenDocument

    public init(_ token: String, _ settings: APITokenSettings) {
        self.token = token
        self.settings = TokenDocument(settings)
    }
}

/// The response body of `GET /api/tokens`.
public struct TokensDocument: EncodedDocument {
    public var required: Bool
    public var tokens: [TokenDocument]

    public init(_ settings: ClusterSettings) {
        required = settings.requiresTokens
        tokens = settings.tokens.map(TokenDocument.init)
    }
}

/// The response body of `GET /api/access`: the clients that would be locked out if tokens were required.
public struct AccessDocument: EncodedDocument {
    public var required: Bool
    public var withoutToken: [String]
    public var missing: [String]

    public init(required: Bool, withoutToken: [String], missing: [String]) {
        self.required = required
        self.withoutToken = withoutToken
        self.missing = missing
    }

    private enum CodingKeys: String, CodingKey {
        case required, missing
        case withoutToken = "without_token"
    }
}

/// The response body of `GET /api/whoami`.
public struct CallerDocument: EncodedDocument {
    /// The token's name. Nil if no token was sent and none is required.
    public var name: String?
    /// The token's scopes, including implied scopes.
    public var scopes: [String]
    public var queues: [String]
    public var types: [String]

    public init(_ token: APITokenSettings?) {
        name = token?.name
        scopes = (token?.scopes.implied ?? .all).names
        queues = token?.queues ?? []
        types = token?.types ?? []
    }
}
