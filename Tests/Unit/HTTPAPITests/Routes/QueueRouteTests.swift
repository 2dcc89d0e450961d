import ApusAPIModel
import ApusAPIReports
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews
import HTTPTypes
import Testing

@testable import ApusHTTPAPI

@Suite struct QueueRouteTests {
    let api = RouteHarness()

    private func patch(_ body: String, _ queue: String = "mail") async throws -> TestResponse {
        try await api(.patch, "/api/queues/\(queue)", headers: [.contentType: "application/json"], body: body)
    }

    @Test func overviewListsOnlyTheQueuesThatStatusNeeds() async throws {
        let queues = zip(["a", "b", "c", "d", "e"], [1, 1, 1, 9, 9] as [Int64]).map { name, age in
            QueueSummary(name: name, depth: [.pending: 1], oldestAge: .seconds(age), missing: [])
        }
        api.service.update { $0.queues = queues }
        func names(_ query: String) async throws -> [String] {
            try await api(.get, "/api/queues" + query).decoded(as: QueuesDocument.self).queues.map(\.name)
        }
        #expect(try await names("?overview=true") == ["a", "b", "d"])
        for query in ["", "?overview=false", "?unknown=1"] { #expect(try await names(query).count == 5) }
        #expect(try await api(.get, "/api/queues?overview=yes").status == 422)
    }

    @Test func settingsArePatchedIndividuallyAndResetByNull() async throws {
        let body =
            #"{"paused":true,"max_length":100,"max_bytes":1000000,"max_retries":7,"retry":{"backoff":"fixed","base":2},"timeout":1.5,"weight":3,"rate_limit":2.5,"concurrency":4}"#
        let response = try await patch(body)
        #expect(response.status == 200)
        let settings = try response.decoded(as: QueueSettingsDocument.self)
        #expect(
            settings.isPaused && settings.maxLength == 100 && settings.maxBytes == 1_000_000 && settings.maxRetries == 7
                && settings.weight == 3)
        #expect(settings.timeout == 1.5 && settings.retry?.backoff == "fixed" && settings.retry?.base == 2)
        #expect(settings.rateLimit == 2.5 && settings.concurrency == 4)
        let reset = try await patch(
            #"{"rate_limit":null,"concurrency":null,"retry":null,"paused":null,"max_length":null,"max_bytes":null}"#
        )
        .decoded(as: QueueSettingsDocument.self)
        #expect(reset.rateLimit == nil && reset.concurrency == nil)
        #expect(
            !reset.isPaused && reset.maxLength == nil && reset.maxBytes == nil && reset.retry == nil
                && reset.timeout == 1.5)
        _ = try await patch(#"{"timeout":null,"max_retries":null,"weight":null}"#)
        #expect(api.service.update { $0.settings?.queues } == [])
    }

