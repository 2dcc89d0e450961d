import ApusAPIModel
import ApusAPIReports
import ApusPrimitives
import ApusService
import ApusTaskLedger
import HTTPTypes
import Testing

@testable import ApusHTTPAPI

@Suite struct TaskChangeRouteTests {
    let api = RouteHarness()

    private func patch(_ body: String, type: String = "application/json") async throws -> TestResponse {
        try await api(.patch, "/api/tasks/\(Samples.id)", headers: [.contentType: type], body: body)
    }

    // MARK: Task changes

    @Test(arguments: [
        (#"{"priority":8}"#, TaskChange.change(priority: .high, delay: nil)),
        (#"{"priority":"low"}"#, .change(priority: .low, delay: nil)),
        (#"{"run_at":null}"#, .change(priority: nil, delay: 0)),
        (#"{"run_at":"2027-01-15T08:00:01.5Z","priority":null}"#, .change(priority: nil, delay: 1500)),
        (#"{"run_at":"2020-01-15T08:00:00Z"}"#, .change(priority: nil, delay: 0)),
    ])
    func validChangeIsPassedToTheService(body: String, change: TaskChange) async throws {
        api.service.update { $0.changeOutcomes[Samples.id] = .success(.applied(Samples.task)) }
        let response = try await patch(body)
        #expect(response.status == 200)
        #expect(try response.decoded(as: TaskDocument.self).id == Samples.id)
        #expect(api.service.update { $0.requestedChanges } == [change])
    }

    @Test(arguments: [
        ("[]", ""), ("null", ""), ("{}", ""), (#"{"priority":null}"#, ""), (#"{"priority":11}"#, "/priority"),
        (#"{"priority":"urgent"}"#, "/priority"), (#"{"priority":true}"#, "/priority"),
        (#"{"run_at":5}"#, "/run_at"), (#"{"run_at":"tomorrow"}"#, "/run_at"),
        (#"{"run_at":"2099-01-01T00:00:00Z"}"#, "/run_at"), (#"{"queue":"a"}"#, "/queue"),
        (#"{"priority":1,"priority":2}"#, "/priority"),
    ])
    func invalidChangeIsRejectedWithFieldPointer(body: String, pointer: String) async throws {
        let response = try await patch(body)
        #expect(response.status == 422)
        #expect(try response.problem().errors.map(\.pointer) == [pointer])
        #expect(api.service.update { $0.requestedChanges }.isEmpty)
    }

    @Test func nonJSONBodyIsRejected() async throws {
        #expect(try await patch("{").status == 400)
        #expect(try await patch("{}", type: "text/plain").status == 415)
        #expect(api.service.update { $0.requestedChanges }.isEmpty)
    }

    @Test(arguments: [
        (Result<TaskChangeOutcome, TaskLookupError>.success(.rejected(.running, Samples.task)), 409),
        (.success(.rejected(.ended, nil)), 409),
        (.success(.rejected(.notEnded, Samples.task)), 409), (.success(.rejected(.completed, nil)), 409),
        (.success(.rejected(.notDeadLetter, nil)), 409),
        (.success(.rejected(.wouldExpire, nil)), 422), (.success(.rejected(.full, nil)), 503),
        (.success(.rejected(.unsettled, nil)), 503),
        (.failure(.archived([])), 409), (.failure(.unknown), 404), (.failure(.unavailable("x")), 503),
        (.failure(.unconfirmed("x")), 504),
        (.success(.applied(Samples.task)), 200), (.failure(.expired), 409),
    ])
    func changeOutcomesMapToHTTPStatuses(outcome: Result<TaskChangeOutcome, TaskLookupError>, status: Int) async throws
    {
        api.service.update { $0.changeOutcomes[Samples.id] = outcome }
        for response in [try await patch(#"{"priority":1}"#), try await api(.post, "/tasks/\(Samples.id)/retry")] {
            #expect(response.status == status)
            if status >= 400 { _ = try response.problem() }
        }
        #expect(api.service.update { $0.requestedChanges } == [.change(priority: Priority(1), delay: nil), .retry])
    }

    @Test func malformedTaskIDReturnsNotFound() async throws {
        for (method, path) in [
            (HTTPRequest.Method.patch, "/api/tasks/12"), (.post, "/api/tasks/12/retry"), (.get, "/api/tasks/12/why"),
            (.get, "/api/tasks/12/events"), (.get, "/api/dead-letters/12"), (.post, "/api/dead-letters/12/purge"),
        ] {
            let response = try await api(method, path, body: method == .patch ? #"{"priority":1}"# : nil)
            #expect(response.status == 404, "\(path)")
        }
    }

    // MARK: Task diagnosis

    @Test func eventsAndWhyRoutesReturnTheDiagnosis() async throws {
        api.service.update { $0.diagnosis = .success(Samples.diagnosis) }
        let events = try await api(.get, "/api/tasks/\(Samples.id)/events").decoded(as: TaskEventsDocument.self)
        #expect(events.events.count == TaskTransition.Kind.allCases.count + 1)
        #expect(events.events.first?.event == "accepted")
        #expect(events.events.last?.node == nil)
        #expect(events.droppedCount == 4)
        let why = try await api(.get, "/tasks/\(Samples.id)/why").decoded(as: TaskExplanationDocument.self)
        #expect(why.reason == "behind")
        #expect(why.ahead == 7)
        #expect(why.status == "failed")
    }

    @Test(arguments: [
        (TaskLookupError.unknown, 404, 404, nil as String?), (.expired, 410, 200, "ended"),
        (.archived(Array("{}".utf8)), 410, 200, "ended"),
        (.unavailable("node-2 is away"), 503, 200, "owner_unreachable"),
    ])
    func diagnosisLookupErrorsMapToHTTPStatuses(lookupError: TaskLookupError, events: Int, why: Int, reason: String?)
        async throws
    {
        api.service.update { $0.diagnosis = .failure(lookupError) }
        #expect(try await api(.get, "/api/tasks/\(Samples.id)/events").status == events)
        let response = try await api(.get, "/api/tasks/\(Samples.id)/why")
        #expect(response.status == why)
        if let reason { #expect(try response.decoded(as: TaskExplanationDocument.self).reason == reason) }
    }

    // MARK: Dead letters

    @Test func deadLetterListPassesFiltersToTheService() async throws {
        api.service.update { $0.page = TaskPage(tasks: [Samples.task], next: nil, missing: []) }
        let response = try await api(
            .get, "/api/dead-letters?queue=mail&task_type=a&age=1.5&error=time%20out&limit=7&cursor=\(Samples.id)")
        #expect(response.status == 200)
        #expect(
            api.service.update { $0.queries } == [
                TaskQuery(
                    statuses: [.failed], queue: "mail", taskType: "a", age: .milliseconds(1500), error: "time out",
                    limit: 7, before: Samples.id)
            ])
    }

    @Test(arguments: [
        ("age=-1", "?age"), ("age=x", "?age"), ("limit=0", "?limit"), ("cursor=1", "?cursor"),
        ("status=failed", "?status"),
        ("error=" + String(repeating: "a", count: 257), "?error"),
    ])
    func invalidDeadLetterQueriesAreRejected(query: String, pointer: String) async throws {
        let response = try await api(.get, "/api/dead-letters?\(query)")
        #expect(response.status == 422)
        #expect(try response.problem().errors.map(\.pointer) == [pointer])
    }

    @Test(arguments: [
        (nil as String?, DeadLetterChange(isPurge: false)), ("{}", DeadLetterChange(isPurge: false)),
        (
            #"{"queue":"mail","task_type":"a","age":60,"error":"timeout"}"#,
            DeadLetterChange(isPurge: false, queue: "mail", taskType: "a", age: .seconds(60), error: "timeout")
        ), (#"{"queue":null,"age":0.25}"#, DeadLetterChange(isPurge: false, age: .milliseconds(250))),
    ])
    func bulkRetryAndPurgePassFiltersToTheService(body: String?, change: DeadLetterChange) async throws {
        for action in ["retry", "purge"] {
            let response = try await api(.post, "/api/dead-letters/\(action)", body: body)
            #expect(response.status == 200)
            let document = try response.decoded(as: DeadLetterChangeDocument.self)
            #expect(
                (document.action, document.count, document.left) == (action == "retry" ? "retried" : "purged", 3, 1))
        }
        var purge = change
        purge.isPurge = true
        #expect(api.service.update { $0.deadLetterChanges } == [change, purge])
    }

    @Test(arguments: [
        ("[]", ""), (#"{"queue":"A"}"#, "/queue"), (#"{"queue":1}"#, "/queue"), (#"{"task_type":""}"#, "/task_type"),
        (#"{"age":-1}"#, "/age"), (#"{"error":5}"#, "/error"), (#"{"older":5}"#, "/older"),
        (#"{"age":1,"age":1}"#, "/age"), (#"{"all":false}"#, "/all"), (#"{"ids":null}"#, "/ids"),
        (#"{"all":true,"queue":"mail"}"#, "/all"), (#"{"ids":"x"}"#, "/ids"),
        (#"{"ids":["x"]}"#, "/ids/0"), (#"{"ids":[],"queue":"mail"}"#, "/ids"),
    ])
    func invalidBulkFiltersAreRejectedWithoutChanges(body: String, pointer: String) async throws {
        let response = try await api(.post, "/api/dead-letters/purge", body: body)
        #expect(response.status == 422)
        #expect(try response.problem().errors.map(\.pointer) == [pointer])
        #expect(api.service.update { $0.deadLetterChanges }.isEmpty)
    }

    @Test func bulkRetryAndPurgeAcceptTaskIDs() async throws {
        let other = TaskID(high: Samples.id.high, low: Samples.id.low + 1)
        api.service.update {
            $0.lookups[Samples.id] = .found(Samples.task)
            $0.changeOutcomes[Samples.id] = .success(.applied(nil))
        }
        for action in ["retry", "purge"] {
            let body = #"{"ids":["\#(Samples.id)","\#(other)","\#(Samples.id)"]}"#
            let document = try await api(.post, "/api/dead-letters/\(action)", body: body).decoded(
                as: DeadLetterChangeDocument.self)
            #expect((document.count, document.left) == (1, 0))
            #expect(document.skipped == [other])
        }
        #expect(api.service.update { $0.deadLetterChanges }.isEmpty)
    }

    // MARK: Bulk cancel

    @Test func bulkCancelPassesFiltersAndReportsCounts() async throws {
        let (next, unreachable) = (Samples.id, try #require(NodeName("node-2")))
        api.service.update {
            $0.cancelAllOutcome = CancelledDocument(
                isDryRun: false, cancelled: 4, stopping: 1, nextCursor: next, missing: [unreachable])
        }
        let response = try await api(
            .delete, "/api/tasks?status=pending,processing&queue=mail&metadata.customer=7&cursor=\(next)")
        #expect(response.status == 200)
        #expect(
            response.text
                == #"{"dry_run":false,"cancelled":4,"stopping":1,"next_cursor":"\#(next)","missing":["node-2"]}"#)
        let query = try #require(api.service.update { $0.queries }.first)
        #expect(query.statuses == [.pending, .processing])
        #expect((query.queue, query.before) == ("mail", next))
        #expect(query.labels == [TaskSpec.Label(key: "customer", value: "7")])
        #expect(query.scanLimit != nil)
        _ = try await api(.delete, "/api/tasks?all=true&dry_run=true")
        #expect(api.service.update { $0.cancelAllDryRunFlags } == [false, true])
    }

    @Test(arguments: [
        ("", "?all"), ("?dry_run=true", "?all"), ("?all=yes", "?all"), ("?all=true&queue=mail", "?all"),
        ("?queue=mail&dry_run=1", "?dry_run"), ("?status=completed", "?status"), ("?limit=5", "?limit"),
    ])
    func ambiguousBulkCancelIsRejected(query: String, pointer: String) async throws {
        let response = try await api(.delete, "/api/tasks\(query)")
        #expect(response.status == 422)
        #expect(try response.problem().errors.map(\.pointer) == [pointer])
        #expect(api.service.update { $0.cancelAllDryRunFlags }.isEmpty)
    }

    @Test(arguments: ["dry_run=true", "dry_run=1", "dry_run", "reason=x&dry_run=True"])
    func dryRunOfRouteWithoutOneIsRejected(query: String) async throws {
        for (method, path) in [
            (HTTPRequest.Method.delete, "/api/tasks/\(Samples.id)"), (.delete, "/api/workflows/\(Samples.id)"),
            (.delete, "/api/schedules/nightly"), (.post, "/api/cluster/drain"),
        ] {
            let response = try await api(method, "\(path)?\(query)")
            #expect(response.status == 422, "\(path)")
            #expect(try response.problem().errors.map(\.pointer) == ["?dry_run"])
        }
    }

    @Test func dryRunSetToFalseIsIgnored() async throws {
        #expect(try await api(.post, "/api/cluster/drain?dry_run=false").status == 202)
    }

    @Test func deadLetterRoutesRejectTasksThatAreNotDeadLetters() async throws {
        let path = "/api/dead-letters/\(Samples.id)"
        api.service.update { $0.lookups[Samples.id] = .found(Samples.task) }
        #expect(try await api(.get, path).status == 200)
        var other = Samples.task
        other.status = .cancelled
        api.service.update { [other] in $0.lookups[Samples.id] = .found(other) }
        #expect(try await api(.get, path).status == 404)
        #expect(try await api(.post, path + "/retry").status == 409)
        #expect(api.service.update { $0.requestedChanges }.isEmpty)
        api.service.update { $0.lookups[Samples.id] = .archived(Array("{}".utf8)) }
        #expect(try await api(.get, path).status == 404)
        api.service.update { $0.changeOutcomes[Samples.id] = .success(.applied(nil)) }
        #expect(try await api(.post, path + "/purge").status == 200)
    }

    // MARK: Historical lookups

    @Test(arguments: ["2027-01-15T07:59:59Z", "2027-01-15T09:59:59%2B02:00", "2027-01-15T09:59:59+02:00"])
    func historicalLookupAcceptsAnyTimeZone(time: String) async throws {
        var earlier = Samples.task
        earlier.status = .processing
        earlier.owner = nil
        let moment = Timestamp(milliseconds: Samples.time.milliseconds - 1000)
        api.service.update { [earlier] in $0.historicalLookups[moment] = .success(.found(earlier)) }
        let response = try await api(.get, "/api/tasks/\(Samples.id)?at=\(time)")
        #expect(response.status == 200)
        let task = try response.decoded(as: TaskDocument.self)
        #expect(task.status == "processing")
        #expect(task.node == nil)
    }

    @Test(arguments: [
        ("at=yesterday", "?at"), ("at=", "?at"), ("at=2027-01-15T07:59:59", "?at"), ("at=2999-01-01T00:00:00Z", "?at"),
        ("at=2020-01-01T00:00:00Z&wait=5", "?wait"),
    ])
    func invalidHistoricalLookupsAreRejected(query: String, pointer: String) async throws {
        let response = try await api(.get, "/api/tasks/\(Samples.id)?\(query)")
        #expect(response.status == 422)
        #expect(try response.problem().errors.map(\.pointer) == [pointer])
    }

    @Test(arguments: [
        (Result<HistoricalLookup, TaskLookupError>.success(.notAccepted(at: Samples.time)), 404),
        (.success(.notRetained(since: Samples.time)), 410), (.failure(.archived([])), 410),
        (.failure(.expired), 410), (.failure(.unknown), 404), (.failure(.unavailable("away")), 503),
    ])
    func historicalLookupFailuresMapToHTTPStatuses(lookup: Result<HistoricalLookup, TaskLookupError>, status: Int)
        async throws
    {
        api.service.update { $0.historicalLookups[Samples.time] = lookup }
        let response = try await api(.get, "/api/tasks/\(Samples.id)?at=2027-01-15T08:00:00Z")
        #expect(response.status == status)
        #expect(try response.problem().detail.isEmpty == false)
    }
}
