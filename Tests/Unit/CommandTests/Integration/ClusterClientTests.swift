import ApusEventLoop
import ApusPrimitives
import ApusWebServer
import Foundation
import HTTPTypes
import Testing

@testable import ApusClientCommands

/// `ClusterClient` with nodes that hang, are dead, or return unexpected responses.
struct ClusterClientTests {
    /// Returns the URL of a server that has been shut down.
    private func deadURL() async throws -> String {
        let server = try await FixedResponseServer()
        let url = server.url
        await server.close()
        return url
    }

    @Test func readyNodeIsChosenWithoutWaitingForHangingOrDeadNodes() async throws {
        let hanging = try await FixedResponseServer()
        let draining = try await FixedResponseServer(status: .serviceUnavailable)
        let ready = try await FixedResponseServer(status: .ok, body: "{}")
        let client = ClusterClient(nodes: [hanging.url, try await deadURL(), draining.url, ready.url])
        let startTime = ContinuousClock.now
        let response = try await client.fetchFirstAcceptableResponse("/readyz", within: .seconds(60)) {
            $0.status == 200
        }
        #expect(response.url == ready.url)
        #expect(ContinuousClock.now - startTime < .seconds(10), "the client must not wait for the unresponsive node")
        #expect(try await client.findReachableNodeURL(within: .seconds(60)) == ready.url)
        for server in [hanging, draining, ready] { await server.close() }
    }

    @Test func unreadyNodeIsChosenIfNoNodeIsReady() async throws {
        let hanging = try await FixedResponseServer()
        let draining = try await FixedResponseServer(status: .serviceUnavailable)
        #expect(try await ClusterClient(nodes: [hanging.url, draining.url]).findReachableNodeURL() == draining.url)
        for server in [hanging, draining] { await server.close() }
    }

    @Test(arguments: [HTTPResponse.Status.ok, .serviceUnavailable])
    func slowNodeIsNotReportedAsUnreachable(status: HTTPResponse.Status) async throws {
        let hanging = try await FixedResponseServer()
        let slow = try await FixedResponseServer(status: status, delay: ClusterClient.probeTimeout + .milliseconds(200))
        let client = ClusterClient(nodes: [hanging.url, try await deadURL(), slow.url])
        #expect(try await client.findReachableNodeURL() == slow.url)
        for server in [hanging, slow] { await server.close() }
    }

    @Test func failsIfNoNodeResponds() async throws {
        let hanging = try await FixedResponseServer()
        let client = ClusterClient(nodes: [hanging.url, try await deadURL()])
        let failure = await #expect(throws: CommandFailure.self) { try await client.findReachableNodeURL() }
        #expect(failure?.code == 2)
        await hanging.close()
    }

    @Test func failsWithoutWaitingIfAllNodesRefuseConnections() async throws {
        let client = ClusterClient(nodes: [try await deadURL(), try await deadURL()])
        let startTime = ContinuousClock.now
        await #expect(throws: CommandFailure.self) {
            try await client.fetchFirstAcceptableResponse("/readyz", within: .seconds(60)) { _ in true }
        }
        #expect(ContinuousClock.now - startTime < .seconds(30))
    }

    @Test func problemDocumentIsFormattedAsMessage() async throws {
        let body = #"""
            {"type": "/docs#invalid", "title": "Invalid task", "status": 422, "detail": "It has 1 mistake.",
             "errors": [{"pointer": "/priority", "detail": "has to be 1...10"}]}
            """#
        let server = try await FixedResponseServer(status: .unprocessableContent, body: body)
        let response = try await ClusterClient.send(.post, "/api/tasks", to: server.url, body: [], timeout: .seconds(5))
        #expect(response.problem.message == "It has 1 mistake. (HTTP 422)\n  /priority: has to be 1...10")
        await server.close()
    }

    @Test func singleFieldErrorIsNotRepeated() async throws {
        let body = #"""
            {"type": "/docs#invalid", "title": "Invalid input", "status": 422, "detail": "?age: must be a number",
             "errors": [{"pointer": "?age", "detail": "must be a number"}]}
            """#
        let server = try await FixedResponseServer(status: .unprocessableContent, body: body)
        let response = try await ClusterClient.send(.get, "/api/dead-letters", to: server.url, timeout: .seconds(5))
        #expect(response.problem.message == "?age: must be a number (HTTP 422)")
        await server.close()
    }

    @Test func responseWithoutProblemDocumentIsQuoted() async throws {
        let server = try await FixedResponseServer(status: .badGateway, body: "<html>")
        let response = try await ClusterClient.send(.get, "/", to: server.url, timeout: .seconds(5))
        #expect(response.problem.message == "\(server.url) returned HTTP 502: <html>")
        await server.close()
    }

    @Test(arguments: [
        ("http://a:1", "http://a:1"), ("http://a:1/", "http://a:1"), ("a.example:1", "http://a.example:1"),
        ("127.0.0.1:8000", "http://127.0.0.1:8000"), ("https://a", "https://a"), ("ftp://a", nil), ("http://", nil),
        ("http://a/b", "http://a/b"), ("a/b/c//", "http://a/b/c"), ("http://a?b", nil), ("http://a/#b", nil),
    ])
    func nodeAddressIsNormalizedOrRejected(text: String, url: String?) {
        #expect((try? ClientOptions.parseNodeURL(text)) == url)
    }
}
