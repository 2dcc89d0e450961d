import ApusAPIModel
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusWebServer
import Foundation
import HTTPTypes
import Testing

@testable import ApusHTTPAPI

/// What proxies, caches, load balancers and old clients need: over real connections.
@Suite(.serialized, .timeLimit(.minutes(2))) struct IntermediaryTests {
    private static func post(_ body: String, to path: String, version: String = "1.1") -> String {
        "POST \(path) HTTP/\(version)\r\nHost: x\r\nContent-Length: \(body.utf8.count)\r\n\r\n\(body)"
    }

    /// A quiet time that a test can wait for.
    private static func settings(quietTime: Duration = .milliseconds(60)) -> ServerSettings {
        var settings = ServerSettings()
        settings.keepAliveInterval = quietTime
        settings.linger = .milliseconds(200)
        return settings
    }

    // MARK: Caches

    /// Also what no route sees.
    @Test(arguments: [
        ("GET /health HTTP/1.1\r\nHost: x\r\n\r\n", "no-store"),
        ("GET /nothing HTTP/1.1\r\nHost: x\r\n\r\n", "no-store"),
        ("GET /metrics HTTP/1.1\r\nHost: x\r\n\r\n", "no-store"), ("nonsense\r\n\r\n", "no-store"),
        ("GET /health HTTP/1.1\r\nHost: evil.example\r\n\r\n", "no-store"),
        ("GET / HTTP/1.1\r\nHost: x\r\n\r\n", "no-cache"),
        ("GET /api/events HTTP/1.1\r\nHost: x\r\n\r\n", "no-store"),
    ])
    func eachAnswerHasItsTimeAndIsKeptByNobody(request: String, control: String) async throws {
        let now = wallClock()
        try await withServer(settings: Self.settings()) { server in
            let head = try await server.connected { client in
                try await client.send(request)
                return try await client.read(upTo: "\r\n\r\n")
            }
            #expect(head.contains("\r\nCache-Control: \(control)\r\n"), "\(head)")
            let date = head.split(separator: "\r\n").first { $0.hasPrefix("Date: ") }?.dropFirst(6)
            let time = try #require(date.flatMap { Timestamp(httpDate: String($0), now: now) })
            #expect(time.milliseconds > now.milliseconds - 1000 && time <= wallClock())
        }
    }

    // MARK: Connections

    /// `ab -k`, and proxies that speak HTTP/1.0 to their servers, wait for the word.
    @Test func anOldClientIsToldThatItsConnectionStays() async throws {
        try await withServer(settings: Self.settings()) { server in
            try await server.connected { client in
                for _ in 0..<2 {
                    try await client.send("GET /livez HTTP/1.0\r\nConnection: Keep-Alive\r\n\r\n")
                    #expect(try await client.response().headers[.connection] == "keep-alive")
                }
                try await client.send("GET /livez HTTP/1.0\r\n\r\n")
                #expect(try await client.response().headers[.connection] == "close")
                #expect(try await client.isClosedSilently())
            }
        }
    }

    /// As urllib does: all of a body that is too large goes out before anything is read, and slowly.
    @Test func whoSendsTooMuchReadsWhy() async throws {
        var settings = Self.settings()
        settings.linger = .milliseconds(1)
        try await withServer(settings: settings) { server in
            try await server.connected { client in
                try await client.readNothing()
                try await client.send("POST /tasks HTTP/1.1\r\nHost: x\r\nContent-Length: \(17 << 20)\r\n\r\n")
                let part = String(repeating: " ", count: 256 << 10)
                for _ in 0..<68 { try await client.send(part) }
                try await client.readEverything()
                #expect(try await client.response().problem().status == 413)
            }
        }
    }

    @Test func aClientThatGoesOnSendingIsNotWaitedForForEver() async throws {
        var settings = Self.settings()
        settings.maxBodyLinger = .milliseconds(100)
        try await withServer(settings: settings) { server in
            try await server.connected { client in
                try await client.send("POST /tasks HTTP/1.1\r\nHost: x\r\nContent-Length: \(1 << 40)\r\n\r\n")
                #expect(try await client.response().status == 413)
                // A connection that is gone refuses what comes.
                _ = try await eventually { () async throws -> Bool? in
                    await client.sendUntilRefused(" ")
                    return client.hasFailed ? true : nil
                }
            }
        }
    }

    /// Their length is known at the end: they take the room that they need.
    @Test func manyUploadsInChunksHaveRoomTogether() async throws {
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
            // A large one beside another does not fit, and is told so at its end.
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

    // MARK: Waits

    private static func submit(_ server: LiveServer) async throws -> TaskID {
        server.service.update { $0.keepsTime = true }
        guard case .accepted(let task) = await server.service.submit([TaskSpec(type: "a")]).first else {
            throw NotInTime()
        }
        return task.id
    }

    private static func task(_ text: String) throws -> TaskDocument {
        try JSONDecoder().decode(TaskDocument.self, from: Data(text.utf8))
    }

    /// A proxy gives up a server that says nothing for a minute; spaces are no part of the document.
    @Test func aLongWaitBeginsItsAnswerAndKeepsTheConnection() async throws {
        try await withServer(settings: Self.settings()) { server in
            let id = try await Self.submit(server)
            try await server.connected { client in
                try await client.send("GET /api/tasks/\(id)?wait=60 HTTP/1.1\r\nHost: x\r\n\r\n")
                let head = try await client.read(upTo: "\r\n\r\n")
                #expect(head.hasPrefix("HTTP/1.1 200") && head.contains("Transfer-Encoding: chunked"))
                #expect(!head.contains("Content-Length") && head.contains("application/json"))
                for _ in 0..<3 { #expect(try await client.read(upTo: "\r\n \r\n") == "1\r\n \r\n") }
                server.service.finish(id, result: "[7]")
                let rest = try await client.read(upTo: "\r\n0\r\n\r\n")
                let document = try #require(rest.split(separator: "\r\n").first { $0.hasPrefix("{") })
                #expect(try Self.task(String(document)).status == "completed")
                try await client.send("GET /livez HTTP/1.1\r\nHost: x\r\n\r\n")
                #expect(try await client.response().status == 200)
            }
        }
    }

    /// nginx asks so unless it is told otherwise.
    @Test func anOldClientGetsTheSameWithoutChunks() async throws {
        try await withServer(settings: Self.settings()) { server in
            let id = try await Self.submit(server)
            try await server.connected { client in
                try await client.send("GET /api/tasks/\(id)?wait=60 HTTP/1.0\r\nConnection: close\r\n\r\n")
                let head = try await client.read(upTo: "\r\n\r\n")
                #expect(head.contains("Connection: close") && !head.contains("chunked"))
                #expect(try await client.read(upTo: "  ") == "  ")
                server.service.finish(id, result: "[7]")
                #expect(try Self.task(try await client.read(upTo: "[7]}")).status == "completed")
                #expect(try await client.isClosedSilently())
            }
        }
    }

    /// Whether a new task has ended decides about its status, which is told as late as proxies bear.
    @Test func aSubmissionThatWaitsLongIsAcceptedAndTellsItsResult() async throws {
        try await withServer(settings: Self.settings()) { server in
            server.service.update { $0.keepsTime = true }
            try await server.connected { client in
                try await client.send(Self.post(#"{"type":"a"}"#, to: "/api/tasks?wait=60"))
                let head = try await client.read(upTo: "\r\n\r\n")
                #expect(head.hasPrefix("HTTP/1.1 202") && head.contains("Location: /api/tasks/"))
                let id = try #require(server.service.update { $0.tasks.keys.first })
                server.service.finish(id, result: "[7]")
                #expect(try await client.read(upTo: "0\r\n\r\n").contains("\"result\":[7]"))
            }
        }
    }

    /// A status that has been sent cannot be taken back: the client hears what was known, and asks again.
    @Test func anErrorAfterTheBeginningTellsWhatWasKnown() async throws {
        try await withServer(settings: Self.settings()) { server in
            let id = try await Self.submit(server)
            try await server.connected { client in
                try await client.send("GET /api/tasks/\(id)?wait=60 HTTP/1.1\r\nHost: x\r\n\r\n")
                #expect(try await client.read(upTo: "\r\n\r\n").hasPrefix("HTTP/1.1 200"))
                server.service.update { $0.lookups[id] = .unavailable("cut off") }
                server.service.finish(id, result: "[7]")
                let rest = try await client.read(upTo: "\r\n0\r\n\r\n")
                let document = try #require(rest.split(separator: "\r\n").first { $0.hasPrefix("{") })
                #expect(try Self.task(String(document)).status == "pending")
                try await client.send("GET /api/tasks/\(id) HTTP/1.1\r\nHost: x\r\n\r\n")
                #expect(try await client.response().status == 503)
            }
        }
    }

    @Test func headNeverBegins() async throws {
        try await withServer(settings: Self.settings(quietTime: .milliseconds(20))) { server in
            let id = try await Self.submit(server)
            try await server.connected { client in
                try await client.send("HEAD /api/tasks/\(id)?wait=0.3 HTTP/1.1\r\nHost: x\r\n\r\n")
                let answer = try await client.response(hasBody: false)
                #expect(answer.status == 200 && answer.headers[.contentLength] != nil)
                try await client.send("GET /livez HTTP/1.1\r\nHost: x\r\n\r\n")
                #expect(try await client.response().status == 200)
            }
        }
    }

    // MARK: Events

    @Test func aQuietStreamSaysThatItIsThere() async throws {
        try await withServer(settings: Self.settings()) { server in
            let id = try await Self.submit(server)
            try await server.connected { client in
                try await client.send("GET /api/events?task=\(id) HTTP/1.1\r\nHost: x\r\n\r\n")
                _ = try await client.read(upTo: "event: task\n")
                _ = try await client.read(upTo: "\n\n")
                for _ in 0..<2 { #expect(try await client.read(upTo: "\n\n") == ":\n\n") }
            }
            try await server.connected { client in
                try await client.send(
                    "GET /api/events?task=\(id) HTTP/1.1\r\nHost: x\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n"
                        + "Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n")
                _ = try await client.read(upTo: "\"type\":\"task\"")
                // A ping without content.
                _ = try await client.read(upTo: "\u{0}")
            }
        }
    }

    /// A stream that answers a WebSocket never ends, and is none.
    @Test func aWebSocketWithoutItsUpgradeIsToldSo() async throws {
        try await withServer(settings: Self.settings()) { server in
            try await server.connected { client in
                try await client.send(
                    "GET /api/events HTTP/1.1\r\nHost: x\r\nSec-WebSocket-Version: 13\r\n"
                        + "Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n")
                let answer = try await client.response()
                #expect(answer.status == 426 && answer.headers[.upgrade] == "websocket")
                #expect(try answer.problem().detail.contains("Upgrade"))
                // The connection stays for the event stream, which a browser asks for then.
                try await client.send("GET /api/events HTTP/1.1\r\nHost: x\r\n\r\n")
                _ = try await client.read(upTo: "event: hello")
            }
        }
    }

    /// As long as the answer to `GET` would be, which has no end.
    @Test func theHeaderOfAStreamHasNoLength() async throws {
        try await withServer(settings: Self.settings()) { server in
            try await server.connected { client in
                for upgrade in ["", "Upgrade: websocket\r\nConnection: Upgrade\r\n"] {
                    try await client.send("HEAD /api/events HTTP/1.1\r\nHost: x\r\n\(upgrade)\r\n")
                    let answer = try await client.response(hasBody: false)
                    #expect(answer.status == 200 && answer.headers[.contentType] == "text/event-stream")
                    #expect(answer.headers[.contentLength] == nil)
                }
                try await client.send("GET /livez HTTP/1.1\r\nHost: x\r\n\r\n")
                #expect(try await client.response().status == 200)
            }
        }
    }
}
