import ApusEventLoop
import ApusPrimitives
import HTTPTypes
import Testing

@testable import ApusWebServer

/// Tests each per-request limit at its value and one above. The result must be the same if the last bytes arrive one by
/// one.
@Suite struct RequestLimitTests {
    private let limits = ServerLimits()

    private func expectLimit(_ limit: Int, _ fault: RequestFault, _ request: (Int) -> String) {
        for (size, expected) in [(limit, nil), (limit + 1, fault)] {
            let bytes = Array(request(size).utf8)
            for pieces in [[bytes], [Array(bytes.dropLast(8))] + bytes.suffix(8).map { [$0] }] {
                var reader = RequestReader()
                var found: RequestFault?
                do throws(RequestFault) {
                    for piece in pieces { try reader.feed(piece) }
                } catch {
                    found = error
                }
                #expect(found == expected && reader.requests.count == (expected == nil ? 1 : 0), "\(size)")
            }
        }
    }

    private func filler(_ count: Int) -> String { String(repeating: "x", count: count) }

    @Test func defaultLimitsMatchManual() {
        #expect([limits.headerBytes, limits.headerFields, limits.targetBytes] == [16 << 10, 100, 8 << 10])
        #expect([limits.bodyBytes, limits.totalBodyBytes, limits.smallBodyBytes] == [16 << 20, 256 << 20, 64 << 10])
        #expect([limits.responseBudgetBytes, limits.maxBufferedResponseBytes] == [64 << 20, 256 << 20])
        #expect(ServerSettings().connections == 4096)
    }

    /// The size counts the name and the value of the single field.
    @Test func headerSizeIsLimited() {
        expectLimit(limits.headerBytes, .headerTooLarge) { "GET / HTTP/1.1\r\nA: \(filler($0 - 1))\r\n\r\n" }
    }

    @Test func headerFieldCountIsLimited() {
        expectLimit(limits.headerFields, .headerTooLarge) {
            "GET / HTTP/1.1\r\n\(String(repeating: "A: b\r\n", count: $0))\r\n"
        }
    }

    @Test func targetLengthIsLimited() {
        expectLimit(limits.targetBytes, .targetTooLong) { "GET /\(filler($0 - 1)) HTTP/1.1\r\n\r\n" }
    }

    @Test func bodySizeIsLimited() {
        expectLimit(limits.bodyBytes, .bodyTooLarge) { "PUT / HTTP/1.1\r\nContent-Length: \($0)\r\n\r\n\(filler($0))" }
        expectLimit(limits.bodyBytes, .bodyTooLarge) { size in
            "PUT / HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n1\r\nx\r\n\(String(size - 1, radix: 16))\r\n"
                + "\(filler(size - 1))\r\n0\r\n\r\n"
        }
    }

    /// The length includes the line's CR.
    @Test func chunkSizeLineLengthIsLimited() {
        expectLimit(4096, .malformed("a chunk size or trailer line is too long")) {
            "PUT / HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n0;\(filler($0 - 3))\r\n\r\n"
        }
    }
}

