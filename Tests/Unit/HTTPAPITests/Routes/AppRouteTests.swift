import ApusPrimitives
import ApusService
import ApusTaskLedger
import HTTPTypes
import Testing

@testable import ApusHTTPAPI

/// Tests the routes with which an app declares its task types, queues and schedules.
@Suite struct AppRouteTests {
    private let api = RouteHarness()

    private static let shopApp = """
        {"types": {"resize": {"queue": "images", "priority": "high", "max_retries": 7, "timeout": 2, "retry": {"base": 9}}, "load": {}},
         "queues": {"images": {"concurrency": 4, "timeout": 60, "max_retries": 1}, "mail": {}},
         "schedules": {"nightly": {"cron": "0 3 * * *", "task": {"task_type": "resize"}}}}
        """

    private func put(_ body: String, _ query: String = "") async throws -> TestResponse {
        try await api(.put, "/api/apps/shop" + query, headers: [.contentType: "application/json"], body: body)
    }

    private func reportedParts(_ response: TestResponse, _ kind: String) throws -> [JSONValue] {
        guard case .array(let parts) = try response.decoded(as: JSONValue.self)[kind] else { return [] }
        return parts
    }

    @Test func putReportsAddedChangedAndRemovedParts() async throws {
        let dryRun = try await put(Self.shopApp, "?dry_run=true")
        #expect(dryRun.status == 200 && api.service.settings.lastSeen?.apps.isEmpty == true)
        let created = try await put(Self.shopApp)
        let all: [JSONValue] = ["types/load", "types/resize", "queues/images", "queues/mail", "schedules/nightly"]
        #expect(try reportedParts(created, "added") == all && reportedParts(dryRun, "added") == all)
        let next = try await put(#"{"types": {"resize": {"timeout": 3}}, "queues": {"images": {"concurrency": 4}}}"#)
        #expect(try reportedParts(next, "changed") == ["types/resize", "queues/images"])
        #expect(try reportedParts(next, "removed") == ["types/load", "queues/mail", "schedules/nightly"])
        #expect(try await reportedParts(put(#"{"types": {"resize": {"timeout": 3}}}"#), "kept") == ["types/resize"])
        #expect(try await api(.get, "/api/apps/shop").text.contains(#""types":{"resize":{"timeout": 3}}"#))
        #expect(try await api(.delete, "/api/apps/shop").status == 200)
        #expect(try await api(.get, "/api/apps/shop").problem().status == 404)
        #expect(try await api(.delete, "/api/apps/shop").problem().status == 404)
    }

    @Test func manualSettingsAreReportedAsOverridingTheApp() async throws {
        _ = try await put(Self.shopApp)
        _ = try await api(.patch, "/api/queues/images", body: #"{"concurrency": 1}"#)
        let again = try await put(Self.shopApp)
        #expect(try reportedParts(again, "overridden") == ["queues/images"])
        #expect(api.service.settings.lastSeen?.queueSettings(named: "images").concurrency == 1)
    }

    /// Fields of the submission override the defaults of its task type, which override the defaults of its queue.
    @Test func submissionDefaultsComeFromTaskTypeThenQueue() async throws {
        _ = try await put(Self.shopApp)
        _ = try await api.submit(#"{"task_type": "resize"}"#)
        _ = try await api.submit(#"{"task_type": "resize", "timeout": 5, "queue": "default", "max_retries": 0}"#)
        _ = try await api.submit(#"{"task_type": "load", "queue": "images"}"#)
        let specs = api.service.submitted
        #expect(specs.map(\.queue) == ["images", "default", "images"])
        #expect(specs.map(\.timeout) == [2000, 5000, 60_000])
        #expect(specs.map(\.retry.maxRetries) == [7, 0, 1])
        #expect(specs.map(\.retry.base) == [9000, 9000, TaskSpec(type: "").retry.base])
        #expect(specs.map(\.priority.rawValue) == [8, 8, TaskSpec(type: "").priority.rawValue])
    }

    @Test func everyInvalidFieldIsReportedWithItsPointer() async throws {
        let problem = try await put(
            """
            {"types": {"a": {"queue": "A", "delay": 3}, "apus.x": {}, "b": 7},
             "queues": {"Q": {}, "images": {"concurency": 4}}, "schedules": {"s": {"cron": "x"}, "t/u": {}}, "more": 1}
            """
        ).problem()
        #expect(problem.status == 422)
        #expect(
            Set(problem.errors.map(\.pointer)) == [
                "/types/a/queue", "/types/a/delay", "/types/apus.x", "/types/b", "/queues/Q",
                "/queues/images/concurency",
                "/schedules/s/cron", "/schedules/s/task", "/schedules/t~1u", "/more",
            ])
        #expect(api.service.settings.lastSeen?.apps.isEmpty == true)
    }
}
