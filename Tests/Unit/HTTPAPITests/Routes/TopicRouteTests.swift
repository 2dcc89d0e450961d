import ApusAPIModel
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews
import HTTPTypes
import Testing

@testable import ApusHTTPAPI

@Suite struct TopicRouteTests {
    let api = RouteHarness()

    private func send(
        _ method: HTTPRequest.Method, _ path: String, _ body: String = "", key: String? = nil
    ) async throws -> TestResponse {
        var headers: HTTPFields = [.contentType: "application/json"]
        if let key { headers[.idempotencyKey] = key }
        return try await api(method, path, headers: headers, body: body)
    }

    @Test func subscriptionsAreStoredAsSent() async throws {
        let body = #"{"topic":"orders.*","task":{"task_type":"email", "queue":"mail","metadata":{"a":"b"}}}"#
        let created = try await send(.put, "/api/subscriptions/mail", body)
        #expect(created.status == 201 && created.headers[.location] == "/api/subscriptions/mail")
        let document = try created.decoded(as: SubscriptionDocument.self)
        #expect(document.topic == "orders.*" && document.name == "mail")
        #expect(created.text.contains(#"{"task_type":"email", "queue":"mail","metadata":{"a":"b"}}"#))
        #expect(try await send(.put, "/api/subscriptions/mail", body).status == 200)
        #expect(try await send(.get, "/api/subscriptions/mail").text == created.text)
        let all = try await send(.get, "/api/subscriptions").decoded(as: SubscriptionsDocument.self)
        #expect(all.subscriptions == [document])
        #expect(try await send(.delete, "/api/subscriptions/mail").status == 204)
        #expect(try await send(.delete, "/api/subscriptions/mail").status == 404)
        #expect(try await send(.get, "/api/subscriptions/mail").status == 404)
    }

