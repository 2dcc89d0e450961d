import ApusAPIModel
import ApusPrimitives
import ApusService
import ApusWebServer
import Foundation
import HTTPTypes
import Logging
import Testing

@testable import ApusHTTPAPI

/// An HTTP response as a test receives it.
struct TestResponse: Sendable {
    let status: Int
    let headers: HTTPFields
    let body: [UInt8]

    var text: String { String(decoding: body, as: UTF8.self) }

    func decoded<Document: Decodable>(as type: Document.Type) throws -> Document {
        try JSONDecoder().decode(type, from: Data(body))
    }

    /// Decodes the problem document and checks its media type, status and type URI.
    func problem() throws -> ProblemDocument {
        #expect(headers[.contentType] == "application/problem+json")
        let problem = try decoded(as: ProblemDocument.self)
        #expect(problem.status == status)
        #expect(problem.type.hasPrefix("/docs#"))
        return problem
    }
}

/// Calls the routes without a socket, backed by `service`. The clock is fixed at `Samples.time`.
struct RouteHarness: Sendable {
    let service: FakeService
    private let responder: APIResponder

    init(_ service: FakeService = FakeService()) {
        self.service = service
        var logger = Logger(label: "test")
        logger.logLevel = .critical
        responder = APIResponder(
            api: API(service: service, clock: { Samples.time }, logger: logger), routes: RouteTable(Route.all))
    }

    func callAsFunction(
        _ method: HTTPRequest.Method, _ path: String, headers: HTTPFields = [:], body: String? = nil
    ) async throws -> TestResponse {
        let request = Request(RequestHead(method, path, headers: headers), body: Array((body ?? "").utf8))
        let response = await responder.respond(to: request)
        return TestResponse(status: response.status.code, headers: response.headers, body: response.body)
    }

    /// Sends a request whose body is arbitrary bytes.
    func send(_ method: HTTPRequest.Method, _ path: String, _ body: [UInt8]) async -> TestResponse {
        let head = RequestHead(method, path, headers: [.contentType: "application/json"])
        let response = await responder.respond(to: Request(head, body: body))
        return TestResponse(status: response.status.code, headers: response.headers, body: response.body)
    }

    func submit(_ body: String, to path: String = "/api/tasks", headers: HTTPFields = [:]) async throws -> TestResponse
    {
        try await self(.post, path, headers: headers, body: body)
    }
}
