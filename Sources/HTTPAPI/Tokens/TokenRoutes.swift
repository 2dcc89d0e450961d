import ApusAPIModel
import ApusAPIReports
import ApusPrimitives
import ApusService
import ApusViews
import ApusWebServer
import HTTPTypes

extension Route {
    static let tokens: [Route] = [
        Route(
            method: .get, path: "/api/tokens", scope: .admin,
            operation: Operation(
                id: "listTokens", summary: "All tokens, without their secrets, and whether the cluster requires them.",
                answers: [.init(status: 200, description: "Ascending by name.", schema: "Tokens")],
                problems: [.invalidInput, .unavailable]),
            handler: { try await $0.tokens($1) }),
        Route(
            method: .post, path: "/api/tokens/{name}", scope: .admin,
            operation: Operation(
                id: "addToken", summary: "Makes a token. It holds at every node when the answer comes.",
                parameters: [.name], body: "TokenDraft",
                answers: [.init(status: 201, description: "The token: it is shown this once.", schema: "NewToken")],
                problems: [
                    .malformedJSON, .contentTooLarge, .unsupportedMediaType, .invalidInput, .tooManyTokens,
                    .tokenExists,
                    .olderMember, .unavailable,
                ]),
            handler: { try await $0.addToken($1) }),
        Route(
            method: .delete, path: "/api/tokens/{name}", scope: .admin,
            operation: Operation(
                id: "revokeToken", summary: "Revokes a token. It holds at no node when the answer comes.",
                parameters: [.name], answers: [.init(status: 204, description: "It is gone.", schema: nil)],
                problems: [.invalidInput, .notFound, .notPossible, .unavailable]),
            handler: { try await $0.revokeToken($1) }),
        Route(
            method: .get, path: "/api/access", scope: .admin,
            operation: Operation(
                id: "getAccess", summary: "Who has asked any node without a token in the last hour.",
                answers: [.init(status: 200, description: "Their addresses.", schema: "Access")],
                problems: [.invalidInput, .unavailable]),
            handler: { try await $0.access($1) }),
        Route(
            method: .post, path: "/api/access/require", scope: .admin,
            operation: Operation(
                id: "requireTokens", summary: "Every node that listens beyond its machine wants a token from now on.",
                answers: [.init(status: 200, description: "They do.", schema: "Tokens")],
                problems: [.invalidInput, .notPossible, .olderMember, .unavailable]),
            handler: { try await $0.requireTokens(true, $1) }),
        Route(
            method: .post, path: "/api/access/relax", scope: .admin,
            operation: Operation(
                id: "relaxTokens", summary: "Nodes answer without a token again. The tokens are kept.",
                answers: [.init(status: 200, description: "They do.", schema: "Tokens")],
                problems: [.invalidInput, .unavailable]),
            handler: { try await $0.requireTokens(false, $1) }),
        Route(
            method: .get, path: "/api/whoami", scope: .any,
            operation: Operation(
                id: "getCaller", summary: "What the token of this request allows.",
                answers: [.init(status: 200, description: "Its name and its scopes.", schema: "Caller")]),
            handler: { api, _ in api.json(CallerDocument(api.caller?.token)) }),
    ]
}

extension Operation.Parameter {
    fileprivate static let name = Self(
        name: "name", place: "path", schema: ["type": "string"], description: "The name of a token.")
}

extension API {
    /// `GET /api/tokens`
    func tokens(_ request: APIRequest) async throws -> Response {
        _ = try request.query([])
        return json(TokensDocument(try currentSettings()))
    }

    /// `POST /api/tokens/{name}`
    func addToken(_ request: APIRequest) async throws -> Response {
        _ = try request.query([])
        _ = try BodyFormat.of(request.headers, allowsLines: false)
        let name = try tokenName(request)
        let secret = Caller.newToken(named: name)
        let token = try TokenParser.parse(
            request.body,
            into: TokenSettings(name: name, digest: Caller.digest(of: secret), scopes: [], createdAt: clock()))
        try await requireMembersThatKnowTokens()
        _ = try await changeSettings(.addToken(token))
        return json(NewTokenDocument(secret, token), status: .created)
    }

    /// `DELETE /api/tokens/{name}`
    func revokeToken(_ request: APIRequest) async throws -> Response {
        _ = try request.query([])
        let name = try tokenName(request)
        let before = try currentSettings()
        if before.requiresTokens || gate?.isAlwaysRequired == true, gate?.hasRoot != true, admins(in: before) == [name]
        {
            throw Problem(
                .notPossible,
                "\(name) is the last token with the scope admin, tokens are required, and \(service.nodeName) has no "
                    + "cluster key, so nobody could change the cluster afterwards. Add another one first: apus token add "
                    + "NAME --scopes admin; nothing was changed")
        }
        try await requireMembersThatKnowTokens()
        // Also if it is gone here: an earlier revocation may not hold everywhere yet.
        _ = try await changeSettings(.revokeToken(name))
        guard before.token(name) != nil else {
            let nearest = nearestName(to: name, among: before.tokens.map(\.name))
            throw Problem(
                .notFound, "there is no token \(quoted(name))" + (nearest.map { ", did you mean \"\($0)\"?" } ?? ""))
        }
        return Response(status: .noContent)
    }