    @Test(
        arguments: [
            ("{}", "/topic"), ("[]", ""), (#"{"topic":"a"}"#, "/task"), (#"{"task":{"task_type":"t"}}"#, "/topic"),
            (#"{"topic":"a..b","task":{"task_type":"t"}}"#, "/topic"), (#"{"topic":"a","task":5}"#, "/task"),
            (#"{"topic":"a","task":{}}"#, "/task/task_type"),
            (#"{"topic":"a","task":{"task_type":"t","payload":"{{order.id}}"}}"#, "/task/payload"),
            (#"{"topic":"a","task":{"task_type":"t","run_at":"2030-01-01T00:00:00Z"}}"#, "/task/run_at"),
            (#"{"topic":"a","task":{"task_type":"t","ordering_key":"{{id}}"}}"#, "/task/ordering_key"),
            (#"{"topic":"a","task":{"task_type":"t","unique":"{{topic.id}}"}}"#, "/task/unique"),
            (#"{"topic":"a","task":{"task_type":"t","fairness_key":"{{topic}}{{id}}"}}"#, "/task/fairness_key"),
            (#"{"topic":"a","task":{"task_type":"t","priority":11}}"#, "/task/priority"),
            (#"{"topic":"a","task":{"task_type":"t"},"tsk":1}"#, "/tsk"),
        ] as [(String, String)])
    func invalidSubscriptionIsRejectedWithFieldPointer(body: String, pointer: String) async throws {
        let response = try await send(.put, "/api/subscriptions/s", body)
        #expect(response.status == 422)
        #expect(try response.decoded(as: ProblemDocument.self).errors.first?.pointer == pointer)
        #expect(api.service.update { $0.settings?.subscriptions } == [])
    }

    private func subscribe(_ name: String, _ topic: String, _ extraFields: String = "") async throws {
        let body = "{\"topic\":\"\(topic)\",\"task\":{\"task_type\":\"echo\"\(extraFields)}}"
        #expect(try await send(.put, "/api/subscriptions/\(name)", body).status == 201)
    }

    @Test func messageCreatesOneTaskPerMatchingSubscription() async throws {
        try await subscribe("a", "orders.#", #","queue":"mail","priority":3"#)
        try await subscribe("b", "orders.*.paid")
        try await subscribe("c", "stock.#")
        let response = try await send(.post, "/api/topics/orders.eu.paid", #"{"payload": {"n": 1.0}}"#)
        #expect(response.status == 202)
        let document = try response.decoded(as: PublishedDocument.self)
        #expect(document.tasks.map(\.subscription) == ["a", "b"] && document.topic == "orders.eu.paid")
        #expect(response.headers[.location] == document.id.map { "/api/workflows/\($0)" })
        let draft = try #require(api.service.update { $0.drafts.last })
        #expect(!draft.plan.stopsOnFailure && draft.name == "orders.eu.paid" && draft.idempotency == nil)
        #expect(draft.steps.map(\.ref) == ["a", "b"] && draft.steps.allSatisfy { $0.parents.isEmpty })
        #expect(draft.steps.map(\.spec.queue) == ["mail", "default"])
        #expect(draft.steps.map(\.spec.priority.rawValue) == [3, 5])
        #expect(draft.steps.allSatisfy { $0.spec.payload == Array(#"{"n": 1.0}"#.utf8) })
        #expect(
            draft.steps[1].spec.metadata == [
                .init(key: "topic", value: "orders.eu.paid"), .init(key: "subscription", value: "b"),
            ])
        _ = try await send(.post, "/api/topics/orders", #"{"data":1,"priority":"high"}"#)
        #expect(api.service.update { $0.drafts.last?.steps.map(\.spec.priority.rawValue) } == [8])
    }

    /// A payload template adapts the message for a handler that expects a different payload.
    @Test func subscriptionPayloadTemplateIsFilledFromTheMessage() async throws {
        try await subscribe(
            "mail", "orders.#", #","payload":{"to":"{{payload.email}}","subject":"{{topic}}: {{payload.id}}"}"#)
        _ = try await send(.post, "/api/topics/orders.paid", #"{"payload": {"email": "ann@example.com", "id": 7}}"#)
        let spec = try #require(api.service.update { $0.drafts.last?.steps.first?.spec })
        #expect(
            String(decoding: spec.payload, as: UTF8.self) == #"{"to":"ann@example.com","subject":"orders.paid: 7"}"#)
    }

    @Test func messageWithoutSubscribersIsNotStored() async throws {
        let response = try await send(.post, "/api/topics/orders", "{}")
        #expect(response.status == 200)
        #expect(try response.decoded(as: PublishedDocument.self) == PublishedDocument(topic: "orders"))
        #expect(api.service.update { $0.drafts.isEmpty })
    }

    /// A repeated request must get the same response even if subscriptions have changed in the meantime.
    @Test func messageWithIdempotencyKeyIsStoredWithoutSubscribers() async throws {
        let response = try await send(.post, "/api/topics/orders", "{}", key: "k")
        #expect(response.status == 202)
        let document = try response.decoded(as: PublishedDocument.self)
        #expect(document.tasks.isEmpty && document.id != nil)
        #expect(response.headers[.location] == document.id.map { "/api/workflows/\($0)" })
        let draft = try #require(api.service.update { $0.drafts.last })
        #expect(draft.steps.isEmpty && draft.idempotency?.key == "k")
    }

    @Test(
        arguments: [
            ("orders.*", "{}", "topic"), ("orders.", "{}", "topic"), ("orders", "[]", ""),
            ("orders", #"{"payload":1,"data":2}"#, "/data"), ("orders", #"{"priority":0}"#, "/priority"),
            ("orders", #"{"idempotency_window":5}"#, "/idempotency_window"),
            ("orders", #"{"delay":5}"#, "/delay"),
        ] as [(String, String, String)])
    func invalidMessageIsRejectedWithFieldPointer(topic: String, body: String, pointer: String) async throws {
        try await subscribe("a", "#")
        let response = try await send(.post, "/api/topics/\(topic)", body)
        #expect(response.status == 422)
        #expect(try response.decoded(as: ProblemDocument.self).errors.first?.pointer == pointer)
        #expect(api.service.update { $0.drafts.isEmpty })
    }

    @Test func idempotencyDigestCoversTopicAndBody() async throws {
        try await subscribe("a", "#")
        var bodies: [BodyDigest?] = []
        for (topic, body) in [("x", "{}"), ("y", "{}"), ("x", "{ }"), ("x", "{}")] {
            _ = try await send(.post, "/api/topics/\(topic)", body, key: "\"k\"")
            bodies.append(api.service.update { $0.drafts.last?.idempotency?.body })
        }
        #expect(Set(bodies).count == 3 && bodies[0] == bodies[3])
        let id = try #require(TaskID("01980000-0000-7000-8000-000000000001"))
        api.service.update { state in
            state.workflowSubmission = .repeated(id)
            var spec = TaskSpec(type: "workflow")
            spec.workflow = WorkflowPart(workflow: id, ref: "", role: .root(WorkflowPlan()))
            state.workflow = .success(
                WorkflowSnapshot(
                    root: TaskSnapshot(
                        id: id, spec: spec, status: .blocked, owner: Samples.node(1), createdAt: Samples.time),
                    tasks: [], failedBy: nil))
        }
        let again = try await send(.post, "/api/topics/x", "{}", key: "k")
        #expect(again.status == 200 && again.headers[.idempotentReplayed] == "true")
        #expect(try again.decoded(as: PublishedDocument.self).id == id)
    }

    @Test func messageExceedingTotalPayloadLimitIsRejected() async throws {
        for number in 0..<5 { try await subscribe("s\(number)", "#") }
        let payload = String(repeating: "x", count: 1_000_000)
        let response = try await send(.post, "/api/topics/x", "{\"payload\":\"\(payload)\"}")
        #expect(response.status == 422)
        #expect(try response.decoded(as: ProblemDocument.self).errors.first?.pointer == "/payload")
    }

    @Test func messageThatOverflowsAPayloadTemplateIsRejected() async throws {
        try await subscribe("twice", "#", #","payload":["{{payload}}","{{payload}}"]"#)
        let payload = String(repeating: "x", count: 600_000)
        let response = try await send(.post, "/api/topics/x", "{\"payload\":\"\(payload)\"}")
        #expect(response.status == 422)
        let error = try #require(try response.decoded(as: ProblemDocument.self).errors.first)
        #expect(error.pointer == "/payload" && error.detail.contains("twice"))
        #expect(api.service.update { $0.drafts.isEmpty })
    }

    @Test func subscriptionWithUnknownTaskTypeIsRejected() async throws {
        let response = try await send(
            .put, "/api/subscriptions/s", #"{"topic":"a","task":{"task_type":"emial"}}"#)
        #expect(response.status == 422)
        let problem = try response.decoded(as: ProblemDocument.self)
        #expect(
            problem.detail.contains(#"did you mean "email"?"#) && problem.errors.first?.pointer == "/task/task_type")
        #expect(api.service.update { $0.settings?.subscriptions } == [])
    }

    /// The subscription specifies the callback URL for the tasks that its messages create.
    @Test func subscriptionTasksCanHaveCallbacks() async throws {
        let callback = #","callback_url":"https://example.com/done""#
        try await subscribe("a", "#", callback)
        #expect(try await send(.post, "/api/topics/x", "{}").status == 202)
        let steps = api.service.update { $0.drafts.last?.steps ?? [] }
        #expect(steps.map(\.spec.callbackURL) == ["https://example.com/done"])
        api.service.update { $0.signsCallbacks = false }
        let body = #"{"topic":"a","task":{"task_type":"echo"\#(callback)}}"#
        let response = try await send(.put, "/api/subscriptions/b", body)
        #expect(response.status == 422)
        #expect(try response.decoded(as: ProblemDocument.self).errors.first?.pointer == "/callback_url")
    }

    /// The error names the subscription so that the publisher knows what to fix.
    @Test func publishErrorNamesSubscriptionWithUnknownTaskType() async throws {
        try await subscribe("a", "#")
        api.service.update { $0.workflowSubmission = .unknownTaskTypes(["echo"], nearest: nil) }
        let response = try await send(.post, "/api/topics/x", "{}")
        #expect(response.status == 422)
        let problem = try response.decoded(as: ProblemDocument.self)
        #expect(problem.type == "/docs#unknown-task-type" && problem.detail.contains("in subscription \"a\";"))
    }
}
