import ApusAPIModel
import ApusPrimitives
import ApusWebServer
import HTTPTypes
import Synchronization
import Testing

@testable import ApusHTTPAPI

/// `max_age` and `Server-Timing`, which all reads have.
@Suite struct RecentAnswersTests {
    private let recent = ResponseCache()
    private let start = ContinuousClock.now

    private static func answer(_ status: HTTPResponse.Status = .ok, bytes: Int = 1) -> ResponseCache.CachedResponse {
        .init(response: Response(status: status, body: Array(repeating: 0, count: bytes)), buildTime: .milliseconds(3))
    }

    /// Whether the answer had to be made.
    private func isMade(
        _ target: String = "/", after milliseconds: Int = 0, maxAge: Duration = .milliseconds(500),
        _ answer: ResponseCache.CachedResponse = answer()
    ) async throws -> Bool {
        var isMade = false
        let now = start + .milliseconds(milliseconds)
        _ = try await recent.cachedResponse(for: .init(token: nil, target: target), maxAge: maxAge, at: now) {
            isMade = true
            return answer
        }
        return isMade
    }

    @Test func anAnswerIsRepeatedWhileItIsYoungEnough() async throws {
        #expect(try await isMade())
        #expect(try await !isMade(after: 499))
        let again = try await recent.cachedResponse(
            for: .init(token: nil, target: "/"), maxAge: .seconds(1), at: start + .milliseconds(700)
        ) { Self.answer(.notFound) }
        #expect((again.response.status, again.age, again.buildTime) == (.ok, .milliseconds(700), .milliseconds(3)))
        #expect(try await isMade(after: 500))
        #expect(try await isMade(after: 600, maxAge: .zero))
        #expect(try await !isMade(after: 1099), "the newest one is kept")
    }

    @Test func whatIsNoSuccessOrTooLargeIsNotKept() async throws {
        for answer in [Self.answer(.serviceUnavailable), Self.answer(bytes: APILimits.cachedResponseBytes + 1)] {
            #expect(try await isMade("/", answer))
        }
        #expect(try await isMade("/", Self.answer(bytes: APILimits.cachedResponseBytes)))
        #expect(try await !isMade())
    }

    @Test func theOldestAnswerGoesWhenThereAreTooMany() async throws {
        for number in 0..<APILimits.cachedResponses { #expect(try await isMade("/\(number)")) }
        #expect(try await !isMade("/0"))
        #expect(try await isMade("/one more"))
        #expect(try await !isMade("/1"))
        #expect(try await isMade("/0"))
    }

    @Test func theOldestAnswerGoesWhenTheyAreTooLarge() async throws {
        // With its target of two bytes, each is an eighth of the room.
        let large = Self.answer(bytes: APILimits.responseCacheBytes / 8 - 2)
        for number in 0..<8 { #expect(try await isMade("/\(number)", large)) }
        #expect(try await !isMade("/0"))
        #expect(try await isMade("/", Self.answer(bytes: 0)))
        #expect(try await !isMade("/1"))
        #expect(try await isMade("/0"))
    }

    /// After a failure each makes his own, since it may have been that of one client alone.
    @Test(arguments: [false, true]) func requestsUnderWayShareOneAnswer(fails: Bool) async throws {
        let made = Counter()
        let key = ResponseCache.Key(token: nil, target: "/")
        let told = await withTaskGroup(of: Bool.self) { [recent, start] group in
            for _ in 0..<20 {
                group.addTask {
                    let answer = try? await recent.cachedResponse(for: key, maxAge: .seconds(1), at: start) {
                        guard made.next() == 1 else { return Self.answer() }
                        _ = try await eventually { recent.waiterCount == 19 ? true : nil }
                        if fails { throw Problem.unavailable("not now") }
                        return Self.answer()
                    }
                    return answer != nil
                }
            }
            return await group.reduce(0) { $0 + ($1 ? 1 : 0) }
        }
        #expect((made.next() - 1, told, recent.waiterCount) == (fails ? 20 : 1, fails ? 19 : 20, 0))
    }

    private final class Counter: Sendable {
        private let count = Atomic(0)

        func next() -> Int { count.add(1, ordering: .relaxed).newValue }
    }

    // MARK: In the routes

    @Test func onlyWhoAllowsItGetsAnAnswerAgain() async throws {
        let api = Routes()
        for (query, count) in [
            ("queue=a&max_age=60", 1), ("max_age=59.5&queue=a", 1), ("queue=b&max_age=60", 2), ("queue=a", 3),
            ("queue=a&max_age=0", 4), ("queue=a&max_age=60", 4),
        ] {
            let answer = try await api(.get, "/api/tasks?" + query)
            #expect(answer.status == 200 && api.service.update { $0.queries.count } == count, "\(query)")
            #expect(answer.headers[.serverTiming]?.wholeMatch(of: /work;dur=\d+\.\d, age;dur=\d+\.\d/) != nil)
        }
    }

    @Test func whoWaitsIsNotGivenAnEarlierAnswer() async throws {
        let api = Routes()
        api.service.update { $0.lookups[Samples.id] = .found(Samples.task) }
        let path = "/api/tasks/\(Samples.id)?max_age=60"
        for query in ["", "&wait=1"] { #expect(try await api(.get, path + query).status == 200) }
        api.service.update { $0.lookups[Samples.id] = .unknown }
        #expect(try await api(.get, path).status == 200)
        #expect(try await api(.get, path + "&wait=1").status == 404)
        #expect(try await api(.get, path, headers: [.prefer: "wait=1"]).status == 404)
    }

    @Test func eachTokenHasItsOwnAndIsAdmittedEachTime() async throws {
        let api = GuardedRoutes()
        let (one, other) = (try await api.add("one", "read"), try await api.add("other", "read"))
        let path = "/api/tasks?max_age=60"
        for token in [one, one, other, other] { #expect(await api(.get, path, as: token).status == 200) }
        #expect(api.service.update { $0.queries.count } == 2)
        #expect(await api(.get, path, as: nil).status == 401)
        #expect(await api(.delete, "/api/tokens/one", as: GuardedRoutes.root).status < 300)
        #expect(await api(.get, path, as: one).status == 401)
    }

    @Test(arguments: ["max_age=60.01", "max_age=-1", "max_age=nan", "max_age=", "max_age", "max_age=1&max_age=1"])
    func aWrongAgeIsRefused(query: String) async throws {
        #expect(try await Routes()(.get, "/api/queues?" + query).problem().errors.map(\.pointer) == ["?max_age"])
    }

    @Test func allReadsTakeItAndSaySo() async throws {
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
            let answer = try await Routes()(.get, route.path + "?max_age=0.5")
            #expect(answer.status != 422, "\(route.path)")
        }
    }

    @Test func pagesOfOtherMembersMayReadTheTiming() {
        let headers = Response(status: .ok).withCORSHeaders(allowing: "http://127.0.0.1:8001").headers
        #expect(headers[.constant("Access-Control-Expose-Headers")]?.contains("Server-Timing") == true)
    }
}
