import ApusAPIModel
import ApusPrimitives
import ApusService
import ApusTaskLedger
import HTTPTypes
import Testing

@testable import ApusHTTPAPI

/// What the code of an app says.
@Suite struct AppRouteTests {
    private let api = Routes()

    private static let shop = """
        {"types": {"resize": {"queue": "images", "priority": "high", "max_retries": 7, "timeout": 2, "retry": {"base": 9}}, "load": {}},
         "queues": {"images": {"concurrency": 4, "timeout": 60, "max_retries": 1}, "mail": {}},
         "schedules": {"nightly": {"cron": "0 3 * * *", "task": {"task_type": "resize"}}}}
        """

    private func put(_ body: String, _ query: String = "") async throws -> Answer {
        try await api(.put, "/api/apps/shop" + query, headers: [.contentType: "application/json"], body: body)
    }

    private func parts(_ answer: Answer, _ kind: String) throws -> [JSONValue] {
        guard case .array(let parts) = try answer.decoded(as: JSONValue.self)[kind] else { return [] }
        return parts
    }

    @Test func aDeclarationIsOneChangeAndSaysWhatItWas() async throws {
        let trial = try await put(Self.shop, "?dry_run=true")
        #expect(trial.status == 200 && api.service.settings?.apps.isEmpty == true)
        let made = try await put(Self.shop)
        let all: [JSONValue] = ["types/load", "types/resize", "queues/images", "queues/mail", "schedules/nightly"]
        #expect(try parts(made, "added") == all && parts(trial, "added") == all)
        let next = try await put(#"{"types": {"resize": {"timeout": 3}}, "queues": {"images": {"concurrency": 4}}}"#)
        #expect(try parts(next, "changed") == ["types/resize", "queues/images"])
        #expect(try parts(next, "removed") == ["types/load", "queues/mail", "schedules/nightly"])
        #expect(try await parts(put(#"{"types": {"resize": {"timeout": 3}}}"#), "kept") == ["types/resize"])
        #expect(try await api(.get, "/api/apps/shop").text.contains(#""types":{"resize":{"timeout": 3}}"#))
        #expect(try await api(.delete, "/api/apps/shop").status == 200)
        #expect(try await api(.get, "/api/apps/shop").problem().status == 404)
        #expect(try await api(.delete, "/api/apps/shop").problem().status == 404)
    }

    @Test func whatWasSetByHandIsToldToGoBefore() async throws {
        _ = try await put(Self.shop)
        _ = try await api(.patch, "/api/queues/images", body: #"{"concurrency": 1}"#)
        let again = try await put(Self.shop)
        #expect(try parts(again, "overridden") == ["queues/images"])
        #expect(api.service.settings?.queue("images").concurrency == 1)
    }

    /// First what the submission says, then its type, then its queue.
    @Test func aSubmissionIsFilledInByItsTypeAndThenByItsQueue() async throws {
        _ = try await put(Self.shop)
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

    @Test func everythingThatIsWrongIsNamedByItsPlace() async throws {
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
        #expect(api.service.settings?.apps.isEmpty == true)
    }

    @Test func nodesThatDoNotKnowAppsHaveToBeUpgradedFirst() async throws {
        api.service.update { $0.appOutcome = .memberTooOld(Samples.node(3)) }
        let problem = try await put(Self.shop).problem()
        #expect(problem.status == 409 && problem.detail.contains("node-3 runs an older version"))
        #expect(problem.detail.contains("upgrade it first"))
    }
}
