import ApusAPIModel
import ApusPrimitives
import ApusService
import ApusWebServer
import Foundation
import HTTPTypes
import Logging
import Testing

@testable import ApusHTTPAPI

/// An answer of the routes.
struct Answer: Sendable {
    let status: Int
    let headers: HTTPFields
    let body: [UInt8]

    var text: String { String(decoding: body, as: UTF8.self) }

    func decoded<Document: Decodable>(as type: Document.Type) throws -> Document {
        try JSONDecoder().decode(type, from: Data(body))
    }

    /// The problem, which has to be one by its media type too.
    func problem() throws -> ProblemDocument {
        #expect(headers[.contentType] == "application/problem+json")
        let problem = try decoded(as: ProblemDocument.self)
        #expect(problem.status == status)
        #expect(problem.type.hasPrefix("/docs#"))
        return problem
    }
}

/// The routes without a socket, in front of `service`; its clock stands at `Samples.time`.
struct Routes: Sendable {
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
    ) async throws -> Answer {
        let request = Request(RequestHead(method, path, headers: headers), body: Array((body ?? "").utf8))
        let response = await responder.respond(to: request)
        return Answer(status: response.status.code, headers: response.headers, body: response.body)
    }

    /// A body that need not be text.
    func send(_ method: HTTPRequest.Method, _ path: String, _ body: [UInt8]) async -> Answer {
        let head = RequestHead(method, path, headers: [.contentType: "application/json"])
        let response = await responder.respond(to: Request(head, body: body))
        return Answer(status: response.status.code, headers: response.headers, body: response.body)
    }

    func submit(_ body: String, to path: String = "/api/tasks", headers: HTTPFields = [:]) async throws -> Answer {
        try await self(.post, path, headers: headers, body: body)
    }
}
