import ApusAPIModel
import ApusPrimitives
import ApusWebServer
import HTTPTypes
import Synchronization
import Testing

@testable import ApusHTTPAPI

/// Tests the `max_age` parameter and the `Server-Timing` header, which all read routes support.
@Suite struct ResponseCacheTests {
    private let cache = ResponseCache()
    private let start = ContinuousClock.now

    private static func makeResponse(_ status: HTTPResponse.Status = .ok, bytes: Int = 1)
        -> ResponseCache.CachedResponse
    {
        .init(response: Response(status: status, body: Array(repeating: 0, count: bytes)), buildTime: .milliseconds(3))
    }

    /// Requests `target` and returns true if the response had to be computed.
    private func isCacheMiss(
        _ target: String = "/", after milliseconds: Int = 0, maxAge: Duration = .milliseconds(500),
        _ response: ResponseCache.CachedResponse = makeResponse()
    ) async throws -> Bool {
        var isCacheMiss = false
        let now = start + .milliseconds(milliseconds)
        _ = try await cache.cachedResponse(for: .init(token: nil, target: target), maxAge: maxAge, at: now) {
            isCacheMiss = true
            return response
        }
        return isCacheMiss
    }

    @Test func responseIsReusedWithinMaxAge() async throws {
        #expect(try await isCacheMiss())
        #expect(try await !isCacheMiss(after: 499))
        let again = try await cache.cachedResponse(
            for: .init(token: nil, target: "/"), maxAge: .seconds(1), at: start + .milliseconds(700)
        ) { Self.makeResponse(.notFound) }
        #expect((again.response.status, again.age, again.buildTime) == (.ok, .milliseconds(700), .milliseconds(3)))
        #expect(try await isCacheMiss(after: 500))
        #expect(try await isCacheMiss(after: 600, maxAge: .zero))
        #expect(try await !isCacheMiss(after: 1099), "the newest one is kept")
    }

    @Test func failedOrOversizedResponsesAreNotCached() async throws {
        for response in [
            Self.makeResponse(.serviceUnavailable), Self.makeResponse(bytes: APILimits.cachedResponseBytes + 1),
        ] {
            #expect(try await isCacheMiss("/", response))
        }
        #expect(try await isCacheMiss("/", Self.makeResponse(bytes: APILimits.cachedResponseBytes)))
        #expect(try await !isCacheMiss())
    }

