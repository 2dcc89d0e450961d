import ApusAPIReports
import ApusPrimitives
import ApusSecurity
import ApusService
import ApusViews
import ApusWebServer
import HTTPTypes

/// The routes that manage API tokens.
enum TokenRoutes {
    static let all: [Route] = [
        Route(
            method: .get, path: "/api/tokens", scope: .admin,
            operation: Operation(
                id: "listTokens",
                summary: "List API tokens, without their secrets, and show whether the cluster requires them.",
                responses: [.init(status: 200, description: "The tokens, sorted by name.", schema: "Tokens")],
                problems: [.invalidInput, .unavailable]),
            handler: { try await $0.handleListTokens($1) }),
        Route(
            method: .post, path: "/api/tokens/{name}", scope: .admin,
            operation: Operation(
                id: "addToken",
                summary: "Create an API token. It is valid on every node by the time the response is sent.",
                parameters: [nameParameter], body: "TokenDraft",
                responses: [
                    .init(status: 201, description: "The new token. Its secret is shown only once.", schema: "NewToken")
                ],
                problems: [
                    .malformedJSON, .contentTooLarge, .unsupportedMediaType, .invalidInput, .tooManyTokens,
                    .tokenExists,
                    .unavailable,
                ]),
            handler: { try await $0.handleCreateToken($1) }),
        Route(
            method: .delete, path: "/api/tokens/{name}", scope: .admin,
            operation: Operation(
                id: "revokeToken", summary: "Revoke an API token. No node accepts it after the response is sent.",
                parameters: [nameParameter],
                responses: [.init(status: 204, description: "The token was revoked.", schema: nil)],
                problems: [.invalidInput, .notFound, .notPossible, .unavailable]),
            handler: { try await $0.handleRevokeToken($1) }),
        Route(
            method: .get, path: "/api/access", scope: .admin,
            operation: Operation(
                id: "getAccess", summary: "List clients that sent requests without a token in the last hour.",
                responses: [.init(status: 200, description: "The clients' addresses.", schema: "Access")],
                problems: [.invalidInput, .unavailable]),
            handler: { try await $0.handleListUnauthenticatedClients($1) }),
        Route(
            method: .post, path: "/api/access/require", scope: .admin,
            operation: Operation(
                id: "requireTokens",
                summary: "Require an API token on every node that listens on a non-loopback address.",
                responses: [.init(status: 200, description: "Tokens are now required.", schema: "Tokens")],
                problems: [.invalidInput, .notPossible, .unavailable]),
            handler: { try await $0.setTokensRequired(true, for: $1) }),
        Route(
            method: .post, path: "/api/access/relax", scope: .admin,
            operation: Operation(
                id: "relaxTokens", summary: "Allow unauthenticated requests again. Existing tokens are kept.",
                responses: [.init(status: 200, description: "Tokens are no longer required.", schema: "Tokens")],
                problems: [.invalidInput, .unavailable]),
            handler: { try await $0.setTokensRequired(false, for: $1) }),
        Route(
            method: .get, path: "/api/whoami", scope: .any,
            operation: Operation(
                id: "getCaller", summary: "Get the permissions of the token used for this request.",
                responses: [
                    .init(status: 200, description: "The token's name, scopes and restrictions.", schema: "Caller")
                ]),
            handler: { api, _ in api.jsonResponse(CallerDocument(api.caller?.token)) }),
    ]

    private static let nameParameter = Operation.Parameter(
        name: "name", location: "path", schema: ["type": "string"], description: "The token name.")
}

extension API {
    /// Handles `GET /api/tokens`.
    func handleListTokens(_ request: APIRequest) async throws -> Response {
        _ = try request.parseQuery(allowing: [])
        return jsonResponse(TokensDocument(try await currentSettings()))
    }

    /// Handles `POST /api/tokens/{name}`.
    func handleCreateToken(_ request: APIRequest) async throws -> Response {
        _ = try request.parseQuery(allowing: [])
        _ = try BodyFormat.validate(request.headers, allowsNDJSON: false)
        let name = try tokenName(from: request)
        var secret = Caller.generateTokenSecret(named: name)
        var accessKeyID: String?
        var token = try TokenParser.parse(
            request.body,
            into: APITokenSettings(name: name, digest: Caller.digest(of: secret), scopes: [], createdAt: clock()))
        if let salt = token.accessKeySalt {
            let id = AccessKey.makeID(randomBytes: Secret.randomBytes())
            (accessKeyID, secret, token.digest) = (id, AccessKey.secret(forID: id, salt: salt), Caller.digest(of: id))
        }
        _ = try await changeSettings(.addToken(token))
        return jsonResponse(NewTokenDocument(secret, token, accessKeyID: accessKeyID), status: .created)
    }