/// Tests the limits that all clients share. The connections are in memory, so a test chooses each client's address and
/// no bytes are in transit.
@Suite(.timeLimit(.minutes(1))) struct SharedLimitTests {
    /// An in-memory client connection. `@unchecked`: only accessed on the loop.
    private final class Client: ByteStream, @unchecked Sendable {
        var delegate: (any ByteStreamDelegate)?
        var receivedBytes: [UInt8] = []
        var isClosed = false
        var isReading = true
        var queuedBytes: Int { isReading ? 0 : receivedBytes.count }

        func setDelegate(_ delegate: any ByteStreamDelegate) { self.delegate = delegate }
        func setReading(_ isWanted: Bool) {}
        func write(_ bytes: [UInt8]) { receivedBytes += bytes }
        func finishWriting() { isClosed = true }
        func close() { isClosed = true }
    }

    /// An in-memory network and listener for the server. `@unchecked`: only accessed on the loop.
    private final class InMemoryNetwork: StreamNetwork, StreamListener, @unchecked Sendable {
        let loop: EventLoop
        let localAddress = Address(host: "127.0.0.1", port: 1)
        var accept: ((any ByteStream, Address?) -> Void)?
        var clients: [Client] = []

        init(_ loop: EventLoop) { self.loop = loop }

        func listen(
            at address: Address, onAccept: @escaping (any ByteStream, Address?) -> Void,
            onFailure: @escaping (SystemError) -> Void
        ) -> any StreamListener {
            accept = onAccept
            return self
        }

        func connect(to address: Address, delegate: any ByteStreamDelegate) -> any ByteStream { Client() }
        func close() { accept = nil }

        func onLoop<Value: Sendable>(_ body: @escaping @Sendable () -> Value) async -> Value {
            await withCheckedContinuation { continuation in loop.execute { continuation.resume(returning: body()) } }
        }

        @discardableResult func connectClient(_ host: String, _ text: String = "", isReading: Bool = true) async
            -> Client
        {
            let client = await onLoop { [self] in
                let client = Client()
                client.isReading = isReading
                clients.append(client)
                accept?(client, Address(host: host, port: 1))
                return client
            }
            if !text.isEmpty { await send(text, by: client) }
            return client
        }

        func send(_ text: String, by client: Client) async {
            await onLoop { Array(text.utf8).withUnsafeBytes { client.delegate?.didReceive($0) } }
        }

        func status(of client: Client) async throws -> Int? {
            while await onLoop({ client.receivedBytes.isEmpty }) { try await Task.sleep(for: .milliseconds(1)) }
            return await onLoop { Int(String(decoding: client.receivedBytes[9..<12], as: UTF8.self)) }
        }

        func closedStates(_ clients: Client...) async -> [Bool] { await onLoop { clients.map(\.isClosed) } }
    }

    /// Runs `body` with a server on which `/wait` is a long poll and `/N` responds with N bytes.
    private func withServer(_ configure: (inout ServerSettings) -> Void, _ body: (InMemoryNetwork) async throws -> Void)
        async throws
    {
        var settings = ServerSettings()
        settings.evictionScanInterval = .zero
        settings.limits.smallBodyBytes = 10
        configure(&settings)
        let network = InMemoryNetwork(try EventLoop(name: "test"))
        network.loop.start()
        let server = HTTPServer(
            on: network, scheduler: network.loop, settings: settings, runsInline: { _ in true },
            faultResponse: { _ in Response(status: .serviceUnavailable) },
            handler: { request in
                if request.head.path == "/wait" {
                    await withCheckedContinuation { continuation in
                        request.client.onDisconnect { continuation.resume() }
                    }
                }
                return Response(status: .ok, body: Array(repeating: 0, count: Int(request.head.path.dropFirst()) ?? 0))
            })
        _ = try await server.start(at: network.localAddress) { _ in }
        await #expect(throws: Never.self) { try await body(network) }
        await network.onLoop {
            for client in network.clients { client.delegate?.remoteDidFinish() }
            for client in network.clients where !client.isReading { client.delegate?.didDrain() }
        }
        await server.shutdown()
        // Like a real stream, a closed client must release its connection, which refers to the client.
        await network.onLoop { for client in network.clients { client.delegate = nil } }
        await network.loop.shutdown()
    }

    private static let simpleRequest = "GET / HTTP/1.1\r\n\r\n"
    private static let longPollRequest = "GET /wait HTTP/1.1\r\n\r\n"

    private static func postRequest(_ sent: Int, of announced: Int? = nil) -> String {
        "POST / HTTP/1.1\r\nContent-Length: \(announced ?? sent)\r\n\r\n" + String(repeating: "x", count: sent)
    }

    @Test func longestIdleConnectionIsEvictedAtLimit() async throws {
        try await withServer({ ($0.connections, $0.minIdleBeforeEviction) = (3, .zero) }) { network throws in
            let busy = await network.connectClient("a", Self.longPollRequest)
            let old = await network.connectClient("a")
            // The loop's clock advances in steps, so wait for a step to give the connections different idle times.
            let then = await network.onLoop { network.loop.now }
            while await network.onLoop({ network.loop.now == then }) { await Task.yield() }
            let young = await network.connectClient("a")
            #expect(await network.closedStates(busy, old, young) == [false, false, false])
            let fourth = await network.connectClient("a", Self.longPollRequest)
            #expect(await network.closedStates(busy, old, young, fourth) == [false, true, false, false])
            await network.connectClient("a", Self.longPollRequest)
            #expect(
                try await network.status(of: network.connectClient("a", Self.simpleRequest)) == 503,
                "no connection is idle any more")
            #expect(await network.closedStates(busy, young, fourth) == [false, true, false])
        }
    }

    @Test func newConnectionIsNotEvicted() async throws {
        try await withServer({ ($0.connections, $0.minIdleBeforeEviction) = (1, .seconds(3600)) }) { network throws in
            let first = await network.connectClient("a")
            #expect(try await network.status(of: network.connectClient("a")) == 503)
            #expect(await network.closedStates(first) == [false])
        }
    }

    @Test func hostMayUseAllConnectionsUntilOthersNeedTheirHalf() async throws {
        try await withServer({ $0.connections = 4 }) { network throws in
            var polls: [Client] = []
            for _ in 0..<4 { polls.append(await network.connectClient("a", Self.longPollRequest)) }
            #expect(try await network.status(of: network.connectClient("a")) == 503)
            let others = [
                await network.connectClient("b", Self.longPollRequest),
                await network.connectClient("b", Self.longPollRequest),
            ]
            // Hosts `a` and `b` now have half of the connections each.
            for host in ["a", "b", "c"] { #expect(try await network.status(of: network.connectClient(host)) == 503) }
            #expect(await network.closedStates(others[0], others[1]) == [false, false])
            let all = polls
            while await network.onLoop({ all.count { $0.isClosed } < 2 }) {
                try await Task.sleep(for: .milliseconds(1))
            }
            let completed = await network.onLoop { all.filter(\.isClosed) }
            #expect(completed.count == 2)
            for poll in completed { #expect(try await network.status(of: poll) == 200) }
        }
    }

    @Test func bodyBudgetCountsOnlyReceivedBytes() async throws {
        try await withServer({ $0.limits.totalBodyBytes = 400 }) { network throws in
            await network.connectClient("a", Self.postRequest(0, of: 1 << 20))
            let slow = await network.connectClient("a", Self.postRequest(300, of: 301))
            #expect(try await network.status(of: network.connectClient("a", Self.postRequest(100))) == 200)
            #expect(try await network.status(of: network.connectClient("a", Self.postRequest(101))) == 503)
            await network.connectClient("a", Self.postRequest(99, of: 100))
            // Small bodies do not need any of the budget.
            #expect(try await network.status(of: network.connectClient("a", Self.postRequest(10))) == 200)
            #expect(try await network.status(of: network.connectClient("a", Self.postRequest(11))) == 503)
            await network.send("x", by: slow)
            #expect(try await network.status(of: slow) == 200)
            #expect(try await network.status(of: network.connectClient("a", Self.postRequest(301))) == 200)
        }
    }

    @Test func hostMayUseWholeBodyBudgetUntilAnotherNeedsItsQuarter() async throws {
        try await withServer({ $0.limits.totalBodyBytes = 400 }) { network throws in
            let (large, small) = (
                await network.connectClient("a", Self.postRequest(350, of: 351)),
                await network.connectClient("a", Self.postRequest(50, of: 51))
            )
            #expect(try await network.status(of: network.connectClient("b", Self.postRequest(101))) == 503)
            #expect(try await network.status(of: network.connectClient("b", Self.postRequest(100))) == 200)
            for client in [large, small] { await network.send("x", by: client) }
            #expect(try await network.status(of: large) == 503)
            #expect(try await network.status(of: small) == 200)
        }
    }

    @Test func unreadResponsesAreBounded() async throws {
        try await withServer({ $0.limits.maxBufferedResponseBytes = 400 }) { network throws in
            let silent = await network.connectClient("a", "GET /300 HTTP/1.1\r\n\r\n", isReading: false)
            #expect(try await network.status(of: silent) == 200)
            #expect(try await network.status(of: network.connectClient("b", "GET /100 HTTP/1.1\r\n\r\n")) == 200)
            #expect(try await network.status(of: network.connectClient("b", "GET /101 HTTP/1.1\r\n\r\n")) == 503)
        }
    }
}
