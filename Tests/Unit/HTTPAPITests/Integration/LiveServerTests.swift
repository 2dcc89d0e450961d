import ApusAPIModel
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusWebServer
import HTTPTypes
import Testing

@testable import ApusHTTPAPI

private func post(_ body: String, to path: String = "/api/tasks", _ fields: String = "") -> String {
    "POST \(path) HTTP/1.1\r\nHost: x\r\nContent-Type: application/json\r\nContent-Length: \(body.utf8.count)\r\n\(fields)\r\n\(body)"
}

private func get(_ path: String) -> String { "GET \(path) HTTP/1.1\r\nHost: x\r\n\r\n" }

/// Returns server settings with a short linger time, modified by `change`.
private func settings(_ change: (inout ServerSettings) -> Void) -> ServerSettings {
    var settings = ServerSettings()
    settings.linger = .milliseconds(200)
    change(&settings)
    return settings
}

/// Tests the HTTP server over real connections. The tests run serially because they depend on timing.
@Suite(.serialized, .timeLimit(.minutes(2))) struct LiveServerTests {
    @Test func aConnectionServesManyRequests() async throws {
        try await withServer { server in
            try await server.withConnection { client in
                for _ in 0..<3 {
                    try await client.send(post(#"{"task_type":"echo","payload":[1, 2]}"#))
                    let accepted = try await client.response()
                    #expect(accepted.status == 202)
                    let location = try #require(accepted.headers[.location])
                    try await client.send(get(location))
                    #expect(try await client.response().text.contains("\"payload\":[1, 2],"))
                }
                try await client.send("HEAD /health HTTP/1.1\r\nHost: x\r\n\r\n" + get("/livez"))
                let head = try await client.response(hasBody: false)
                #expect(head.headers[.contentLength].map { $0 != "0" } == true)
                #expect(try await client.response().text.hasPrefix(#"{"status":"live""#))
            }
        }
    }

    @Test(arguments: [
        "GET /livez HTTP/1.0\r\n\r\n", "GET /livez HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n",
        "GET /livez HTTP/1.1\r\nHost: x\r\nConnection: TE, Close\r\n\r\n",
    ])
    func connectionIsClosedOnClientRequest(request: String) async throws {
        try await withServer { server in
            try await server.withConnection { client in
                try await client.send(request)
                #expect(try await client.response().status == 200)
                #expect(try await client.closesWithoutMoreData())
            }
        }
    }

    @Test func pipelinedResponsesArriveInOrder() async throws {
        try await withServer { server in
            try await server.withConnection { client in
                let names = (0..<50).map { "q\($0)" }
                try await client.send(
                    names.map { post(#"{"task_type":"echo","queue":"\#($0)"}"#) + get("/none") }.joined())
                for name in names {
                    #expect(try await client.response().decoded(as: AcceptedDocument.self).queue == name)
                    #expect(try await client.response().status == 404)
                }
            }
        }
    }

    @Test func chunkedBodiesAreRead() async throws {
        try await withServer { server in
            try await server.withConnection { client in
                try await client.send(
                    "POST /tasks HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n5\r\n{\"typ\r\n7\r\ne\":\"a\"}\r\n0\r\n\r\n"
                )
                #expect(try await client.response().status == 202)
            }
        }
    }

    @Test func expectContinueGetsInterimResponse() async throws {
        try await withServer { server in
            try await server.withConnection { client in
                let request = post(#"{"type":"a"}"#, "Expect: 100-continue\r\n")
                try await client.send(String(request.dropLast(12)))
                #expect(try await client.response(hasBody: false).status == 100)
                try await client.send(String(request.suffix(12)))
                #expect(try await client.response().status == 202)
            }
        }
    }

    @Test(arguments: [
        ("GARBAGE\r\n\r\n", 400), ("GET /health HTTP/1.1\r\nBad Header: x\r\n\r\n", 400),
        ("POST /tasks HTTP/1.1\r\nHost: x\r\nContent-Length: x\r\n\r\n", 400),
        ("POST /tasks HTTP/1.1\r\nHost: x\r\nContent-Length: 3\r\nTransfer-Encoding: chunked\r\n\r\n", 400),
        ("POST /tasks HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\nzz\r\n", 400),
        ("GET /health HTTP/1.1\r\nX: \(String(repeating: "x", count: ServerLimits().headerBytes))\r\n\r\n", 431),
        ("GET /health HTTP/1.1\r\n\(String(repeating: "X: y\r\n", count: ServerLimits().headerFields + 1))\r\n", 431),
        ("GET /\(String(repeating: "x", count: ServerLimits().headerBytes)) HTTP/1.1\r\n\r\n", 414),
        (
            "GET /\(String(repeating: "x", count: ServerLimits().targetBytes)) HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n",
            414
        ),
    ])
    func malformedRequestGetsErrorAndClosesConnection(request: String, status: Int) async throws {
        try await withServer(settings: settings { _ in }) { server in
            try await server.withConnection { client in
                // A valid request earlier in the pipeline must get its response first.
                try await client.send(get("/livez") + request)
                #expect(try await client.response().status == 200)
                let response = try await client.response()
                #expect(response.status == status)
                _ = try response.problem()
                #expect(try await client.closesWithoutMoreData())
            }
            #expect(server.service.submitted.isEmpty)
        }
    }

    @Test func oversizedContentLengthIsRejectedWithoutReadingBody() async throws {
        try await withServer(settings: settings { _ in }) { server in
            try await server.withConnection { client in
                try await client.send(
                    "POST /tasks HTTP/1.1\r\nHost: x\r\nContent-Length: \(Limits.bodyBytes + 1)\r\n\r\n{")
                let response = try await client.response()
                #expect(try response.problem().status == 413)
                #expect(try await client.closesWithoutMoreData())
            }
        }
    }

    @Test func dataSentAfterAnErrorIsDiscarded() async throws {
        try await withServer(settings: settings { $0.linger = .seconds(30) }) { server in
            try await server.withConnection { client in
                try await client.send("POST /tasks HTTP/1.1\r\nHost: x\r\nContent-Length: 99999999\r\n\r\n")
                #expect(try await client.response().status == 413)
                #expect(try await client.closesWithoutMoreData())
                // If the server had closed the socket immediately, these writes would reset the connection.
                for _ in 0..<64 { try await client.send(String(repeating: " ", count: 64 << 10)) }
            }
        }
    }

    @Test func oversizedChunkedBodyIsRejected() async throws {
        try await withServer(settings: settings { _ in }) { server in
            try await server.withConnection { client in
                try await client.send("POST /tasks HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n")
                let chunk = "100000\r\n" + String(repeating: " ", count: 1 << 20) + "\r\n"
                for _ in 0...16 { await client.sendWithoutWaiting(chunk) }
                #expect(try await client.response().problem().status == 413)
                _ = try await eventually { client.isClosed ? true : nil }
            }
        }
    }

    /// `SharedLimitTests` covers the case of several clients.
    @Test func bodyOverBudgetGetsRetryAfterAndKeepsConnection() async throws {
        try await withServer(settings: settings { $0.limits.totalBodyBytes = 200_000 }) { server in
            let large = #"{"type":"a"}"# + String(repeating: " ", count: 199_988)
            try await server.withConnection { client in
                try await client.send(post(large + " "))
                let rejection = try await client.response()
                #expect(rejection.status == 503 && rejection.headers[.retryAfter] == "1")
                try await client.send(post(large))
                #expect(try await client.response().status == 202)
            }
        }
    }

    @Test func aBodyUpToTheLimitIsRead() async throws {
        try await withServer { server in
            try await server.withConnection { client in
                let task = #"{"type":"a"}"#
                try await client.send(post(task + String(repeating: " ", count: Limits.bodyBytes - task.utf8.count)))
                #expect(try await client.response().status == 202)
            }
        }
    }

    @Test(arguments: ["GET /health HTTP/1.1\r\nHost:", "\r", "POST /tasks HTTP/1.1\r\nContent-Length: 9\r\n\r\n{"])
    func slowRequestsTimeOut(start: String) async throws {
        let settings = settings {
            $0.headTimeout = .milliseconds(150)
            $0.transferGrace = .milliseconds(150)
        }
        try await withServer(settings: settings) { server in
            try await server.withConnection { client in
                try await client.send(start)
                #expect(try await client.response().problem().status == 408)
                #expect(try await client.closesWithoutMoreData())
            }
        }
    }

    @Test func anIdleConnectionIsClosed() async throws {
        // The timeout also applies between connecting and sending the request, which a busy machine can delay.
        try await withServer(settings: settings { $0.idleTimeout = .seconds(4) }) { server in
            try await server.withConnection { unused in
                try await server.withConnection { client in
                    try await client.send(get("/livez"))
                    #expect(try await client.response().status == 200)
                    #expect(try await client.closesWithoutMoreData())
                }
                #expect(try await unused.closesWithoutMoreData())
            }
        }
    }

    @Test func clientThatDoesNotReadIsDisconnected() async throws {
        let service = FakeService()
        let payload = Array("\"\(String(repeating: "x", count: Limits.payloadBytes - 2))\"".utf8)
        service.update { state in
            var task = Samples.task
            task.spec.payload = payload
            state.lookups[Samples.id] = .found(task)
        }
        let settings = settings {
            $0.transferGrace = .milliseconds(300)
            $0.minimumRate = 1 << 30
        }
        try await withServer(service, settings: settings) { server in
            try await server.withConnection { client in
                try await client.pauseReading()
                // The responses exceed the socket buffers of both ends.
                await client.sendWithoutWaiting(String(repeating: get("/tasks/\(Samples.id)"), count: 40))
                // A client that does not read notices the close only when a write fails.
                _ = try await eventually {
                    await client.sendWithoutWaiting(get("/livez"))
                    return client.isClosed ? true : nil
                }
            }
        }
    }

    /// Runs `body` with two clients that have requested a large result: one has stopped reading, and one reads
    /// normally.
    private static func withStalledReader(
        _ change: (inout ServerSettings) -> Void,
        _ body: @escaping @Sendable (RawClient, RawClient) async throws -> Void
    ) async throws {
        let service = FakeService()
        let bytes = 16 << 20
        service.update { state in
            var task = Samples.task
            task.status = .completed
            task.result = Array("\"\(String(repeating: "x", count: bytes - 2))\"".utf8)
            task.detached = DetachedResult(byteCount: UInt32(bytes), checksum: 0, holders: [])
            state.tasks[Samples.id] = task
        }
        let settings = settings {
            $0.limits.responseBudgetBytes = 2 * bytes
            change(&$0)
        }
        try await withServer(service, settings: settings) { server in
            try await server.withConnection { stalled in
                try await server.withConnection { reader in
                    stalled.pauseReadingAfterNextBytes()
                    try await stalled.send(get("/tasks/\(Samples.id)"))
                    // Wait until the response has started, so that it holds part of the response budget.
                    _ = try await stalled.read(upTo: "HTTP/1.1 200")
                    try await reader.send(get("/tasks/\(Samples.id)"))
                    try await body(stalled, reader)
                }
            }
        }
    }

    @Test func stalledReaderIsDisconnectedToFreeResponseBudget() async throws {
        try await Self.withStalledReader({ $0.stallTimeout = .milliseconds(100) }) { stalled, reader in
            let response = try await reader.response()
            #expect(response.status == 200 && response.body.count > 16 << 20)
            try await stalled.resumeReading()
            await #expect(throws: ConnectionEnded.self) { _ = try await stalled.read(upTo: "no such text") }
        }
    }

    @Test func largeResponseTimesOutWaitingForBudget() async throws {
        try await Self.withStalledReader({ $0.responseBudgetTimeout = .milliseconds(100) }) { stalled, reader in
            let rejection = try await reader.response()
            #expect(rejection.status == 503 && rejection.headers[.retryAfter] == "1")
            // Small responses do not count against the budget.
            try await reader.send(get("/livez"))
            #expect(try await reader.response().status == 200)
            try await stalled.resumeReading()
            _ = try await stalled.read(upTo: "duplicates_discarded")
            try await reader.send(get("/tasks/\(Samples.id)"))
            #expect(try await reader.response().status == 200)
        }
    }

    @Test func connectionsOverTheLimitAreRejected() async throws {
        try await withServer(settings: settings { ($0.connections, $0.minIdleBeforeEviction) = (2, .seconds(3600)) }) {
            server in
            try await server.withConnection { first in
                try await server.withConnection { second in
                    for client in [first, second] {
                        try await client.send(get("/livez"))
                        #expect(try await client.response().status == 200)
                    }
                    try await server.withConnection { third in
                        let response = try await third.response()
                        #expect(try response.problem().status == 503)
                        #expect(response.headers[.retryAfter] == "1")
                        #expect(try await third.closesWithoutMoreData())
                    }
                }
                // A connection is available again once the server notices the close.
                _ = try await eventually {
                    try await server.withConnection { client in
                        await client.sendWithoutWaiting(get("/livez"))
                        return try await client.response().status == 200 ? true : nil
                    }
                }
            }
        }
    }

    @Test func idleConnectionIsClosedToAdmitANewOne() async throws {
        try await withServer(settings: settings { $0.connections = 1 }) { server in
            try await server.withConnection { idle in
                try await idle.send(get("/livez"))
                #expect(try await idle.response().status == 200)
                _ = try await eventually {
                    try await server.withConnection { client in
                        await client.sendWithoutWaiting(get("/livez"))
                        return try await client.response().status == 200 ? true : nil
                    }
                }
                #expect(try await idle.closesWithoutMoreData())
            }
        }
    }

    // MARK: Long polls

    private func submit(_ client: RawClient) async throws -> TaskID {
        try await client.send(post(#"{"type":"a"}"#))
        return try await client.response().decoded(as: AcceptedDocument.self).id
    }

    private func waitForLongPolls(_ server: LiveServer, _ count: Int) async throws {
        _ = try await eventually {
            server.service.update { $0.waiters.values.reduce(0) { $0 + $1.count } } == count ? true : nil
        }
    }

    @Test func longPollReturnsWhenTaskFinishes() async throws {
        let settings = settings {
            // This timeout also applies before each request of the client, which a busy machine can delay.
            $0.idleTimeout = .seconds(4)
            $0.headTimeout = .seconds(1)
            $0.transferGrace = .seconds(1)
        }
        try await withServer(settings: settings) { server in
            guard case .accepted(let task) = await server.service.submit([TaskSpec(type: "a")]).first else { return }
            try await server.withConnection { client in
                try await client.send(get("/tasks/\(task.id)?wait=60"))
                try await waitForLongPolls(server, 1)
                // The long poll must outlive all connection timeouts, so wait until another connection times out.
                let isIdleClosed = try await server.withConnection { idle in try await idle.closesWithoutMoreData() }
                #expect(isIdleClosed && !client.isClosed)
                server.service.finish(task.id, result: "true")
                let response = try await client.response()
                #expect(response.text.hasSuffix(#""result":true}"#))
                // The connection remains usable.
                try await client.send(get("/livez"))
                #expect(try await client.response().status == 200)
            }
        }
    }

    @Test func longPollEndsWhenClientDisconnects() async throws {
        try await withServer { server in
            try await server.withConnection { client in
                let id = try await submit(client)
                try await client.send(get("/tasks/\(id)?wait=60"))
                try await waitForLongPolls(server, 1)
            }
            try await waitForLongPolls(server, 0)
        }
    }

    @Test func longPollReturnsOnServerShutdown() async throws {
        try await withServer { server in
            try await server.withConnection { client in
                let id = try await submit(client)
                try await client.send(get("/tasks/\(id)?wait=60"))
                try await waitForLongPolls(server, 1)
                await server.shutDown()
                #expect(try await client.response().decoded(as: TaskDocument.self).status == "pending")
                #expect(try await client.closesWithoutMoreData())
            }
        }
    }

    @Test func truncatedBodySubmitsNoTasks() async throws {
        try await withServer { server in
            try await server.withConnection { client in
                try await client.send(
                    "POST /tasks/batch HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\nd\r\n{\"type\":\"a\"}\n\r\n"
                )
                try await client.finishSending()
                _ = try await eventually { client.isClosed ? true : nil }
            }
            #expect(server.service.submitted.isEmpty)
        }
    }
}
