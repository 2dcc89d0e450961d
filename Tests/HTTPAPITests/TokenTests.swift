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

/// Who is let in, for what, and how often.
@Suite(.timeLimit(.minutes(2))) struct TokenTests {
    private let api = GuardedRoutes()
    private let root = GuardedRoutes.root

    /// The table of the manual: for each route, the words of its first column.
    private func documentedRoutes() throws -> [(route: String, takes: String)] {
        let page = URL(filePath: #filePath).deletingLastPathComponent()
            .appending(path: "../../Sources/Apus/Documentation.docc/Security.md").standardized
        let text = try String(contentsOf: page, encoding: .utf8)
        let table = try #require(text.split(separator: "\n\n").first { $0.hasPrefix("| takes | routes |") })
        return table.split(separator: "\n").flatMap { line in
            let cells = line.split(separator: "|")
            return cells[1].matches(of: /`([A-Z]+ \/[^`]*)`/).map { (String($0.output.1), String(cells[0])) }
        }
    }

    @Test func everyRouteTakesWhatTheManualSays() async throws {
        let documented = try documentedRoutes()
        #expect(documented.map(\.route).sorted() == Route.all.map { "\($0.method) \($0.path)" }.sorted())
        let includes = [
            "submit": [], "work": [], "watch": [], "read": ["watch"], "admin": ["submit", "work", "watch", "read"],
        ]
        var tokens: [String: String] = [:]
        for scope in includes.keys { tokens[scope] = try await api.add(scope, scope) }
        for route in Route.all {
            let takes = try #require(documented.first { $0.route == "\(route.method) \(route.path)" }).takes
            for path in [route.path] + route.aliases {
                let target = path.replacing(/\{\w+\}/, with: "x")
                api.service.update { $0.settings?.requiresTokens = true }
                let without = await api(route.method, target, as: nil).status
                #expect((without == 401) == !takes.contains("nothing"), "\(route.method) \(path) without a token")
                for (scope, token) in tokens {
                    let held = [scope] + (includes[scope] ?? [])
                    let isAllowed = !takes.contains("`") || held.contains { takes.contains("`\($0)`") }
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
    func whoNeedsOne(host: String, isRequired: Bool, isAlwaysRequired: Bool, status: Int) async {
        let api = GuardedRoutes(host: host, isRequired: isRequired, isAlwaysRequired: isAlwaysRequired)
        let answer = await api(.get, "/health", as: nil, from: "127.0.0.1")
        #expect(answer.status == status)
        #expect((answer.headers[.wwwAuthenticate] != nil) == (status == 401))
        #expect(await api(.get, "/health", as: nil, headers: [.authorization: "Basic YTpi"]).status == status)
    }

    @Test(arguments: [true, false]) func aNodeWithoutAViewWantsOneIfItHasAKey(hasKey: Bool) async {
        let api = GuardedRoutes(hasRoot: hasKey)
        api.service.update { $0.settings = nil }
        #expect(await api(.get, "/health", as: nil).status == (hasKey ? 401 : 200))
    }

    @Test func aTokenOfAnotherClusterIsOverlookedOnlyWhereThereAreNone() async throws {
        let api = GuardedRoutes(isRequired: false)
        let foreign = Caller.newToken(named: "shop")
        #expect(await api(.get, "/health", as: foreign).status == 200)
        _ = try await api.add("shop", "watch")
        #expect(await api(.get, "/health", as: foreign).status == 401)
    }

    @Test func onlyTheHashIsKeptAndARevokedTokenIsRefused() async throws {
        let token = try await api.add("mailer", "watch")
        #expect(
            token.hasPrefix("apus_mailer_") && api.service.settings?.tokens.map(\.digest) == [Caller.digest(of: token)])
        #expect(await !api(.get, "/api/tokens", as: root).text.contains(token.suffix(20)))
        #expect(await api(.get, "/health", as: token).status == 200)
        #expect(try await api(.get, "/health", as: String(token.dropLast())).problem().detail.contains("mistyped"))
        #expect(await api(.post, "/api/tokens/mailer", as: root, body: #"{"scopes":["read"]}"#).status == 409)
        #expect(await api(.delete, "/api/tokens/mailer", as: root).status == 204)
        #expect(try await api(.get, "/health", as: token).problem().detail.contains("revoked"))
        #expect(await api(.delete, "/api/tokens/mailer", as: root).status == 404)
    }

    @Test func theOperatorsTokenChangesWithTheKey() async {
        let next = Caller.newToken(named: "root")
        api.gate.setRootTokens([next])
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
    func whatIsWrongIsNamed(name: String, body: String, pointer: String) async throws {
        #expect(
            try await api(.post, "/api/tokens/\(name)", as: root, body: body).problem().errors.map(\.pointer) == [
                pointer
            ])
    }

    @Test func theGreatestValuesAreTaken() async throws {
        _ = try await api.add(
            "a", "read", #","rate":1000000,"expires_in":315360000,"types":\#((0..<32).map { "t\($0)" })"#)
    }

    @Test func aTokenExpiresAndGivesUpItsName() async throws {
        let token = try await api.add("brief", "watch", #","expires_in":60"#)
        api.pass(.milliseconds(59_999))
        #expect(await api(.get, "/health", as: token).status == 200)
        api.pass(.milliseconds(1))
        #expect(try await api(.get, "/health", as: token).problem().detail.contains("has expired"))
        _ = try await api.add("brief", "watch")
    }

    @Test func aRateHoldsForEachSecond() async throws {
        let (token, other) = (try await api.add("slow", "watch", #","rate":3"#), try await api.add("other", "watch"))
        for _ in 0..<2 {
            for _ in 0..<3 { #expect(await api(.get, "/health", as: token).status == 200) }
            let answer = await api(.get, "/health", as: token)
            #expect(answer.status == 429 && answer.headers[.retryAfter] == "1")
            #expect(await api(.get, "/health", as: other).status == 200)
            api.pass(.seconds(1))
        }
    }

    @Test func wrongTokensAreLimitedForEachAddress() async {
        let wrong = Caller.newToken(named: "old")
        for _ in 0..<Limits.wrongTokens { #expect(await api(.get, "/health", as: wrong).status == 401) }
        #expect(await api(.get, "/health", as: wrong).status == 429)
        #expect(await api(.get, "/health", as: wrong, from: "10.0.0.10").status == 401)
        #expect(api.audit.count == Limits.auditedRefusals)
        let metrics = await api(.get, "/metrics", as: root).text
        #expect(metrics.contains("apus_http_refusals_total{code=\"401\"} 11\n"))
        api.pass(.seconds(1))
        #expect(await api(.get, "/health", as: wrong).status == 401)
    }

    @Test func longPollsAreLimitedAndEndWithTheirToken() async throws {
        let token = try await api.add("shop", "submit")
        let task = try await api.submit(#""task_type":"echo""#, as: token)
        let statuses = try await withThrowingTaskGroup(of: Int.self) { [api] group in
            for _ in 0..<Limits.longPollsOfToken {
                group.addTask { await api(.get, task + "?wait=5", as: token).status }
            }
            _ = try await eventually { api.service.update { $0.waits } == Limits.longPollsOfToken ? true : nil }
            #expect(await api(.get, task + "?wait=5", as: token).status == 429)
            #expect(await api(.get, task, as: token).status == 200)
            #expect(await api(.delete, "/api/tokens/shop", as: root).status == 204)
            return try await group.reduce(into: Set<Int>()) { $0.insert($1) }
        }
        #expect(statuses == [401])
    }

    @Test func aSubmissionThatWaitsIsToldOnlyThatItWasAccepted() async throws {
        let token = try await api.add("shop", "submit")
        async let answer = api(.post, "/api/tasks?wait=5", as: token, body: #"{"task_type":"echo"}"#)
        let id = try await eventually { [api] in api.service.update { $0.waiters.keys.first } }
        api.service.update { $0.settings?.tokens = [] }
        api.service.finish(id, result: #""secret""#)
        let told = await answer
        #expect(told.status == 202 && !told.text.contains("secret"))
    }

    @Test func aNodeWithoutAPermitTellsTokensOnlyNumbers() async throws {
        let token = try await api.add("operator", "admin")
        api.service.update { $0.knowsNewestSettings = false }
        #expect(await api(.get, "/api/cluster", as: token).status == 200)
        for asker in [token, Caller.newToken(named: "new")] {
            let answer = await api(.get, "/api/tasks", as: asker)
            #expect(answer.status == 503 && answer.headers[.retryAfter] != nil)
        }
        #expect(await api(.post, "/api/cluster/recover", as: token).status == 503)
        #expect(await api(.post, "/api/cluster/recover", as: root).status == 200)
    }

    @Test func requiringThemWantsAWayBackAndMembersThatKnowThem() async throws {
        let api = GuardedRoutes(isRequired: false, hasRoot: false)
        #expect(try await api(.post, "/api/access/require", as: nil).problem().detail.contains("--scopes admin"))
        api.service.update { $0.hindrance = .tooOld(Samples.node(2)) }
        let refused = try await api(.post, "/api/tokens/a", as: nil, body: #"{"scopes":["admin"]}"#).problem()
        #expect(refused.status == 409 && refused.detail.hasPrefix("node-2 runs a version"))
        api.service.update { $0.hindrance = nil }
        _ = try await api.add("operator", "admin")
        #expect(
            try await api(.get, "/api/access", as: nil).decoded(as: AccessDocument.self).withoutToken == ["10.0.0.9"])
        #expect(await api(.post, "/api/access/require", as: nil).status == 200)
        #expect(await api(.get, "/api/access", as: nil).status == 401)
    }

    @Test func changesAndRefusalsAreAuditedWithoutSecrets() async throws {
        let token = try await api.add("viewer", "read")
        _ = await api(.get, "/api/tasks", as: token)
        _ = await api(.delete, "/api/tasks?all=true&dry_run=true", as: root)
        _ = await api(.patch, "/api/queues/mail", as: token, body: #"{"paused":true}"#)
        _ = await api(.delete, "/api/tokens/\(token)", as: root)
        // It knows no trials, and does it.
        _ = await api(.post, "/api/cluster/drain?dry_run=true", as: root)
        let lines = api.audit.map { line in ["who", "from", "what", "which", "outcome"].map { line[$0] ?? "" } }
        #expect(
            lines == [
                ["root", "10.0.0.9", "addToken", "viewer", "201"],
                ["viewer", "10.0.0.9", "changeQueue", "mail", "403"],
                ["root", "10.0.0.9", "revokeToken", "***", "422"],
                ["root", "10.0.0.9", "drainNode", "", "202"],
            ])
    }

    @Test func aKeyBelongsToItsTokenAndAConflictHidesTheTask() async throws {
        let (one, other) = (try await api.add("one", "submit"), try await api.add("other", "submit"))
        let fields = #""task_type":"echo","idempotency_key":"order-7""#
        for token in [one, one, other] { _ = try await api.submit(fields, as: token) }
        let bodies = api.service.submitted.map(\.idempotency?.body)
        #expect(bodies[0] == bodies[1] && bodies[0] != bodies[2])
        #expect(api.service.submitted.map(\.submittedBy) == ["one", "one", "other"])
        api.service.update { $0.refusal = .keyConflict(Samples.id) }
        let told = await api(.post, "/api/tasks", as: other, body: "{\(fields)}")
        #expect(told.status == 422 && !told.text.contains("\(Samples.id)") && told.headers[.location] == nil)
        #expect(try await api(.post, "/api/tasks", as: root, body: "{\(fields)}").problem().id == Samples.id)
    }

    @Test func aWebSocketBringsItsTokenAsAProtocolAndEndsWithIt() async throws {
        let token = Caller.newToken(named: "page")
        try await withServer { server in
            let tokens = [token, Caller.newToken(named: "other")].map {
                TokenSettings(name: "page", digest: Caller.digest(of: $0), scopes: .watch, createdAt: Samples.time)
            }
            server.service.update { $0.settings?.tokens = tokens }
            try await server.connected { client in
                try await client.send(
                    "GET /api/events HTTP/1.1\r\nHost: x\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n"
                        + "Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n"
                        + "Sec-WebSocket-Protocol: apus, apus.token.\(token)\r\n\r\n")
                let answer = try await client.response(hasBody: false)
                #expect(answer.status == 101 && answer.headers[.secWebSocketProtocol] == "apus")
                _ = try await client.read(upTo: "hello")
                server.service.update { state in
                    state.settings?.tokens.removeFirst()
                    state.pulse.members[1].state = .dead
                }
                await #expect(throws: ConnectionEnded.self) { try await client.read(upTo: #""was":"alive""#) }
            }
        }
    }
}
