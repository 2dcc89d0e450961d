import ApusAPIModel
import ApusAPIReports
import ApusPrimitives
import ApusService
import ApusTaskLedger
import HTTPTypes
import Testing

@testable import ApusHTTPAPI

@Suite struct TaskRouteTests {
    let api = RouteHarness()

    // MARK: Submitting

    @Test(arguments: ["/api/tasks", "/tasks", "/api/tasks/"])
    func acceptedTaskIsReturnedWithItsLocation(path: String) async throws {
        let response = try await api.submit(#"{"task_type":"echo","payload":{"a" : 1},"priority":"high"}"#, to: path)
        #expect(response.status == 202)
        let accepted = try response.decoded(as: AcceptedDocument.self)
        #expect(response.headers[.location] == "/api/tasks/\(accepted.id)")
        #expect(response.headers[.contentType] == "application/json")
        #expect(accepted.priority == 8)
        #expect(accepted.durability.level == "replicated")
        #expect(accepted.durability.holders == ["node-1", "node-2"])
        #expect(api.service.submitted.map(\.payload) == [Array(#"{"a" : 1}"#.utf8)])
    }

    @Test func payloadIsReturnedByteForByte() async throws {
        let payload = #"{"z" : 1.0e2,"a":["\u0041\/", 0.10 , 12345678901234567890],  "z":{} }"#
        let accepted = try await api.submit(#"{"type":"echo","data": \#(payload) }"#).decoded(as: AcceptedDocument.self)
        let response = try await api(.get, "/api/tasks/\(accepted.id)")
        #expect(response.text.contains("\"payload\":\(payload),"))
    }

    private static let trace = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01"

    /// Workers continue the trace from the task's metadata.
    @Test func traceparentHeaderIsCopiedToTaskMetadata() async throws {
        let headers: HTTPFields = [.traceParent: Self.trace]
        let kept = ["traceparent": Self.trace]
        _ = try await api.submit(#"{"type":"echo"}"#, headers: headers)
        _ = try await api.submit(#"[{"type":"echo"},{"type":"echo"}]"#, to: "/api/tasks/batch", headers: headers)
        let workflow = #"{"tasks":[{"ref":"a","task_type":"echo"},{"ref":"b","task_type":"echo"}]}"#
        _ = try await api.submit(workflow, to: "/api/workflows", headers: headers)
        let steps = api.service.update { $0.drafts.flatMap(\.steps).map(\.spec) }
        let specs = api.service.submitted + steps
        #expect(specs.count == 5)
        for spec in specs { #expect(spec.labels == kept) }
        // The header neither overwrites the client's own `traceparent` entry nor exceeds the limit of 16 entries.
        let own = (1...16).map { "\"key\($0)\":\"\"" }.joined(separator: ",")
        for metadata in [#""traceparent":"mine""#, own] {
            _ = try await api.submit(#"{"type":"echo","metadata":{\#(metadata)}}"#, headers: headers)
            #expect(api.service.submitted.last?.labels.values.contains(Self.trace) == false)
        }
    }

    @Test(
        arguments: [
            ("", false), (trace, true), (trace.uppercased(), false), (trace + "-00", false), (trace + "0", false),
            ("01" + trace.dropFirst(2) + "-more", true), ("ff" + trace.dropFirst(2), false), ("00-1-2-01", false),
            ("00-\(String(repeating: "0", count: 32))-00f067aa0ba902b7-01", false),
            ("00-4bf92f3577b34da6a3ce929d0e0e4736-0000000000000000-01", false), ("\(trace), \(trace)", false),
        ] as [(String, Bool)])
    func malformedTraceparentIsIgnored(header: String, isKept: Bool) async throws {
        let response = try await api.submit(#"{"type":"echo"}"#, headers: [.traceParent: header])
        #expect(response.status == 202)
        #expect(api.service.submitted.map(\.labels) == [isKept ? ["traceparent": header] : [:]])
    }

    @Test func invalidTaskIsRejectedWithAllErrors() async throws {
        let response = try await api.submit(#"{"task_type":"echo","priority":11,"queue":"A"}"#)
        #expect(response.status == 422)
        let problem = try response.problem()
        #expect(problem.errors.map(\.pointer) == ["/priority", "/queue"])
        #expect(api.service.submitted.isEmpty)
    }

    @Test(arguments: [("", 0), ("{", 1), (#"{"task_type":"echo"} x"#, 21), (#"{"task_type":"echo",}"#, 20)])
    func malformedJSONIsRejectedWithItsOffset(body: String, offset: Int) async throws {
        let response = try await api.submit(body)
        #expect(response.status == 400)
        #expect(try response.problem().offset == offset)
        #expect(api.service.submitted.isEmpty)
    }

    @Test(arguments: [
        ("application/json", 202), ("application/json; charset=utf-8", 202), ("Application/JSON", 202),
        ("application/vnd.x+json", 202), ("text/plain", 415), ("application/x-www-form-urlencoded", 415),
        ("application/json; charset=utf-16", 415), ("application/x-ndjson", 415), ("", 415),
    ])
    func onlyJSONContentTypesAreAccepted(type: String, status: Int) async throws {
        let response = try await api.submit(#"{"task_type":"echo"}"#, headers: [.contentType: type])
        #expect(response.status == status)
        if status == 415 { #expect(try response.problem().title == "Unsupported media type") }
    }

    @Test func compressedBodiesAreRejected() async throws {
        #expect(try await api.submit(#"{"task_type":"echo"}"#, headers: [.contentEncoding: "gzip"]).status == 415)
    }

    @Test func idempotencyKeyHeaderIsEquivalentToBodyField() async throws {
        for (header, key) in [("k", "k"), ("\"k 1\"", "k 1")] {
            #expect(try await api.submit(#"{"task_type":"echo"}"#, headers: [.idempotencyKey: header]).status == 202)
            #expect(api.service.submitted.last?.idempotency?.key == key)
        }
        let count = api.service.submitted.count
        for (header, body, pointer) in [
            ("\"\"", #"{"task_type":"echo"}"#, "Idempotency-Key"),
            ("k", #"{"task_type":"echo","idempotency_key":"l"}"#, "/idempotency_key"),
        ] {
            let response = try await api.submit(body, headers: [.idempotencyKey: header])
            #expect(response.status == 422)
            #expect(try response.problem().errors.map(\.pointer) == [pointer])
        }
        #expect(api.service.submitted.count == count)
    }

    @Test(arguments: [
        (SubmissionRejection.full(retryAfter: 7), 503, "7" as String?), (.unavailable("no majority"), 503, "1"),
        (.unknownTaskType(nearest: "echo"), 422, nil), (.unknownParents([1]), 422, nil),
        (.unconfirmed(Samples.id), 504, nil), (.keysFull(Samples.node(2), retryAfter: 12), 503, "12"),
        (.diskFull([FullDisk(node: Samples.node(1), directory: "/var/a")]), 507, nil),
    ])
    func submissionRejectionsMapToProblemResponses(rejection: SubmissionRejection, status: Int, retryAfter: String?)
        async throws
    {
        api.service.update { $0.rejection = rejection }
        let response = try await api.submit(#"{"task_type":"ecko"}"#)
        #expect(response.status == status)
        #expect(response.headers[.retryAfter] == retryAfter)
        let problem = try response.problem()
        if case .unconfirmed(let id) = rejection { #expect(problem.id == id) }
        if case .unknownParents = rejection { #expect(problem.errors.map(\.pointer) == ["/depends_on/1"]) }
        if case .keysFull = rejection {
            #expect(problem.detail.contains("node-2 is responsible for this idempotency key"))
        }
        if case .diskFull = rejection { #expect(problem.detail.contains("free up space in /var/a on node-1")) }
        if case .unknownTaskType = rejection { #expect(problem.detail.contains(#""ecko"; did you mean "echo"?"#)) }
    }

    // MARK: Waiting

    @Test(arguments: ["?wait=20", ""])
    func submitAndWaitReturnsTheFinishedTask(query: String) async throws {
        let headers: HTTPFields = query.isEmpty ? [.prefer: "respond-async, wait=90"] : [:]
        async let pending = api.submit(#"{"task_type":"echo"}"#, to: "/api/tasks" + query, headers: headers)
        let id = try await eventually { api.service.update { $0.waiters.first { !$0.value.isEmpty }?.key } }
        api.service.finish(id, result: "[ 7 ]")
        let response = try await pending
        #expect(response.status == 200)
        #expect(response.text.hasSuffix(#""result":[ 7 ]}"#))
        #expect(response.headers[.location] == "/api/tasks/\(id)")
        #expect(response.headers[.preferenceApplied] == (query.isEmpty ? "wait=60" : nil))
    }

    @Test(arguments: ["-1", "60.1", "x", "", "nan", "inf"])
    func invalidWaitIsRejected(wait: String) async throws {
        let response = try await api.submit(#"{"task_type":"echo"}"#, to: "/api/tasks?wait=\(wait)")
        #expect(response.status == 422)
        #expect(try response.problem().errors.map(\.pointer) == ["?wait"])
        #expect(api.service.submitted.isEmpty)
    }

    @Test(arguments: [
        ("wait=5", RequestedWait(duration: .seconds(5), isFromPreferHeader: true)),
        ("WAIT = 5", RequestedWait(duration: .seconds(5), isFromPreferHeader: true)),
        ("a, wait=61;x=y", RequestedWait(duration: .seconds(60), isFromPreferHeader: true)), ("wait=0", nil),
        ("wait=x", nil),
        ("", nil),
        ("wait", nil), (",;", nil),
    ])
    func preferHeaderIsParsedOrIgnored(header: String, wait: RequestedWait?) throws {
        #expect(try RequestedWait.parse(waitParameter: nil, preferHeaders: [header]) == wait)
    }

    @Test func submittedByIsAcceptedInEveryTaskDefinition() async throws {
        let task = #"{"task_type":"t","submitted_by":"ada"}"#
        let accepted = try await api.submit(task).decoded(as: AcceptedDocument.self)
        let shown = try await api(.get, "/api/tasks/\(accepted.id)").decoded(as: TaskDocument.self)
        #expect(shown.submittedBy == "ada")
        #expect(try await api.submit("[\(task)]", to: "/api/tasks/batch").status == 202)
        #expect(api.service.submitted.map(\.submittedBy) == ["ada", "ada"])
        #expect(try await api.submit("{\"chain\":[\(task)]}", to: "/api/workflows").status == 202)
        #expect(api.service.update { $0.drafts.last?.steps.first?.spec.submittedBy } == "ada")
        let schedule = try await api(.put, "/api/schedules/s", body: "{\"interval\":5,\"task\":\(task)}")
        #expect(try schedule.decoded(as: ScheduleDocument.self).task.submittedBy == "ada")
        #expect(try await api(.put, "/api/subscriptions/s", body: "{\"topic\":\"a\",\"task\":\(task)}").status == 201)
        let settings = try #require(api.service.update { $0.settings })
        let subscription = try #require(settings.subscriptions.first)
        #expect(TopicParser.parseTask(of: subscription, now: Samples.time, settings: settings)?.submittedBy == "ada")
        for invalid in ["", String(repeating: "a", count: 129)] {
            let rejected = try await api.submit("{\"task_type\":\"t\",\"submitted_by\":\"\(invalid)\"}")
            #expect(try rejected.problem().errors.first?.detail == "must be 1 to 128 bytes long, got \(invalid.count)")
        }
    }

    // MARK: Getting, listing, cancelling

    @Test(arguments: [
        (TaskLookup.unknown, 404), (.expired, 410), (.unavailable("node-2 is away"), 503), (.found(Samples.task), 200),
        (.archived(Array("{}".utf8)), 200), (.archived(Array("{".utf8)), 500),
    ])
    func lookupResultsMapToHTTPStatuses(lookup: TaskLookup, status: Int) async throws {
        api.service.update { $0.lookups[Samples.id] = lookup }
        for path in ["/api/tasks/\(Samples.id)", "/tasks/\(Samples.id.description.uppercased())"] {
            let response = try await api(.get, path)
            #expect(response.status == status)
            if status != 200 { _ = try response.problem() }
            if status == 503 { #expect(response.headers[.retryAfter] == "1") }
        }
    }

    @Test func malformedTaskIDReturnsNotFound() async throws {
        #expect(try await api(.get, "/api/tasks/12").problem().status == 404)
    }

    @Test(arguments: [
        (Result<CancelOutcome, TaskLookupError>.success(.cancelled(Samples.task)), 200),
        (.success(.requested(Samples.task)), 202), (.success(.finished(Samples.task)), 409),
        (.failure(.archived([])), 409),
        (.failure(.unknown), 404), (.failure(.unavailable("x")), 503), (.failure(.expired), 409),
        (.failure(.unconfirmed("x")), 504),
    ])
    func cancelOutcomesMapToHTTPStatuses(outcome: Result<CancelOutcome, TaskLookupError>, status: Int) async throws {
        api.service.update { $0.cancelOutcomes[Samples.id] = outcome }
        let response = try await api(.delete, "/api/tasks/\(Samples.id)")
        #expect(response.status == status)
        if status >= 400 { _ = try response.problem() }
    }

    @Test func listingPassesItsFilters() async throws {
        api.service.update { $0.page = TaskPage(tasks: [Samples.task], next: Samples.id, missing: [Samples.node(2)]) }
        let response = try await api(
            .get, "/api/tasks?status=failed,pending&queue=mail&task_type=a%20b&limit=7&cursor=\(Samples.id)")
        var query = TaskQuery(
            statuses: [.failed, .pending], queue: "mail", taskType: "a b", limit: 7, before: Samples.id)
        query.scanLimit = Limits.searchScanLimit
        #expect(api.service.update { $0.queries } == [query])
        let list = try response.decoded(as: TaskListDocument.self)
        #expect(list.nextCursor == Samples.id)
        #expect(list.missing == ["node-2"])
        #expect(!response.text.contains("payload"))
    }

    @Test(arguments: [
        ("limit=0", "?limit"), ("limit=1001", "?limit"), ("limit=x", "?limit"), ("status=done", "?status"),
        ("status=", "?status"),
        ("cursor=1", "?cursor"), ("limt=1", "?limt"), ("limit=1&limit=2", "?limit"),
    ])
    func invalidListFiltersAreRejected(query: String, pointer: String) async throws {
        let response = try await api(.get, "/api/tasks?\(query)")
        #expect(response.status == 422)
        #expect(try response.problem().errors.map(\.pointer) == [pointer])
        #expect(api.service.update { $0.queries }.isEmpty)
    }
}
