import ApusAPIModel
import ApusPrimitives
import ApusService
import ApusTaskLedger
import HTTPTypes
import Testing

@testable import ApusHTTPAPI

/// Tests `ordering_key`, `unique` and `fairness_key` on each source of tasks.
@Suite struct TaskKeyTests {
    let api = RouteHarness()

    private func send(_ method: HTTPRequest.Method, _ path: String, _ body: String) async throws -> TestResponse {
        try await api(method, path, headers: [.contentType: "application/json"], body: body)
    }

    private func plainTask(_ fields: String) throws -> TaskSpec {
        var parser = JSONPullParser(Array(#"{"task_type":"echo",\#(fields)}"#.utf8))
        var parsed: TaskSpec?
        if case .spec(let spec) = try SubmissionParser.parse(&parser, now: Samples.time) { parsed = spec }
        return try #require(parsed)
    }

    private func subscribe(_ name: String, _ fields: String) async throws {
        let response = try await send(
            .put, "/api/subscriptions/\(name)", #"{"topic":"t","task":{"task_type":"echo",\#(fields)}}"#)
        #expect(response.status == 201, "\(response.text)")
    }

    @Test func plainTaskClaimsOnlyAUniqueKeyWithDependencies() throws {
        let parent = #""depends_on":["01900000-0000-7000-8000-000000000001"]"#
        let ordered = try plainTask(#""ordering_key":"k",\#(parent)"#)
        #expect(ordered.orderingKey == "k" && ordered.keyClaim == nil)
        let independent = try plainTask(#""unique":"k","depends_on":[]"#)
        let dependent = try plainTask(#""unique":"k",\#(parent)"#)
        #expect(independent.keyClaim == nil && dependent.orderingKey == nil)
        #expect(dependent.keyClaim?.orderingKey == independent.orderingKey)
        let same = try plainTask(#"\#(parent),"unique":{"key":"k"}"#)
        let other = try plainTask(#"\#(parent),"unique":"other""#)
        #expect(dependent.isEquivalent(to: same) && !dependent.isEquivalent(to: other))
    }

    @Test func stepsAndFollowUpsKeepTheirKeys() throws {
        let body = #"""
            {"chain":[{"type":"echo","ordering_key":"a","compensate":{"type":"echo","ordering_key":"b"}}],
             "gather":{"type":"echo","payload":{"id":7},"unique":"{{payload.id}}"},
             "always":{"type":"echo","fairness_key":"c"}}
            """#
        let draft = try WorkflowParser.parse(Array(body.utf8), now: Samples.time)
        let plain = try plainTask(#""unique":"7""#)
        #expect(draft.steps.map(\.spec.keyClaim?.orderingKey) == ["a", plain.orderingKey])
        #expect(draft.steps.allSatisfy { $0.spec.homeShard == nil })
        #expect(draft.steps[0].compensation?.orderingKey == "b")
        #expect(draft.plan.callbacks.first?.followUp.fairnessKey == "c")
    }

    @Test(
        arguments: [
            (#"{"type":"t","unique":"k","ordering_key":"k"}"#, "0/unique"),
            (#"{"type":"apus.wait","ordering_key":"k"}"#, "0/ordering_key"),
            (#"{"type":"for_each","unique":"k"}"#, "0/unique"),
            (#"{"type":"t","unique":"k","compensate":{"type":"t"}}"#, "0/unique"),
            (#"{"type":"t","compensate":{"type":"t","unique":"k"}}"#, "0/compensate/unique"),
            (#"{"type":"t"},{"type":"t","unique":{"key":"k","on_repeat":"replace"}}"#, "1/unique/on_repeat"),
            (
                #"{"type":"apus.workflow","unique":{"key":"k","on_repeat":"append"},"data":{"chain":[{"type":"t"}]}}"#,
                "0/unique/on_repeat"
            ),
            (
                #"{"type":"apus.workflow","ordering_key":"a","data":{"chain":[{"type":"apus.workflow","data":{"chain":[{"type":"t","ordering_key":"b"}]}}]}}"#,
                "0/payload/chain/0/payload/chain/0/ordering_key"
            ),
            (
                #"{"type":"apus.workflow","unique":"a","data":{"chain":[{"type":"apus.workflow","unique":"b","data":{"chain":[{"type":"t"}]}}]}}"#,
                "0/payload/chain/0/unique"
            ),
        ] as [(String, String)])
    func unsupportedCombinationIsRejectedWithItsReason(steps: String, pointer: String) async throws {
        let errors = try await send(.post, "/api/workflows", #"{"chain":[\#(steps)]}"#).problem().errors
        #expect(errors.map(\.pointer) == ["/chain/" + pointer])
        #expect(errors.first?.detail.contains("because") == true)
    }

    @Test(arguments: [#""ordering_key":"k""#, #""unique":{"key":"k","on_repeat":"keep","until":1.5}"#])
    func scheduleStoresAClaimAndShowsItsKey(field: String) async throws {
        let response = try await send(
            .put, "/api/schedules/s", #"{"interval":5,"task":{"task_type":"echo",\#(field)}}"#)
        #expect(response.text.contains(#""submitted_by":null,\#(field)}"#), "\(response.text)")
        var expected = try plainTask(field)
        expected.convertKeyToClaim()
        #expect(api.service.update { $0.schedules["s"]?.draft.task } == expected)
    }

    @Test func subscriptionKeysReferToTheMessage() async throws {
        try await subscribe(
            "a", #""payload":{"id":0},"ordering_key":"{{topic}}/{{payload.id}}","fairness_key":"{{payload.id}}""#)
        try await subscribe("b", #""unique":{"key":"{{payload.id}}","on_repeat":"append"},"fairness_key":"{{id}}""#)
        #expect(try await send(.post, "/api/topics/t", #"{"payload":{"id":7}}"#).status == 202)
        let draft = try #require(api.service.update { $0.drafts.last })
        var appended = try plainTask(#""payload":{"id":7},"unique":{"key":"7","on_repeat":"append"}"#)
        appended.convertKeyToClaim()
        #expect(draft.steps.map(\.spec.keyClaim) == [KeyClaim(orderingKey: "t/7"), appended.keyClaim])
        #expect(draft.steps.map(\.spec.fairnessKey) == ["7", "{{id}}"])
        #expect(draft.steps.last?.spec.payload == Array(#"[{"id":7}]"#.utf8))
    }

    @Test func nestedStepOfASubscriptionMayReferToTheMessage() throws {
        let body =
            #"{"topic":"t","task":{"type":"apus.workflow","payload":{"chain":[{"type":"t","unique":"k{{payload.id}}"}]}}}"#
        _ = try TopicParser.parseSubscription(named: "s", body: Array(body.utf8), now: Samples.time)
    }

    @Test(arguments: [("{}", "payload.id"), (#"{"id":""}"#, "bytes long"), (#"{"id":"\u0000a"}"#, "reserved")])
    func messageWithoutAValidKeyIsNotPublished(payload: String, reason: String) async throws {
        try await subscribe("audit", #""priority":1"#)
        try await subscribe("billing", #""ordering_key":"{{payload.id}}""#)
        let response = try await send(.post, "/api/topics/t", #"{"payload":\#(payload)}"#)
        #expect(response.status == 422)
        for text in ["billing", "ordering_key", reason] { #expect(response.text.contains(text)) }
        #expect(api.service.update { $0.drafts.isEmpty })
    }
}
