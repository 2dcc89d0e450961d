import ApusAPIModel
import ApusPrimitives
import HTTPTypes
import Testing

@testable import ApusHTTPAPI

/// Tests task types that a client declares before any worker serves them.
@Suite struct DeclaredTypeTests {
    private let api = RouteHarness()

    private func send(
        _ header: String, _ method: HTTPRequest.Method = .post, to path: String = "/api/tasks",
        _ body: String = #"{"task_type":"echo"}"#
    ) async throws -> TestResponse {
        try await api(method, path, headers: [.apusDeclared: header, .contentType: "application/json"], body: body)
    }

    @Test func everySubmissionRouteAcceptsDeclaredTypes() async throws {
        #expect(try await send(#"resize, "3d view", %"gr%c3%b6%c3%9fe""#).status == 202)
        #expect(try await send("batch", to: "/api/tasks/batch", #"[{"task_type":"echo"}]"#).status == 202)
        #expect(
            try await send("step", to: "/api/workflows", #"{"tasks":[{"ref":"a","task_type":"echo"}]}"#).status == 202)
        #expect(
            try await send("timed", .put, to: "/api/schedules/s", #"{"interval":5,"task":{"task_type":"echo"}}"#)
                .status == 201)
        #expect(
            try await send("told", .put, to: "/api/subscriptions/s", #"{"topic":"a","task":{"task_type":"echo"}}"#)
                .status == 201)
        #expect(
            api.service.update { $0.declaredTypes } == ["resize", "3d view", "größe", "batch", "step", "timed", "told"])
    }

    @Test(arguments: ["3d view", "7", "apus.deliver", "a,", #""""#]) func malformedDeclaredHeaderIsRejected(
        header: String
    )
        async throws
    {
        let problem = try await send(header).problem()
        #expect(problem.status == 400 && problem.errors.map(\.pointer) == ["Apus-Declared"], "\(problem.detail)")
        #expect(api.service.submitted.isEmpty)
    }

    @Test func invalidRequestDeclaresNoTypes() async throws {
        #expect(try await send("resize", .post, to: "/api/tasks", #"{"task_type":7}"#).status == 422)
        #expect(api.service.update { $0.declaredTypes.isEmpty })
    }

    @Test func declaringTooManyTypesIsRejected() async throws {
        api.service.update { $0.acceptsDeclaredTypes = false }
        #expect(try await send("resize").problem().status == 409)
        #expect(api.service.submitted.isEmpty)
    }

    @Test func unknownTypeErrorExplainsHowToDeclareIt() async throws {
        let problem = try await api.submit(#"{"task_type":"unknown"}"#).problem()
        #expect(problem.status == 422 && problem.detail.contains("Apus-Declared"))
    }
}