    @Test(arguments: [
        ("{}", ""), ("[]", ""), ("null", ""), (#"{"paused":1}"#, "/paused"), (#"{"max_length":-1}"#, "/max_length"),
        (#"{"max_retries":101}"#, "/max_retries"), (#"{"retry":5}"#, "/retry"),
        (#"{"retry":{"backoff":"odd"}}"#, "/retry/backoff"), (#"{"timeout":0}"#, "/timeout"),
        (#"{"weight":0}"#, "/weight"), (#"{"weight":1001}"#, "/weight"), (#"{"rate_limit":0}"#, "/rate_limit"),
        (#"{"rate_limit":1000001}"#, "/rate_limit"), (#"{"concurrency":0}"#, "/concurrency"),
        (#"{"pause":true}"#, "/pause"),
        (#"{"per_key":3}"#, "/per_key"), (#"{"per_key":{}}"#, "/per_key"),
        (#"{"per_key":{"weight":1}}"#, "/per_key/weight"),
        (#"{"per_key":{"concurrency":0}}"#, "/per_key/concurrency"),
        (#"{"per_key":{"rate_limit":1000001}}"#, "/per_key/rate_limit"),
        (#"{"paused":true,"paused":false}"#, "/paused"),
    ])
    func invalidSettingIsRejectedWithFieldPointer(body: String, pointer: String) async throws {
        let response = try await patch(body)
        #expect(response.status == 422)
        #expect(try response.problem().errors.map(\.pointer) == [pointer])
        #expect(api.service.update { $0.settings?.queues } == [])
    }

    @Test func invalidQueueNameOrMalformedJSONIsRejected() async throws {
        #expect(try await patch(#"{"paused":true}"#, "UPPER").status == 422)
        #expect(try await patch("{").status == 400)
    }

    @Test(arguments: [
        (SettingsOutcome.rejected(.tooManyQueues), 409), (.rejected(.invalid), 422), (.unavailable("x"), 503),
        (.unconfirmed("x"), 503),
    ])
    func settingsOutcomesMapToHTTPStatuses(outcome: SettingsOutcome, status: Int) async throws {
        api.service.update { $0.settingsOutcome = outcome }
        let response = try await patch(#"{"paused":true}"#)
        #expect(response.status == status)
        #expect((response.headers[.retryAfter] != nil) == (status == 503))
    }

    @Test func tasksInheritDefaultsFromTheirQueue() async throws {
        _ = try await patch(#"{"max_retries":9,"timeout":7,"retry":{"backoff":"linear","base":5}}"#)
        func submitted(_ body: String) async throws -> TaskSpec? {
            _ = try await api(.post, "/api/tasks", headers: [.contentType: "application/json"], body: body)
            return api.service.submitted.last
        }
        let inheriting = try await submitted(#"{"task_type":"echo","queue":"mail"}"#)
        #expect(inheriting?.retry == RetryPolicy(maxRetries: 9, backoff: .linear, base: 5000))
        #expect(inheriting?.timeout == 7000)
        let overriding = try await submitted(
            #"{"retry":{"base":1},"task_type":"echo","max_retries":0,"timeout":1,"queue":"mail"}"#)
        #expect(overriding?.retry == RetryPolicy(maxRetries: 0))
        #expect(overriding?.timeout == 1000)
        let other = try await submitted(#"{"task_type":"echo"}"#)
        #expect(other?.retry == RetryPolicy() && other?.timeout == 300_000)
        _ = try await api(
            .post, "/api/tasks/batch", headers: [.contentType: "application/json"],
            body: #"[{"task_type":"echo","queue":"mail"}]"#)
        #expect(api.service.submitted.last?.timeout == 7000)
    }

    @Test func fullQueueReturnsRetryAfter() async throws {
        api.service.update { $0.rejection = .queueFull("mail", limit: QueueBounds(length: 5), retryAfter: 1) }
        let response = try await api(
            .post, "/api/tasks", headers: [.contentType: "application/json"],
            body: #"{"task_type":"echo","queue":"mail"}"#)
        #expect(response.status == 503)
        #expect(response.headers[.retryAfter] == "1")
        #expect(try response.problem().detail.contains("\"mail\""))
    }

    @Test func fairnessKeyIsValidatedAndReturned() async throws {
        let long = String(repeating: "k", count: 256)
        func submit(_ key: String) async throws -> TestResponse {
            try await api(
                .post, "/api/tasks", headers: [.contentType: "application/json"],
                body: #"{"task_type":"echo","fairness_key":"\#(key)"}"#)
        }
        #expect(try await submit(long).status == 422)
        #expect(try await submit("customer 7").status == 202)
        #expect(api.service.submitted.last?.fairnessKey == "customer 7")
        let id = try #require(api.service.update { $0.tasks.keys.first })
        let task = try await api(.get, "/api/tasks/\(id)").decoded(as: TaskDocument.self)
        #expect(task.fairnessKey == "customer 7")
    }
}
