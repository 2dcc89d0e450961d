public import ApusPrimitives
public import ApusService
public import ApusViews

/// An API token's settings, without its secret.
public struct TokenDocument: ResponseDocument {
    @Field("name") public var name: String
    @Field("scopes", schema: Schemas.array(Schemas.scope)) public var scopes: [String]
    /// The queue patterns that the token is restricted to. Empty means all queues.
    @Field("queues") public var queues: [String]
    @Field("types") public var types: [String]
    @Field("rate") public var rate: UInt32?
    @Field("created_at") public var createdAt: Timestamp
    @Field("expires_at") public var expiresAt: Timestamp?
    @Field("aws", "True if the token is an access key for the SQS endpoint.", whenNil: .omitted) public var isAccessKey:
        Bool?

    public static var schema: JSONValue { Schemas.reference(toSchema: "Token") }

    public init() {}

    public init(_ token: APITokenSettings) {
        name = token.name
        scopes = token.scopes.names
        queues = token.queues
        types = token.types
        rate = token.rate
        createdAt = token.createdAt
        expiresAt = token.expiresAt
        isAccessKey = token.accessKeySalt == nil ? nil : true
    }
}

/// The response body of `POST /api/tokens/{name}`. This is the only response that contains the token's secret.
public struct NewTokenDocument: ResponseDocument {
    @Field("token", "The secret. Send it as `Authorization: Bearer TOKEN`. With `aws`, it is the secret access key.")
    public var token: String
    @Field("access_key_id", "Present if `aws` was true.", whenNil: .omitted) public var accessKeyID: String?
    @Field("settings") public var settings: TokenDocument

    public init() {}

    public init(_ token: String, _ settings: APITokenSettings, accessKeyID: String? = nil) {
        self.token = token
        self.accessKeyID = accessKeyID
        self.settings = TokenDocument(settings)
    }
}

/// The response body of `GET /api/tokens`.
public struct TokensDocument: ResponseDocument {
    @Field("required", requiredDescription)
    public var required: Bool
    @Field("tokens") public var tokens: [TokenDocument]

    public init() {}

    public init(_ settings: ClusterSettings) {
        required = settings.requiresTokens
        tokens = settings.tokens.map(TokenDocument.init)
    }
}

/// The response body of `GET /api/access`: the clients that would be locked out if tokens were required.
public struct AccessDocument: ResponseDocument {
    @Field("required", requiredDescription)
    public var required: Bool
    @Field("missing", "Nodes that did not respond.") public var missing: [String]
    @Field(
        "without_token", "Addresses of unauthenticated clients. Nodes that listen only on loopback do not record them.")
    public var withoutToken: [String]

    public init() {}

    public init(required: Bool, withoutToken: [String], missing: [String]) {
        self.required = required
        self.withoutToken = withoutToken
        self.missing = missing
    }
}

/// The response body of `GET /api/whoami`.
public struct CallerDocument: ResponseDocument {
    @Field("name", "The token's name. Null if no token was sent and none is required.") public var name: String?
    @Field("scopes", "The token's scopes, including implied ones.", schema: Schemas.array(Schemas.scope))
    public var scopes: [String]
    @Field("queues") public var queues: [String]
    @Field("types") public var types: [String]

    public init() {}

    public init(_ token: APITokenSettings?) {
        name = token?.name
        scopes = (token?.scopes.implied ?? .all).names
        queues = token?.queues ?? []
        types = token?.types ?? []
    }
}

private let requiredDescription = "Whether nodes that listen on a non-loopback address require a token."
