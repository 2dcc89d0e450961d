import ApusAPIModel
import ApusAPIReports
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews
import Foundation
import HTTPTypes
import Testing

@testable import ApusHTTPAPI

/// Tests token authentication, scopes and rate limits.
@Suite(.timeLimit(.minutes(2))) struct TokenTests {
    private let api = AuthenticatedRouteHarness()
    private let root = AuthenticatedRouteHarness.root

    /// Every route, by the scopes that allow it. This repeats the route table on purpose, so that no permission changes by accident.
    private static let routesByScopes: [String: [String]] = [
        "none": [
            "GET /", "GET /assets/{file}", "GET /docs", "GET /openapi.json", "GET /livez", "GET /readyz",
        ],
        "any": [
            "GET /api/whoami"
        ],
        "submit": [
            "POST /api/tasks", "POST /api/tasks/batch", "PATCH /api/tasks/{id}", "DELETE /api/tasks/{id}",
            "POST /api/tasks/{id}/retry", "POST /api/workflows", "POST /api/workflows/{id}/tasks",
            "DELETE /api/workflows/{id}", "POST /api/topics/{topic}", "POST /api/workflows/{id}/retry",
            "POST /api/tasks/{id}/complete", "POST /api/tasks/{id}/fail", "POST /api/signals/{signal}",
        ],
        "submit work": [
            "POST /api/files"
        ],
        "submit work read": [
            "GET /api/results", "GET /api/files/{id}", "GET /api/tasks/{id}/parents", "GET /api/tasks/{id}",
            "GET /api/tasks/{id}/events",
            "GET /api/tasks/{id}/why", "GET /api/workflows/{id}", "GET /api/workflows/{id}/graph",
        ],
        "work": [
            "POST /api/leases", "POST /api/leases/outcomes", "POST /api/leases/{lease}/complete",
            "POST /api/leases/{lease}/fail", "POST /api/leases/{lease}/wait", "POST /api/leases/{lease}/release",
            "POST /api/leases/{lease}/extend", "POST /api/leases/{lease}/progress",
        ],
        "watch": [
            "GET /health", "GET /metrics", "GET /api/cluster", "GET /api/cluster/recovery", "GET /api/cluster/key",
            "GET /api/workers", "GET /api/scaling", "GET /api/queues", "GET /api/queues/{queue}", "GET /api/history",
            "GET /api/events",
        ],
        "read": [
            "GET /api/tasks", "GET /api/workflows", "GET /api/dead-letters", "GET /api/dead-letters/groups",
            "GET /api/dead-letters/{id}", "GET /api/export", "GET /api/errors",
            "GET /api/dead-letters/retries/{retry}", "GET /api/troubles", "GET /api/schedules",
            "GET /api/schedules/{schedule}", "GET /api/subscriptions", "GET /api/subscriptions/{subscription}",
            "GET /api/tasks/ended", "GET /api/task-types", "GET /api/apps", "GET /api/apps/{app}", "GET /api/alerts",
            "GET /api/archive",
        ],
        "admin": [
            "DELETE /api/tasks", "POST /api/dead-letters/retry", "POST /api/dead-letters/purge",
            "POST /api/dead-letters/{id}/retry", "POST /api/dead-letters/{id}/purge", "PATCH /api/queues/{queue}",
            "POST /api/queues/{queue}/redrive",
            "PATCH /api/task-types/{type}", "DELETE /api/task-types/{type}", "PUT /api/apps/{app}",
            "DELETE /api/apps/{app}", "PUT /api/schedules/{schedule}", "DELETE /api/schedules/{schedule}",
            "PUT /api/subscriptions/{subscription}", "DELETE /api/subscriptions/{subscription}",
            "POST /api/cluster/drain", "POST /api/cluster/leave", "POST /api/cluster/recover",
            "POST /api/nodes/{node}/drain", "POST /api/nodes/{node}/leave", "PUT /api/nodes/{node}/log-level",
            "GET /api/tokens", "POST /api/tokens/{name}", "DELETE /api/tokens/{name}", "GET /api/access",
            "POST /api/access/require", "POST /api/access/relax", "POST /api/import", "POST /api/cluster/key/require",
            "POST /api/cluster/key/relax",
        ],
    ]

    private func scopes(allowing route: some StringProtocol) throws -> [String] {
        let row = Self.routesByScopes.first { $0.value.contains(String(route)) }
        return try #require(row?.key, "\(route)").split(separator: " ").map { String($0) }
    }

    private func readManualPage(_ page: String) throws -> String {
        let file = URL(filePath: #filePath).deletingLastPathComponent()
            .appending(path: "../../../Sources/Apus/Documentation.docc/\(page)").standardized
        return try String(contentsOf: file, encoding: .utf8)
    }

    @Test func theManualListsEveryScopeAndPublicRoute() throws {
        let sections = try readManualPage("Reference/SecurityReference.md").split(separator: "\n## ")
        let section = try #require(sections.first { $0.hasPrefix("Scopes\n") })
        let rows = section.matches(of: /(?m)^\| `(\w+)` \|.*\| `([A-Z]+ \/[^`]*)` \|$/)
        #expect(rows.map { String($0.output.1) }.sorted() == TokenScopes.all.names.sorted())
        for row in rows { #expect(try scopes(allowing: row.output.2) == [String(row.output.1)]) }

        let paragraph = try #require(section.split(separator: "\n\n").first { $0.contains("need no token") })
        let publicRoutes = paragraph.matches(of: /`([A-Z]+ \/[^`]*)`/).map { String($0.output.1) }
        #expect(publicRoutes.sorted() == Self.routesByScopes["none"]?.sorted())
    }

    @Test func theManualListsEveryResourceAndAlert() throws {
        let paragraphs = try readManualPage("Reference/HTTP.md").split(separator: "\n\n")
        let table = try #require(paragraphs.first { $0.hasPrefix("| Resource | Paths |") })
        let documented = table.matches(of: /`\/api\/([^`]+)`/).map { String($0.output.1) }
        let current = Route.all.filter { $0.replacedBy == nil && $0.path.hasPrefix("/api/") }
        #expect(Set(documented) == Set(current.map { String($0.path.split(separator: "/")[1]) }))

        let troubleshooting = try readManualPage("Operations/Troubleshooting.md")
        let alerts = troubleshooting.matches(of: /Alert `(\w+)`:/).map { String($0.output.1) }
        #expect(alerts.sorted() == ClusterAlert.Name.allCases.map(\.rawValue).sorted())
    }

    @Test func everyRouteRequiresItsScope() async throws {
        let listed = Self.routesByScopes.values.joined().sorted()
        #expect(listed == Route.all.map { "\($0.method) \($0.path)" }.sorted())
        let includes = [
            "submit": [], "work": [], "watch": [], "read": ["watch"], "admin": ["submit", "work", "watch", "read"],
        ]
        var tokens: [String: String] = [:]
        for scope in includes.keys { tokens[scope] = try await api.createToken(scope, scope) }
        for route in Route.all {
            let allowed = try scopes(allowing: "\(route.method) \(route.path)")
            for path in [route.path] + route.aliases {
                let target = path.replacing(/\{\w+\}/, with: "x")
                api.service.update { $0.settings?.requiresTokens = true }
                let without = await api(route.method, target, as: nil).status
                #expect((without == 401) == (allowed != ["none"]), "\(route.method) \(path) without a token")
                for (scope, token) in tokens {
                    let held = [scope] + (includes[scope] ?? [])
                    let isAllowed = (held + ["none", "any"]).contains { allowed.contains($0) }
                    let status = await api(route.method, target, as: token).status
                    #expect(
                        status != 401 && (status == 403) == !isAllowed, "\(route.method) \(path) as \(scope): \(status)"
                    )
                }
            }
        }
    }

    @Test(arguments: [
        ("127.0.0.1", false, false, 200), ("::1", true, false, 200), ("127.0.0.1", false, true, 401),
        ("10.0.0.7", false, false, 200), ("10.0.0.7", true, false, 401), ("0.0.0.0", true, false, 401),
    ])
    func tokenRequirementDependsOnAddressAndSettings(
        host: String, isRequired: Bool, isAlwaysRequired: Bool, status: Int
    ) async {
        let api = AuthenticatedRouteHarness(host: host, isRequired: isRequired, isAlwaysRequired: isAlwaysRequired)
        let response = await api(.get, "/health", as: nil, from: "127.0.0.1")
        #expect(response.status == status)
        #expect((response.headers[.wwwAuthenticate] != nil) == (status == 401))
        #expect(await api(.get, "/health", as: nil, headers: [.authorization: "Basic YTpi"]).status == status)
    }

    @Test(arguments: [true, false]) func nodeWithoutAViewRequiresATokenIfItHasAKey(hasKey: Bool) async {
        let api = AuthenticatedRouteHarness(hasRoot: hasKey)
        api.service.update { $0.settings = nil }
        #expect(await api(.get, "/health", as: nil).status == (hasKey ? 401 : 200))
    }

    @Test func unknownTokenIsIgnoredOnlyIfClusterHasNoTokens() async throws {
        let api = AuthenticatedRouteHarness(isRequired: false)
        let foreign = Caller.generateTokenSecret(named: "shop")
        #expect(await api(.get, "/health", as: foreign).status == 200)
        _ = try await api.createToken("shop", "watch")
        #expect(await api(.get, "/health", as: foreign).status == 401)
    }

    @Test func onlyTheHashIsStoredAndRevokedTokenIsRejected() async throws {
        let token = try await api.createToken("mailer", "watch")
        #expect(
            token.hasPrefix("apus_mailer_")
                && api.service.settings.lastSeen?.tokens.map(\.digest) == [Caller.digest(of: token)])
        #expect(await !api(.get, "/api/tokens", as: root).text.contains(token.suffix(20)))
        #expect(await api(.get, "/health", as: token).status == 200)
        #expect(try await api(.get, "/health", as: String(token.dropLast())).problem().detail.contains("mistyped"))
        #expect(await api(.post, "/api/tokens/mailer", as: root, body: #"{"scopes":["read"]}"#).status == 409)
        #expect(await api(.delete, "/api/tokens/mailer", as: root).status == 204)
        #expect(try await api(.get, "/health", as: token).problem().detail.contains("revoked"))
        #expect(await api(.delete, "/api/tokens/mailer", as: root).status == 404)
    }

    @Test func rootTokenChangesWithTheClusterKey() async {
        let next = Caller.generateTokenSecret(named: "root")
        api.authenticator.setRootTokens([next])
        #expect(await api(.get, "/api/tokens", as: next).status == 200)
        #expect(await api(.get, "/api/tokens", as: root).status == 401)
    }

    @Test(arguments: [
        ("a", "{}", "/scopes"), ("a", #"{"scopes":["all"]}"#, "/scopes/0"), ("root", #"{"scopes":["read"]}"#, "name"),
        ("A", #"{"scopes":["read"]}"#, "name"), ("a", #"{"scopes":["admin"],"types":["t"]}"#, "/types"),
        ("a", #"{"scopes":["read"],"queues":["*.eu"]}"#, "/queues/0"), ("a", #"{"scopes":["read"],"rate":0}"#, "/rate"),
        ("a", #"{"scopes":["read"],"rate":1000001}"#, "/rate"),
        ("a", #"{"scopes":["read"],"expires_in":315360001}"#, "/expires_in"),
        ("a", #"{"scopes":["read"],"types":\#((0...32).map { "t\($0)" })}"#, "/types"),
    ])
    func invalidTokenRequestIsRejectedWithFieldPointer(name: String, body: String, pointer: String) async throws {
        #expect(
            try await api(.post, "/api/tokens/\(name)", as: root, body: body).problem().errors.map(\.pointer) == [
                pointer
            ])
    }

    @Test func maximumValuesAreAccepted() async throws {
        _ = try await api.createToken(
            "a", "read", #","rate":1000000,"expires_in":315360000,"types":\#((0..<32).map { "t\($0)" })"#)
    }

    @Test func expiredTokenIsRejectedAndItsNameIsReusable() async throws {
        let token = try await api.createToken("brief", "watch", #","expires_in":60"#)
        api.advanceClock(by: .milliseconds(59_999))
        #expect(await api(.get, "/health", as: token).status == 200)
        api.advanceClock(by: .milliseconds(1))
        #expect(try await api(.get, "/health", as: token).problem().detail.contains("expired at"))
        _ = try await api.createToken("brief", "watch")
    }

    @Test func rateLimitAppliesPerTokenPerSecond() async throws {
        let (token, other) = (
            try await api.createToken("slow", "watch", #","rate":3"#), try await api.createToken("other", "watch")
        )
        for _ in 0..<2 {
            for _ in 0..<3 { #expect(await api(.get, "/health", as: token).status == 200) }
            let response = await api(.get, "/health", as: token)
            #expect(response.status == 429 && response.headers[.retryAfter] == "1")
            #expect(await api(.get, "/health", as: other).status == 200)
            api.advanceClock(by: .seconds(1))
        }
    }

    @Test func invalidTokensAreRateLimitedPerAddress() async {
        let wrong = Caller.generateTokenSecret(named: "old")
        for _ in 0..<Limits.invalidTokensPerSecond { #expect(await api(.get, "/health", as: wrong).status == 401) }
        #expect(await api(.get, "/health", as: wrong).status == 429)
        #expect(await api(.get, "/health", as: wrong, from: "10.0.0.10").status == 401)
        #expect(api.audit.count == Limits.auditedRejectionsPerSecond)
        let metrics = await api(.get, "/metrics", as: root).text
        #expect(metrics.contains("apus_http_refusals_total{code=\"401\"} 11\n"))
        api.advanceClock(by: .seconds(1))
        #expect(await api(.get, "/health", as: wrong).status == 401)
    }

    @Test func longPollsAreLimitedAndEndWhenTokenIsRevoked() async throws {
        let token = try await api.createToken("shop", "submit")
        let task = try await api.submit(#""task_type":"echo""#, as: token)
        let statuses = try await withThrowingTaskGroup(of: Int.self) { [api] group in
            for _ in 0..<Limits.longPollsPerToken {
                group.addTask { await api(.get, task + "?wait=5", as: token).status }
            }
            _ = try await eventually { api.service.update { $0.waitCount } == Limits.longPollsPerToken ? true : nil }
            #expect(await api(.get, task + "?wait=5", as: token).status == 429)
            #expect(await api(.get, task, as: token).status == 200)
            #expect(await api(.delete, "/api/tokens/shop", as: root).status == 204)
            return try await group.reduce(into: Set<Int>()) { $0.insert($1) }
        }
        #expect(statuses == [401])
    }

    @Test func submitAndWaitWithholdsResultAfterTokenIsRevoked() async throws {
        let token = try await api.createToken("shop", "submit")
        async let response = api(.post, "/api/tasks?wait=5", as: token, body: #"{"task_type":"echo"}"#)
        let id = try await eventually { [api] in api.service.update { $0.waiters.keys.first } }
        api.service.update { $0.settings?.tokens = [] }
        api.service.finish(id, result: #""secret""#)
        let reply = await response
        #expect(reply.status == 202 && !reply.text.contains("secret"))
    }

    @Test func nodeWithoutAPermitServesTokensOnlyMonitoringRoutes() async throws {
        let token = try await api.createToken("operator", "admin")
        api.service.update { $0.hasLatestSettings = false }
        #expect(await api(.get, "/api/cluster", as: token).status == 200)
        for callerToken in [token, Caller.generateTokenSecret(named: "new")] {
            let response = await api(.get, "/api/tasks", as: callerToken)
            #expect(response.status == 503 && response.headers[.retryAfter] != nil)
        }
        #expect(await api(.post, "/api/cluster/recover", as: token).status == 503)
        #expect(await api(.post, "/api/cluster/recover", as: root).status == 200)
    }

    @Test func requiringTokensNeedsAnAdminToken() async throws {
        let api = AuthenticatedRouteHarness(isRequired: false, hasRoot: false)
        #expect(try await api(.post, "/api/access/require", as: nil).problem().detail.contains("--scopes admin"))
        _ = try await api.createToken("operator", "admin")
        #expect(
            try await api(.get, "/api/access", as: nil).decoded(as: AccessDocument.self).withoutToken == ["10.0.0.9"])
        #expect(await api(.post, "/api/access/require", as: nil).status == 200)
        #expect(await api(.get, "/api/access", as: nil).status == 401)
    }

    @Test func changesAndRejectionsAreAuditedWithoutSecrets() async throws {
        let token = try await api.createToken("viewer", "read")
        _ = await api(.get, "/api/tasks", as: token)
        _ = await api(.delete, "/api/tasks?all=true&dry_run=true", as: root)
        _ = await api(.patch, "/api/queues/mail", as: token, body: #"{"paused":true}"#)
        _ = await api(.delete, "/api/tokens/\(token)", as: root)
        // The drain route does not support dry runs, so the request is rejected and audited.
        _ = await api(.post, "/api/cluster/drain?dry_run=true", as: root)
        let lines = api.audit.map { line in ["who", "from", "what", "which", "outcome"].map { line[$0] ?? "" } }
        #expect(
            lines == [
                ["root", "10.0.0.9", "addToken", "viewer", "201"],
                ["viewer", "10.0.0.9", "changeQueue", "mail", "403"],
                ["root", "10.0.0.9", "revokeToken", "***", "422"],
                ["root", "10.0.0.9", "drainNode", "", "422"],
            ])
    }

    @Test func idempotencyKeyIsBoundToItsTokenAndConflictHidesTheTask() async throws {
        let (one, other) = (try await api.createToken("one", "submit"), try await api.createToken("other", "submit"))
        let fields = #""task_type":"echo","idempotency_key":"order-7""#
        for token in [one, one, other] { _ = try await api.submit(fields, as: token) }
        let bodies = api.service.submitted.map(\.idempotency?.body)
        #expect(bodies[0] == bodies[1] && bodies[0] != bodies[2])
        #expect(api.service.submitted.map(\.submittedBy) == ["one", "one", "other"])
        api.service.update { $0.rejection = .keyConflict(Samples.id) }
        let reply = await api(.post, "/api/tasks", as: other, body: "{\(fields)}")
        #expect(reply.status == 422 && !reply.text.contains("\(Samples.id)") && reply.headers[.location] == nil)
        #expect(try await api(.post, "/api/tasks", as: root, body: "{\(fields)}").problem().id == Samples.id)
    }

    @Test func webSocketSendsTokenAsSubprotocolAndClosesOnRevocation() async throws {
        let token = Caller.generateTokenSecret(named: "page")
        try await withServer { server in
            let tokens = [token, Caller.generateTokenSecret(named: "other")].map {
                APITokenSettings(name: "page", digest: Caller.digest(of: $0), scopes: .watch, createdAt: Samples.time)
            }
            server.service.update { $0.settings?.tokens = tokens }
            try await server.withConnection { client in
                try await client.send(
                    "GET /api/events HTTP/1.1\r\nHost: x\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n"
                        + "Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n"
                        + "Sec-WebSocket-Protocol: apus, apus.token.\(token)\r\n\r\n")
                let response = try await client.response(hasBody: false)
                #expect(response.status == 101 && response.headers[.secWebSocketProtocol] == "apus")
                _ = try await client.read(upTo: "hello")
                server.service.update { state in
                    state.settings?.tokens.removeFirst()
                    state.liveStats.members[1].state = .dead
                }
                await #expect(throws: ConnectionEnded.self) { try await client.read(upTo: #""was":"alive""#) }
            }
        }
    }
}
