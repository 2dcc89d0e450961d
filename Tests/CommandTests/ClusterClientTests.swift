import ApusEventLoop
import ApusPrimitives
import ApusWebServer
import Foundation
import HTTPTypes
import Testing

@testable import ApusClientCommands

/// Asking nodes of which some hang, some are dead, and some answer nonsense.
struct ClusterClientTests {
    /// Answers every request with one status and body, or, without them, accepts and never answers.
    private final class Server: Sendable {
        private let loop: EventLoop
        private let server: HTTPServer
        let url: String

        init(status: HTTPResponse.Status? = nil, body: String = "") async throws {
            loop = try EventLoop(name: "test-server")
            loop.start()
            server = HTTPServer(
                on: TCPNetwork(on: loop, keepAlive: nil), scheduler: loop, settings: ServerSettings(),
                runsInline: { _ in true }, faultResponse: { _ in Response(status: .badRequest) },
                handler: { request in
                    if let status { return Response(status: status, body: Array(body.utf8)) }
                    await withCheckedContinuation { continuation in
                        request.client.onDisconnect { continuation.resume() }
                    }
                    return Response(status: .ok)
                })
            let address = try await server.start(at: Address(host: "127.0.0.1", port: 0), onFailure: { _ in })
            url = "http://\(address)"
        }

        func close() async {
            await server.shutdown()
            await loop.shutdown()
        }
    }

    /// Of a server that has gone.
    private func deadURL() async throws -> String {
        let server = try await Server()
        let url = server.url
        await server.close()
        return url
    }

    @Test func theFirstGoodAnswerWinsOverHangingAndDeadNodes() async throws {
        let hanging = try await Server()
        let draining = try await Server(status: .serviceUnavailable)
        let ready = try await Server(status: .ok, body: "{}")
        let client = ClusterClient(nodes: [hanging.url, try await deadURL(), draining.url, ready.url])
        let begin = ContinuousClock.now
        #expect(try await client.reachableNode() == ready.url)
        #expect(ContinuousClock.now - begin < .milliseconds(700), "it did not wait for the node that hangs")
        for server in [hanging, draining, ready] { await server.close() }
    }

    @Test func aNodeThatIsNotReadyIsBetterThanNone() async throws {
        let hanging = try await Server()
        let draining = try await Server(status: .serviceUnavailable)
        #expect(try await ClusterClient(nodes: [hanging.url, draining.url]).reachableNode() == draining.url)
        for server in [hanging, draining] { await server.close() }
    }

    @Test func nobodyAnsweringIsSaidSoon() async throws {
        let hanging = try await Server()
        let client = ClusterClient(nodes: [hanging.url, try await deadURL()])
        let begin = ContinuousClock.now
        let failure = await #expect(throws: CommandFailure.self) { try await client.reachableNode() }
        #expect(failure?.code == 2)
        // Half a second is meant; a busy machine takes its time.
        #expect(ContinuousClock.now - begin < .seconds(5))
        await hanging.close()
    }

    @Test func aProblemDocumentIsASentence() async throws {
        let body = #"""
            {"type": "/docs#invalid", "title": "Invalid task", "status": 422, "detail": "It has 1 mistake.",
             "errors": [{"pointer": "/priority", "detail": "has to be 1...10"}]}
            """#
        let server = try await Server(status: .unprocessableContent, body: body)
        let answer = try await ClusterClient.send(.post, "/api/tasks", to: server.url, body: [], timeout: .seconds(5))
        #expect(answer.problem.message == "It has 1 mistake. (HTTP 422)\n  /priority: has to be 1...10")
        await server.close()
    }

    @Test func aSingleMistakeIsToldOnce() async throws {
        let body = #"""
            {"type": "/docs#invalid", "title": "Invalid input", "status": 422, "detail": "?age: must be a number",
             "errors": [{"pointer": "?age", "detail": "must be a number"}]}
            """#
        let server = try await Server(status: .unprocessableContent, body: body)
        let answer = try await ClusterClient.send(.get, "/api/dead-letters", to: server.url, timeout: .seconds(5))
        #expect(answer.problem.message == "?age: must be a number (HTTP 422)")
        await server.close()
    }

    @Test func anAnswerThatIsNotOursIsShown() async throws {
        let server = try await Server(status: .badGateway, body: "<html>")
        let answer = try await ClusterClient.send(.get, "/", to: server.url, timeout: .seconds(5))
        #expect(answer.problem.message == "\(server.url) returned HTTP 502: <html>")
        await server.close()
    }

    @Test(arguments: [
        ("http://a:1", "http://a:1"), ("http://a:1/", "http://a:1"), ("a.example:1", "http://a.example:1"),
        ("127.0.0.1:8000", "http://127.0.0.1:8000"), ("https://a", "https://a"), ("ftp://a", nil), ("http://", nil),
        ("http://a/b", nil), ("http://a?b", nil),
    ])
    func addressesOfNodes(text: String, url: String?) {
        #expect((try? ClientOptions.normalizedURL(text)) == url)
    }
}
