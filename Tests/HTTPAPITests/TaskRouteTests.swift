import ApusAPIModel
import ApusPrimitives
import ApusService
import ApusTaskLedger
import HTTPTypes
import Testing

@testable import ApusHTTPAPI

@Suite struct TaskRouteTests {
    let api = Routes()

    // MARK: Submitting

    @Test(arguments: ["/api/tasks", "/tasks", "/api/tasks/"])
    func anAcceptedTaskIsToldWithItsPlace(path: String) async throws {
        let answer = try await api.submit(#"{"task_type":"echo","payload":{"a" : 1},"priority":"high"}"#, to: path)
        #expect(answer.status == 202)
        let accepted = try answer.decoded(as: AcceptedDocument.self)
        #expect(answer.headers[.location] == "/api/tasks/\(accepted.id)")
        #expect(answer.headers[.contentType] == "application/json")
        #expect(accepted.priority == 8)
        #expect(accepted.durability.level == "replicated")
        #expect(accepted.durability.holders == ["node-1", "node-2"])
        #expect(api.service.submitted.map(\.payload) == [Array(#"{"a" : 1}"#.utf8)])
    }

    @Test func aPayloadComesBackByteForByte() async throws {
        let payload = #"{"z" : 1.0e2,"a":["\u0041\/", 0.10 , 12345678901234567890],  "z":{} }"#
        let accepted = try await api.submit(#"{"type":"echo","data": \#(payload) }"#).decoded(as: AcceptedDocument.self)
        let answer = try await api(.get, "/api/tasks/\(accepted.id)")
        #expect(answer.text.contains("\"payload\":\(payload),"))
    }

    private static let trace = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01"

    /// Workers go on with it.
    @Test func theTraceOfARequestIsInTheMetadataOfItsTasks() async throws {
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
        // What a client has set itself stays, and 16 entries are 16.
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
    func aTraceThatNobodyCanReadIsIgnored(header: String, isKept: Bool) async throws {
        let answer = try await api.submit(#"{"type":"echo"}"#, headers: [.traceParent: header])
        #expect(answer.status == 202)
        #expect(api.service.submitted.map(\.labels) == [isKept ? ["traceparent": header] : [:]])
    }

    @Test func invalidTasksAreRefusedWithAllTheirErrors() async throws {
        let answer = try await api.submit(#"{"task_type":"echo","priority":11,"queue":"A"}"#)
        #expect(answer.status == 422)
        let problem = try answer.problem()
        #expect(problem.errors.map(\.pointer) == ["/priority", "/queue"])
        #expect(api.service.submitted.isEmpty)
    }

    @Test(arguments: [("", 0), ("{", 1), (#"{"task_type":"echo"} x"#, 21), (#"{"task_type":"echo",}"#, 20)])
    func malformedJSONIsRefusedWithItsOffset(body: String, offset: Int) async throws {
        let answer = try await api.submit(body)
        #expect(answer.status == 400)
        #expect(try answer.problem().offset == offset)
        #expect(api.service.submitted.isEmpty)
    }

    @Test(arguments: [
        ("application/json", 202), ("application/json; charset=utf-8", 202), ("Application/JSON", 202),
        ("application/vnd.x+json", 202), ("text/plain", 415), ("application/x-www-form-urlencoded", 415),
        ("application/json; charset=utf-16", 415), ("application/x-ndjson", 415), ("", 415),
    ])
    func onlyJSONIsTaken(type: String, status: Int) async throws {
        let answer = try await api.submit(#"{"task_type":"echo"}"#, headers: [.contentType: type])
        #expect(answer.status == status)
        if status == 415 { #expect(try answer.problem().title == "Unsupported media type") }
    }

    @Test func compressedBodiesAreRefused() async throws {
        #expect(try await api.submit(#"{"task_type":"echo"}"#, headers: [.contentEncoding: "gzip"]).status == 415)
    }

    @Test func theIdempotencyHeaderIsTheFieldOfTheBody() async throws {
        for (header, key) in [("k", "k"), ("\"k 1\"", "k 1")] {
            #expect(try await api.submit(#"{"task_type":"echo"}"#, headers: [.idempotencyKey: header]).status == 202)
            #expect(api.service.submitted.last?.idempotency?.key == key)
        }
        let count = api.service.submitted.count
        for (header, body, pointer) in [
            ("\"\"", #"{"task_type":"echo"}"#, "Idempotency-Key"),
            ("k", #"{"task_type":"echo","idempotency_key":"l"}"#, "/idempotency_key"),
        ] {
            let answer = try await api.submit(body, headers: [.idempotencyKey: header])
            #expect(answer.status == 422)
            #expect(try answer.problem().errors.map(\.pointer) == [pointer])
        }
        #expect(api.service.submitted.count == count)
    }

    @Test(arguments: [
        (SubmissionRejection.full(retryAfter: 7), 503, "7" as String?), (.unavailable("no majority"), 503, "1"),
        (.unknownTaskType(nearest: "echo"), 422, nil), (.unknownParents([1]), 422, nil),
        (.unconfirmed(Samples.id), 504, nil), (.keysFull(Samples.node(2), retryAfter: 12), 503, "12"),
        (.diskFull([FullDisk(node: Samples.node(1), directory: "/var/a")]), 507, nil),
    ])
    func refusalsAreProblems(refusal: SubmissionRejection, status: Int, retryAfter: String?) async throws {
        api.service.update { $0.refusal = refusal }
        let answer = try await api.submit(#"{"task_type":"ecko"}"#)
        #expect(answer.status == status)
        #expect(answer.headers[.retryAfter] == retryAfter)
        let problem = try answer.problem()
        if case .unconfirmed(let id) = refusal { #expect(problem.id == id) }
        if case .unknownParents = refusal { #expect(problem.errors.map(\.pointer) == ["/depends_on/1"]) }
        if case .keysFull = refusal {
            #expect(problem.detail.contains("node-2 is responsible for this idempotency key"))
        }
        if case .diskFull = refusal { #expect(problem.detail.contains("free up space in /var/a on node-1")) }
        if case .unknownTaskType = refusal { #expect(problem.detail.contains(#""ecko"; did you mean "echo"?"#)) }
    }

    // MARK: Waiting

    @Test(arguments: ["?wait=20", ""])
    func aWaitThatSeesTheEndAnswersTheTask(query: String) async throws {
        let headers: HTTPFields = query.isEmpty ? [.prefer: "respond-async, wait=90"] : [:]
        async let pending = api.submit(#"{"task_type":"echo"}"#, to: "/api/tasks" + query, headers: headers)
        let id = try await eventually { api.service.update { $0.waiters.first { !$0.value.isEmpty }?.key } }
        api.service.finish(id, result: "[ 7 ]")
        let answer = try await pending
        #expect(answer.status == 200)
        #expect(answer.text.hasSuffix(#""result":[ 7 ]}"#))
        #expect(answer.headers[.location] == "/api/tasks/\(id)")
        #expect(answer.headers[.preferenceApplied] == (query.isEmpty ? "wait=60" : nil))
    }

    @Test(arguments: ["-1", "60.1", "x", "", "nan", "inf"])
    func aBadWaitIsRefused(wait: String) async throws {
        let answer = try await api.submit(#"{"task_type":"echo"}"#, to: "/api/tasks?wait=\(wait)")
        #expect(answer.status == 422)
        #expect(try answer.problem().errors.map(\.pointer) == ["?wait"])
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
    func preferencesAreReadOrIgnored(header: String, wait: RequestedWait?) throws {
        #expect(try RequestedWait.parse(query: nil, prefer: [header]) == wait)
    }

    @Test func whoSubmitsATaskCanBeSaidWhereverItIsDescribed() async throws {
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
        for wrong in ["", String(repeating: "a", count: 129)] {
            let refused = try await api.submit("{\"task_type\":\"t\",\"submitted_by\":\"\(wrong)\"}")
            #expect(try refused.problem().errors.first?.detail == "must be 1 to 128 bytes long, got \(wrong.count)")
        }
    }

    // MARK: Getting, listing, cancelling

    @Test(arguments: [
        (TaskLookup.unknown, 404), (.expired, 410), (.unavailable("node-2 is away"), 503), (.found(Samples.task), 200),
        (.archived(Array("{}".utf8)), 200), (.archived(Array("{".utf8)), 500),
    ])
    func lookupsAreAnswered(lookup: TaskLookup, status: Int) async throws {
        api.service.update { $0.lookups[Samples.id] = lookup }
        for path in ["/api/tasks/\(Samples.id)", "/tasks/\(Samples.id.description.uppercased())"] {
            let answer = try await api(.get, path)
            #expect(answer.status == status)
            if status != 200 { _ = try answer.problem() }
            if status == 503 { #expect(answer.headers[.retryAfter] == "1") }
        }
    }

    @Test func whatIsNoIdIsNotFound() async throws {
        #expect(try await api(.get, "/api/tasks/12").problem().status == 404)
    }

    @Test(arguments: [
        (Result<CancelOutcome, TaskLookupError>.success(.cancelled(Samples.task)), 200),
        (.success(.requested(Samples.task)), 202), (.success(.finished(Samples.task)), 409),
        (.failure(.archived([])), 409),
        (.failure(.unknown), 404), (.failure(.unavailable("x")), 503), (.failure(.expired), 409),
    ])
    func cancellingIsAnswered(outcome: Result<CancelOutcome, TaskLookupError>, status: Int) async throws {
        api.service.update { $0.cancels[Samples.id] = outcome }
        let answer = try await api(.delete, "/api/tasks/\(Samples.id)")
        #expect(answer.status == status)
        if status >= 400 { _ = try answer.problem() }
    }

    @Test func listingPassesItsFilters() async throws {
        api.service.update { $0.page = TaskPage(tasks: [Samples.task], next: Samples.id, missing: [Samples.node(2)]) }
        let answer = try await api(
            .get, "/api/tasks?status=failed,pending&queue=mail&task_type=a%20b&limit=7&cursor=\(Samples.id)")
        var query = TaskQuery(
            statuses: [.failed, .pending], queue: "mail", taskType: "a b", limit: 7, before: Samples.id)
        query.scanLimit = Limits.searchScanLimit
        #expect(api.service.update { $0.queries } == [query])
        let list = try answer.decoded(as: TaskListDocument.self)
        #expect(list.nextCursor == Samples.id)
        #expect(list.missing == ["node-2"])
        #expect(!answer.text.contains("payload"))
    }

    @Test(arguments: [
        ("limit=0", "?limit"), ("limit=1001", "?limit"), ("limit=x", "?limit"), ("status=done", "?status"),
        ("status=", "?status"),
        ("cursor=1", "?cursor"), ("limt=1", "?limt"), ("limit=1&limit=2", "?limit"),
    ])
    func badFiltersAreRefused(query: String, pointer: String) async throws {
        let answer = try await api(.get, "/api/tasks?\(query)")
        #expect(answer.status == 422)
        #expect(try answer.problem().errors.map(\.pointer) == [pointer])
        #expect(api.service.update { $0.queries }.isEmpty)
    }
}