    private func tokenName(_ request: APIRequest) throws(Problem) -> String {
        let name = request.parameter
        guard !name.hasPrefix(Caller.prefix) else {
            throw .invalid("name", "must be the name of a token, not the token: mailer for apus_mailer_...")
        }
        guard NodeName.isValid(name) else {
            throw .invalid("name", "must match [a-z0-9][a-z0-9._-]{0,62}, got \(quoted(name))")
        }
        guard name != Caller.rootName else {
            throw .invalid("name", "root is the operator's token, which is made of the cluster key and changes with it")
        }
        return name
    }

    /// `GET /api/access`
    func access(_ request: APIRequest) async throws -> Response {
        _ = try request.query([])
        let isRequired = try currentSettings().requiresTokens
        try await requireMembersThatKnowTokens()
        let report = await service.tokenless()
        return json(
            AccessDocument(required: isRequired, withoutToken: report.hosts, missing: report.missing.map(\.rawValue)))
    }

    /// `POST /api/access/require` and `relax`
    func requireTokens(_ isRequired: Bool, _ request: APIRequest) async throws -> Response {
        _ = try request.query([])
        let hasAdmin = !admins(in: try currentSettings()).isEmpty
        guard !isRequired || hasAdmin || gate?.hasRoot == true else {
            throw Problem(
                .notPossible,
                "nobody could change the cluster afterwards: \(service.nodeName) has no cluster key, and no token has the scope "
                    + "admin. Make one first: apus token add operator --scopes admin; nothing was changed")
        }
        try await requireMembersThatKnowTokens()
        return json(TokensDocument(try await changeSettings(.requireTokens(isRequired))))
    }

    /// The names of the unexpired tokens with the scope `admin`.
    private func admins(in settings: ClusterSettings) -> [String] {
        let now = clock()
        return settings.tokens.filter { $0.scopes.contains(.admin) && !$0.hasExpired(at: now) }.map(\.name)
    }

    /// A member of an earlier version would let everybody in, and could not read the view.
    private func requireMembersThatKnowTokens() async throws(Problem) {
        switch await service.hindranceToTokens() {
        case nil: break
        case .tooOld(let node):
            throw Problem(
                .olderMember,
                "\(node) runs a version that does not know tokens: upgrade the nodes first; nothing was changed")
        case .silent(let node): throw .unchanged("\(node) does not answer, and has to be asked whether it knows tokens")
        }
    }
}

extension Schemas {
    static let ofTokens: [String: JSONValue] = [
        "TokenDraft": tokenDraft, "Token": token,
        "NewToken": object([
            "token": described(string, "For the header Authorization, behind Bearer."), "settings": reference("Token"),
        ]),
        "Tokens": object(["required": tokensRequired, "tokens": array(reference("Token"))]),
        "Access": object([
            "required": tokensRequired,
            "without_token": described(array(string), "Nodes that listen on loopback only keep no such list."),
            "missing": described(array(string), "Nodes that did not answer."),
        ]),
        "Caller": object([
            "name": described(nullable(string), "null: no token was sent, and none is needed."),
            "scopes": described(array(scope), "With those that they include."), "queues": array(string),
            "types": array(string),
        ]),
    ]

    private static let scope = words(TokenScopes.all.names)
    private static let tokensRequired = described(boolean, "Nodes that listen beyond their machine want a token.")
    private static let mostEntries = JSONValue.integer(Int64(Limits.tokenPatterns))

    private static func patterns(_ things: String) -> JSONValue {
        [
            "type": ["array", "null"], "maxItems": mostEntries,
            "items": ["type": "string", "minLength": 1, "maxLength": .integer(Int64(Limits.nameBytes))],
            "description": .string("Only tasks of these \(things): names, or their beginnings and *. None: all."),
        ]
    }

    private static let tokenDraft: JSONValue = [
        "type": "object", "additionalProperties": false, "required": ["scopes"],
        "properties": [
            "scopes": array(scope).with("minItems", 1).with("maxItems", mostEntries),
            "queues": patterns("queues"), "types": patterns("types"),
            "rate": [
                "type": ["integer", "null"], "minimum": 1, "maximum": .integer(Int64(Limits.tokenRate)),
                "description": "Requests a second at each node.",
            ],
            "expires_in": seconds("After so long it holds no more.", upTo: Limits.tokenSeconds),
        ],
    ]

    private static let token = object([
        "name": string, "scopes": array(scope), "queues": array(string), "types": array(string),
        "rate": nullable(count), "created_at": time, "expires_at": nullable(time),
    ])
}
