import ApusAPIModel
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusWebServer
import Foundation
import HTTPTypes
import Testing

@testable import ApusHTTPAPI

/// Tests the behavior that proxies, caches, load balancers and HTTP/1.0 clients rely on, over real connections.
@Suite(.serialized, .timeLimit(.minutes(2))) struct ProxyCompatibilityTests {
    private static func post(_ body: String, to path: String, version: String = "1.1") -> String {
        "POST \(path) HTTP/\(version)\r\nHost: x\r\nContent-Length: \(body.utf8.count)\r\n\r\n\(body)"
    }

    /// Returns settings with a keep-alive interval that is short enough for a test to wait for.
    private static func settings(keepAliveInterval: Duration = .milliseconds(60)) -> ServerSettings {
        var settings = ServerSettings()
        settings.keepAliveInterval = keepAliveInterval
        settings.linger = .milliseconds(200)
        return settings
    }

    // MARK: Caches

    /// Includes responses that the server sends without reaching a route.
    @Test(arguments: [
        ("GET /health HTTP/1.1\r\nHost: x\r\n\r\n", "no-store"),
        ("GET /nothing HTTP/1.1\r\nHost: x\r\n\r\n", "no-store"),
        ("GET /metrics HTTP/1.1\r\nHost: x\r\n\r\n", "no-store"), ("nonsense\r\n\r\n", "no-store"),
        ("GET /health HTTP/1.1\r\nHost: evil.example\r\n\r\n", "no-store"),
        ("GET / HTTP/1.1\r\nHost: x\r\n\r\n", "no-cache"),
        ("GET /api/events HTTP/1.1\r\nHost: x\r\n\r\n", "no-store"),
    ])
    func responsesHaveDateAndCacheControlHeaders(request: String, control: String) async throws {
        let now = currentWallClockTime()
        try await withServer(settings: Self.settings()) { server in
            let head = try await server.withConnection { client in
                try await client.send(request)
                return try await client.read(upTo: "\r\n\r\n")
            }
            #expect(head.contains("\r\nCache-Control: \(control)\r\n"), "\(head)")
            let date = head.split(separator: "\r\n").first { $0.hasPrefix("Date: ") }?.dropFirst(6)
            let time = try #require(date.flatMap { Timestamp(httpDate: String($0), now: now) })
            #expect(time.milliseconds > now.milliseconds - 1000 && time <= currentWallClockTime())
        }
    }

    // MARK: Connections

    /// `ab -k` and proxies that use HTTP/1.0 upstream reuse a connection only if the response has `Connection:
    /// keep-alive`.
    @Test func http10KeepAliveIsConfirmedInTheResponse() async throws {
        try await withServer(settings: Self.settings()) { server in
            try await server.withConnection { client in
                for _ in 0..<2 {
                    try await client.send("GET /livez HTTP/1.0\r\nConnection: Keep-Alive\r\n\r\n")
                    #expect(try await client.response().headers[.connection] == "keep-alive")
                }
                try await client.send("GET /livez HTTP/1.0\r\n\r\n")
                #expect(try await client.response().headers[.connection] == "close")
                #expect(try await client.closesWithoutMoreData())
            }
        }
    }

    /// Like urllib, this client slowly sends the entire oversized body before it reads anything.
    @Test func clientCanReadErrorAfterSendingOversizedBody() async throws {
        var settings = Self.settings()
        settings.linger = .milliseconds(1)
        try await withServer(settings: settings) { server in
            try await server.withConnection { client in
                try await client.pauseReading()
                try await client.send("POST /tasks HTTP/1.1\r\nHost: x\r\nContent-Length: \(17 << 20)\r\n\r\n")
                let part = String(repeating: " ", count: 256 << 10)
                for _ in 0..<68 { try await client.send(part) }
                try await client.resumeReading()
                #expect(try await client.response().problem().status == 413)
            }
        }
    }

    @Test func lingeringCloseIsBoundedWhileClientKeepsSending() async throws {
        var settings = Self.settings()
        settings.maxBodyLinger = .milliseconds(100)
        try await withServer(settings: settings) { server in
            try await server.withConnection { client in
                try await client.send("POST /tasks HTTP/1.1\r\nHost: x\r\nContent-Length: \(1 << 40)\r\n\r\n")
                #expect(try await client.response().status == 413)
                // Writes start to fail once the server has closed the connection.
                _ = try await eventually { () async throws -> Bool? in
                    await client.sendWithoutWaiting(" ")
                    return client.hasFailed ? true : nil
                }
            }
        }
    }

    /// The length of a chunked body is unknown until it ends, so each upload reserves only the bytes that it needs.
    @Test func concurrentChunkedUploadsShareTheBodyBudget() async throws {
        var settings = Self.settings()
        settings.limits.totalBodyBytes = 300_000
        try await withServer(settings: settings) { server in
            var clients: [RawClient] = []
            for _ in 0..<20 {
                let client = try await RawClient(port: server.port)
                clients.append(client)
                try await client.send(
                    "POST /tasks HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\na\r\n{\"type\":\"a\r\n")
            }
            for client in clients {
                try await client.send("2\r\n\"}\r\n0\r\n\r\n")
                #expect(try await client.response().status == 202)
            }
            // Two large uploads do not fit the budget together, so one is rejected when it ends.
            let spaces = "30d40\r\n" + String(repeating: " ", count: 200_000) + "\r\n"
            let head = "POST /tasks HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n"
            // A busy server may finish one upload before it reads the other, so repeat until they overlap.
            var statuses = [202, 202]
            for _ in 0..<20 where statuses == [202, 202] {
                for client in clients.prefix(2) { try await client.send(head + spaces) }
                for client in clients.prefix(2) { try await client.send("c\r\n{\"type\":\"a\"}\r\n0\r\n\r\n") }
                statuses = [try await clients[0].response().status, try await clients[1].response().status]
            }
            #expect(statuses.sorted() == [202, 503])
            for client in clients { await client.close() }
        }
    }

    // MARK: Long polls

    private static func submit(_ server: LiveServer) async throws -> TaskID {
        server.service.update { $0.waitsTimeOut = true }
        guard case .accepted(let task) = await server.service.submit([TaskSpec(type: "a")]).first else {
            throw WaitTimeoutError()
        }
        return task.id
    }

    private static func decodeTask(_ text: String) throws -> TaskDocument {
        try JSONDecoder().decode(TaskDocument.self, from: Data(text.utf8))
    }

    /// Proxies drop a connection that is idle for a minute, so the server sends spaces, which JSON parsers ignore.
    @Test func longWaitSendsHeadersEarlyAndKeepsTheConnection() async throws {
        try await withServer(settings: Self.settings()) { server in
            let id = try await Self.submit(server)
            try await server.withConnection { client in
                try await client.send("GET /api/tasks/\(id)?wait=60 HTTP/1.1\r\nHost: x\r\n\r\n")
                let head = try await client.read(upTo: "\r\n\r\n")
                #expect(head.hasPrefix("HTTP/1.1 200") && head.contains("Transfer-Encoding: chunked"))
                #expect(!head.contains("Content-Length") && head.contains("application/json"))
                for _ in 0..<3 { #expect(try await client.read(upTo: "\r\n \r\n") == "1\r\n \r\n") }
                server.service.finish(id, result: "[7]")
                let remainder = try await client.read(upTo: "\r\n0\r\n\r\n")
                let document = try #require(remainder.split(separator: "\r\n").first { $0.hasPrefix("{") })
                #expect(try Self.decodeTask(String(document)).status == "completed")
                try await client.send("GET /livez HTTP/1.1\r\nHost: x\r\n\r\n")
                #expect(try await client.response().status == 200)
            }
        }
    }

    /// nginx uses HTTP/1.0 for upstream requests by default.
    @Test func longWaitForHTTP10ClientIsNotChunked() async throws {
        try await withServer(settings: Self.settings()) { server in
            let id = try await Self.submit(server)
            try await server.withConnection { client in
                try await client.send("GET /api/tasks/\(id)?wait=60 HTTP/1.0\r\nConnection: close\r\n\r\n")
                let head = try await client.read(upTo: "\r\n\r\n")
                #expect(head.contains("Connection: close") && !head.contains("chunked"))
                #expect(try await client.read(upTo: "  ") == "  ")
                server.service.finish(id, result: "[7]")
                #expect(try Self.decodeTask(try await client.read(upTo: "[7]}")).status == "completed")
                #expect(try await client.closesWithoutMoreData())
            }
        }
    }

    /// The status code depends on whether the new task has finished, so the server delays it as long as proxies allow.
    @Test func longSubmitAndWaitReturnsAcceptedWithTheResult() async throws {
        try await withServer(settings: Self.settings()) { server in
            server.service.update { $0.waitsTimeOut = true }
            try await server.withConnection { client in
                try await client.send(Self.post(#"{"type":"a"}"#, to: "/api/tasks?wait=60"))
                let head = try await client.read(upTo: "\r\n\r\n")
                #expect(head.hasPrefix("HTTP/1.1 202") && head.contains("Location: /api/tasks/"))
                let id = try #require(server.service.update { $0.tasks.keys.first })
                server.service.finish(id, result: "[7]")
                #expect(try await client.read(upTo: "0\r\n\r\n").contains("\"result\":[7]"))
            }
        }
    }

    /// A status code cannot be changed once sent, so the client receives the last known state and polls again.
    @Test func errorAfterEarlyResponseReturnsLastKnownState() async throws {
        try await withServer(settings: Self.settings()) { server in
            let id = try await Self.submit(server)
            try await server.withConnection { client in
                try await client.send("GET /api/tasks/\(id)?wait=60 HTTP/1.1\r\nHost: x\r\n\r\n")
                #expect(try await client.read(upTo: "\r\n\r\n").hasPrefix("HTTP/1.1 200"))
                server.service.update { $0.lookups[id] = .unavailable("cut off") }
                server.service.finish(id, result: "[7]")
                let remainder = try await client.read(upTo: "\r\n0\r\n\r\n")
                let document = try #require(remainder.split(separator: "\r\n").first { $0.hasPrefix("{") })
                #expect(try Self.decodeTask(String(document)).status == "pending")
                try await client.send("GET /api/tasks/\(id) HTTP/1.1\r\nHost: x\r\n\r\n")
                #expect(try await client.response().status == 503)
            }
        }
    }

    @Test func headRequestNeverGetsAnEarlyResponse() async throws {
        try await withServer(settings: Self.settings(keepAliveInterval: .milliseconds(20))) { server in
            let id = try await Self.submit(server)
            try await server.withConnection { client in
                try await client.send("HEAD /api/tasks/\(id)?wait=0.3 HTTP/1.1\r\nHost: x\r\n\r\n")
                let response = try await client.response(hasBody: false)
                #expect(response.status == 200 && response.headers[.contentLength] != nil)
                try await client.send("GET /livez HTTP/1.1\r\nHost: x\r\n\r\n")
                #expect(try await client.response().status == 200)
            }
        }
    }

    // MARK: Events

    @Test func idleEventStreamSendsKeepAlives() async throws {
        try await withServer(settings: Self.settings()) { server in
            let id = try await Self.submit(server)
            try await server.withConnection { client in
                try await client.send("GET /api/events?task=\(id) HTTP/1.1\r\nHost: x\r\n\r\n")
                _ = try await client.read(upTo: "event: task\n")
                _ = try await client.read(upTo: "\n\n")
                for _ in 0..<2 { #expect(try await client.read(upTo: "\n\n") == ":\n\n") }
            }
            try await server.withConnection { client in
                try await client.send(
                    "GET /api/events?task=\(id) HTTP/1.1\r\nHost: x\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n"
                        + "Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n")
                _ = try await client.read(upTo: "\"type\":\"task\"")
                // The keep-alive is a ping frame with an empty payload.
                _ = try await client.read(upTo: "\u{0}")
            }
        }
    }

    /// Without the error, a WebSocket client would receive an endless event stream that it cannot use.
    @Test func webSocketRequestWithoutUpgradeHeaderIsRejected() async throws {
        try await withServer(settings: Self.settings()) { server in
            try await server.withConnection { client in
                try await client.send(
                    "GET /api/events HTTP/1.1\r\nHost: x\r\nSec-WebSocket-Version: 13\r\n"
                        + "Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n")
                let response = try await client.response()
                #expect(response.status == 426 && response.headers[.upgrade] == "websocket")
                #expect(try response.problem().detail.contains("Upgrade"))
                // The connection stays open because the browser then falls back to the event stream.
                try await client.send("GET /api/events HTTP/1.1\r\nHost: x\r\n\r\n")
                _ = try await client.read(upTo: "event: hello")
            }
        }
    }

    /// `HEAD` reports the length of the `GET` response, and a stream has no length.
    @Test func headOfEventStreamHasNoContentLength() async throws {
        try await withServer(settings: Self.settings()) { server in
            try await server.withConnection { client in
                for upgrade in ["", "Upgrade: websocket\r\nConnection: Upgrade\r\n"] {
                    try await client.send("HEAD /api/events HTTP/1.1\r\nHost: x\r\n\(upgrade)\r\n")
                    let response = try await client.response(hasBody: false)
                    #expect(response.status == 200 && response.headers[.contentType] == "text/event-stream")
                    #expect(response.headers[.contentLength] == nil)
                }
                try await client.send("GET /livez HTTP/1.1\r\nHost: x\r\n\r\n")
                #expect(try await client.response().status == 200)
            }
        }
    }
}