    /// Handles `DELETE /api/tokens/{name}`.
    func handleRevokeToken(_ request: APIRequest) async throws -> Response {
        _ = try request.parseQuery(allowing: [])
        let name = try tokenName(from: request)
        let before = try await currentSettings()
        // Apply the revocation even if this node does not know the token. An earlier revocation may have removed the
        // token here without reaching every other node.
        _ = try await changeTokenSettings(
            .revokeToken(name), from: before,
            lockoutMessage:
                "\(name) is the last admin token and \(service.nodeName) has no cluster key, so revoking it would "
                + "lock out all administrators; first run `apus tokens create NAME --scopes admin`")
        guard before.token(named: name) != nil else {
            let nearest = nearestName(to: name, among: before.tokens.map(\.name))
            throw Problem(
                .notFound, "token \(quoted(name)) not found" + (nearest.map { "; did you mean \"\($0)\"?" } ?? ""))
        }
        return Response(status: .noContent)
    }

    private func tokenName(from request: APIRequest) throws(Problem) -> String {
        let name = request.pathParameter
        guard !name.hasPrefix(Caller.prefix) else {
            throw .invalid(at: "name", "must be the token's name, not its secret; for apus_mailer_..., use mailer")
        }
        guard NodeName.isValid(name) else {
            throw .invalid(at: "name", "\(nameRule), got \(quoted(name))")
        }
        guard name != Caller.rootName else {
            throw .invalid(
                at: "name", "cannot be root, which is reserved for the root token derived from the cluster key")
        }
        return name
    }

    /// Handles `GET /api/access`.
    func handleListUnauthenticatedClients(_ request: APIRequest) async throws -> Response {
        _ = try request.parseQuery(allowing: [])
        let isRequired = try await currentSettings().requiresTokens
        let report = await service.security.unauthenticatedClients()
        return jsonResponse(
            AccessDocument(required: isRequired, withoutToken: report.value, missing: report.missing.map(\.rawValue)))
    }

    /// Handles `POST /api/access/require` and `POST /api/access/relax`.
    func setTokensRequired(_ isRequired: Bool, for request: APIRequest) async throws -> Response {
        _ = try request.parseQuery(allowing: [])
        let settings = try await changeTokenSettings(
            .requireTokens(isRequired), from: try await currentSettings(),
            lockoutMessage:
                "there is no admin token and \(service.nodeName) has no cluster key, so requiring tokens would lock "
                + "out all administrators; first run `apus tokens create operator --scopes admin`")
        return jsonResponse(TokensDocument(settings))
    }

    /// Applies a change unless it would lock out all administrators. The voters repeat the check when they order the
    /// change, because another node may be applying one that is harmless only on its own.
    private func changeTokenSettings(_ change: SettingsOperation, from current: ClusterSettings, lockoutMessage: String)
        async throws(Problem) -> ClusterSettings
    {
        let operation =
            authenticator?.hasRootToken == true
            ? change
            : .unlessLockingOut(change, at: clock(), areTokensAlwaysRequired: authenticator?.isAlwaysRequired == true)
        let lockout = Problem(.notPossible, "\(lockoutMessage); nothing was changed")
        do throws(SettingsRejection) { _ = try current.applying(operation, forViewNumber: 0) } catch { throw lockout }
        let outcome = await service.settings.changeSettings(operation)
        if case .rejected(.invalid) = outcome { throw lockout }
        return try Self.settings(from: outcome)
    }
}

extension Schemas {
    static let tokenSchemas: [String: JSONValue] = [
        "TokenDraft": tokenDraft, "Token": TokenDocument.objectSchema,
        "NewToken": NewTokenDocument.objectSchema,
        "Tokens": TokensDocument.objectSchema,
        "Access": AccessDocument.objectSchema,
        "Caller": CallerDocument.objectSchema,
    ]

    private static let maxEntries = JSONValue.integer(Int64(Limits.tokenPatterns))

    private static func patternListSchema(describing pluralNoun: String) -> JSONValue {
        [
            "type": ["array", "null"], "maxItems": maxEntries,
            "items": ["type": "string", "minLength": 1, "maxLength": .integer(Int64(Limits.nameBytes))],
            "description": .string(
                "Restricts the token to these \(pluralNoun). Each entry is a name, or a prefix followed by *. Defaults to all."
            ),
        ]
    }

    private static let tokenDraft: JSONValue = [
        "type": "object", "additionalProperties": false, "required": ["scopes"],
        "properties": [
            "scopes": array(scope).settingMember("minItems", to: 1).settingMember("maxItems", to: maxEntries),
            "queues": patternListSchema(describing: "queues"), "types": patternListSchema(describing: "task types"),
            "rate": [
                "type": ["integer", "null"], "minimum": 1, "maximum": .integer(Int64(Limits.tokenRate)),
                "description": "Maximum requests per second on each node.",
            ],
            "expires_in": secondsSchema(
                description: "Seconds until the token expires.", maxSeconds: Limits.tokenLifetimeSeconds),
            "aws": described(
                nullable(boolean), "If true, creates an access key for the SQS endpoint instead of a bearer token."),
        ],
    ]
}