    @Test func oldestEntryIsEvictedAtTheCountLimit() async throws {
        for number in 0..<APILimits.cachedResponses { #expect(try await isCacheMiss("/\(number)")) }
        #expect(try await !isCacheMiss("/0"))
        #expect(try await isCacheMiss("/one more"))
        #expect(try await !isCacheMiss("/1"))
        #expect(try await isCacheMiss("/0"))
    }

    @Test func oldestEntryIsEvictedAtTheByteLimit() async throws {
        // Together with its two-byte target, each entry takes one eighth of the byte limit.
        let large = Self.makeResponse(bytes: APILimits.responseCacheBytes / 8 - 2)
        for number in 0..<8 { #expect(try await isCacheMiss("/\(number)", large)) }
        #expect(try await !isCacheMiss("/0"))
        #expect(try await isCacheMiss("/", Self.makeResponse(bytes: 0)))
        #expect(try await !isCacheMiss("/1"))
        #expect(try await isCacheMiss("/0"))
    }

    /// If the shared computation fails, each waiter computes its own response, because the failure may be specific to
    /// one client.
    @Test(arguments: [false, true]) func concurrentRequestsShareOneResponse(fails: Bool) async throws {
        let computations = Counter()
        let key = ResponseCache.Key(token: nil, target: "/")
        let successCount = await withTaskGroup(of: Bool.self) { [cache, start] group in
            for _ in 0..<20 {
                group.addTask {
                    let response = try? await cache.cachedResponse(for: key, maxAge: .seconds(1), at: start) {
                        guard computations.next() == 1 else { return Self.makeResponse() }
                        _ = try await eventually { cache.waiterCount == 19 ? true : nil }
                        if fails { throw Problem.unavailable("not now") }
                        return Self.makeResponse()
                    }
                    return response != nil
                }
            }
            return await group.reduce(0) { $0 + ($1 ? 1 : 0) }
        }
        #expect((computations.next() - 1, successCount, cache.waiterCount) == (fails ? 20 : 1, fails ? 19 : 20, 0))
    }

    private final class Counter: Sendable {
        private let count = Atomic(0)

        func next() -> Int { count.add(1, ordering: .relaxed).newValue }
    }

    // MARK: Routes

    @Test func onlyRequestsWithMaxAgeGetCachedResponses() async throws {
        let api = RouteHarness()
        for (query, count) in [
            ("queue=a&max_age=60", 1), ("max_age=59.5&queue=a", 1), ("queue=b&max_age=60", 2), ("queue=a", 3),
            ("queue=a&max_age=0", 4), ("queue=a&max_age=60", 4),
        ] {
            let response = try await api(.get, "/api/tasks?" + query)
            #expect(response.status == 200 && api.service.update { $0.queries.count } == count, "\(query)")
            #expect(response.headers[.serverTiming]?.wholeMatch(of: /work;dur=\d+\.\d, age;dur=\d+\.\d/) != nil)
        }
    }

    @Test func longPollBypassesTheCache() async throws {
        let api = RouteHarness()
        api.service.update { $0.lookups[Samples.id] = .found(Samples.task) }
        let path = "/api/tasks/\(Samples.id)?max_age=60"
        for query in ["", "&wait=1"] { #expect(try await api(.get, path + query).status == 200) }
        api.service.update { $0.lookups[Samples.id] = .unknown }
        #expect(try await api(.get, path).status == 200)
        #expect(try await api(.get, path + "&wait=1").status == 404)
        #expect(try await api(.get, path, headers: [.prefer: "wait=1"]).status == 404)
    }

    @Test func cacheIsPerTokenAndEveryRequestIsAuthenticated() async throws {
        let api = AuthenticatedRouteHarness()
        let (one, other) = (try await api.createToken("one", "read"), try await api.createToken("other", "read"))
        let path = "/api/tasks?max_age=60"
        for token in [one, one, other, other] { #expect(await api(.get, path, as: token).status == 200) }
        #expect(api.service.update { $0.queries.count } == 2)
        #expect(await api(.get, path, as: nil).status == 401)
        #expect(await api(.delete, "/api/tokens/one", as: AuthenticatedRouteHarness.root).status < 300)
        #expect(await api(.get, path, as: one).status == 401)
    }

    @Test(arguments: ["max_age=60.01", "max_age=-1", "max_age=nan", "max_age=", "max_age", "max_age=1&max_age=1"])
    func invalidMaxAgeIsRejected(query: String) async throws {
        #expect(try await RouteHarness()(.get, "/api/queues?" + query).problem().errors.map(\.pointer) == ["?max_age"])
    }

    @Test func everyReadRouteAcceptsAndDocumentsMaxAge() async throws {
        let others = ["/api/events", "/api/export", "/api/files/{id}"]
        let reads = Route.all.filter { $0.method == .get && $0.path.hasPrefix("/api/") && !others.contains($0.path) }
        #expect(reads.map(\.path) == Route.all.filter(\.isJSONRead).map(\.path))
        for route in reads {
            guard case .array(let parameters)? = OpenAPI.document["paths"]?[route.path]?["get"]?["parameters"] else {
                Issue.record("\(route.path) has no parameters")
                continue
            }
            #expect(parameters.contains { $0["name"] == "max_age" })
            guard !route.path.contains("{") else { continue }
            let required = route.path == "/api/results" ? "&ids=\(Samples.id)" : ""
            let response = try await RouteHarness()(.get, route.path + "?max_age=0.5" + required)
            #expect(response.status != 422, "\(route.path)")
        }
    }

    @Test func serverTimingIsExposedToMemberOrigins() {
        let headers = Response(status: .ok).withCORSHeaders(allowing: "http://127.0.0.1:8001").headers
        #expect(headers[.fromLiteral("Access-Control-Expose-Headers")]?.contains("Server-Timing") == true)
    }
}
