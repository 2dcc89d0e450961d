import ApusEventLoop
import ApusPrimitives
import HTTPTypes
import Testing

@testable import ApusWebServer

/// Each limit of one request: at it, and one above. The verdict is the same if the last bytes come one by one.
@Suite struct RequestLimitTests {
    private let limits = ServerLimits()

    private func expect(_ limit: Int, _ fault: RequestFault, _ request: (Int) -> String) {
        for (size, expected) in [(limit, nil), (limit + 1, fault)] {
            let bytes = Array(request(size).utf8)
            for pieces in [[bytes], [Array(bytes.dropLast(8))] + bytes.suffix(8).map { [$0] }] {
                var reader = RequestReader()
                var found: RequestFault?
                do throws(RequestFault) {
                    for piece in pieces { try reader.take(piece) }
                } catch {
                    found = error
                }
                #expect(found == expected && reader.requests.count == (expected == nil ? 1 : 0), "\(size)")
            }
        }
    }

    private func filling(_ count: Int) -> String { String(repeating: "x", count: count) }

    @Test func theyAreThoseOfTheManual() {
        #expect([limits.headerBytes, limits.headerFields, limits.targetBytes] == [16 << 10, 100, 8 << 10])
        #expect([limits.bodyBytes, limits.totalBodyBytes, limits.smallBodyBytes] == [16 << 20, 256 << 20, 64 << 10])
        #expect([limits.responseBudgetBytes, limits.maxBufferedResponseBytes] == [64 << 20, 256 << 20])
        #expect(ServerSettings().connections == 4096)
    }

    /// Of one field, its name and its value.
    @Test func header() {
        expect(limits.headerBytes, .headerTooLarge) { "GET / HTTP/1.1\r\nA: \(filling($0 - 1))\r\n\r\n" }
    }

    @Test func fields() {
        expect(limits.headerFields, .headerTooLarge) {
            "GET / HTTP/1.1\r\n\(String(repeating: "A: b\r\n", count: $0))\r\n"
        }
    }

    @Test func target() { expect(limits.targetBytes, .targetTooLong) { "GET /\(filling($0 - 1)) HTTP/1.1\r\n\r\n" } }

    @Test func body() {
        expect(limits.bodyBytes, .bodyTooLarge) { "PUT / HTTP/1.1\r\nContent-Length: \($0)\r\n\r\n\(filling($0))" }
        expect(limits.bodyBytes, .bodyTooLarge) { size in
            "PUT / HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n1\r\nx\r\n\(String(size - 1, radix: 16))\r\n"
                + "\(filling(size - 1))\r\n0\r\n\r\n"
        }
    }

    /// With its CR.
    @Test func aLineBetweenChunks() {
        expect(4096, .malformed("a chunk size or trailer line is too long")) {
            "PUT / HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n0;\(filling($0 - 3))\r\n\r\n"
        }
    }
}

/// What clients share. They are in memory, so each has the address that a test gives it, and nothing is under way.
@Suite(.timeLimit(.minutes(1))) struct SharedLimitTests {
    /// `@unchecked`: only touched on the loop.
    private final class Client: ByteStream, @unchecked Sendable {
        var delegate: (any ByteStreamDelegate)?
        var heard: [UInt8] = []
        var isEnded = false
        var isReading = true
        var queuedBytes: Int { isReading ? 0 : heard.count }

        func setDelegate(_ delegate: any ByteStreamDelegate) { self.delegate = delegate }
        func setReading(_ isWanted: Bool) {}
        func write(_ bytes: [UInt8]) { heard += bytes }
        func finishWriting() { isEnded = true }
        func close() { isEnded = true }
    }

    /// `@unchecked`: only touched on the loop.
    private final class Site: StreamNetwork, StreamListener, @unchecked Sendable {
        let loop: EventLoop
        let localAddress = Address(host: "127.0.0.1", port: 1)
        var accept: (@Sendable (any ByteStream, Address?) -> Void)?
        var clients: [Client] = []

        init(_ loop: EventLoop) { self.loop = loop }

        func listen(
            at address: Address, onAccept: @escaping @Sendable (any ByteStream, Address?) -> Void,
            onFailure: @escaping @Sendable (SystemError) -> Void
        ) -> any StreamListener {
            accept = onAccept
            return self
        }

        func connect(to address: Address, delegate: any ByteStreamDelegate) -> any ByteStream { Client() }
        func close() { accept = nil }

        func onLoop<Value: Sendable>(_ body: @escaping @Sendable () -> Value) async -> Value {
            await withCheckedContinuation { continuation in loop.execute { continuation.resume(returning: body()) } }
        }

        @discardableResult func client(_ host: String, _ text: String = "", isReading: Bool = true) async -> Client {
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
            while await onLoop({ client.heard.isEmpty }) { try await Task.sleep(for: .milliseconds(1)) }
            return await onLoop { Int(String(decoding: client.heard[9..<12], as: UTF8.self)) }
        }

        func ended(_ clients: Client...) async -> [Bool] { await onLoop { clients.map(\.isEnded) } }
    }

    /// `/wait` is a long poll, and `/N` answers with N bytes.
    private func withSite(_ change: (inout ServerSettings) -> Void, _ body: (Site) async throws -> Void) async throws {
        var settings = ServerSettings()
        settings.evictionScanInterval = .zero
        settings.limits.smallBodyBytes = 10
        change(&settings)
        let site = Site(try EventLoop(name: "test"))
        site.loop.start()
        let server = HTTPServer(
            on: site, scheduler: site.loop, settings: settings, runsInline: { _ in true },
            faultResponse: { _ in Response(status: .serviceUnavailable) },
            handler: { request in
                if request.head.path == "/wait" {
                    await withCheckedContinuation { continuation in
                        request.client.onDisconnect { continuation.resume() }
                    }
                }
                return Response(status: .ok, body: Array(repeating: 0, count: Int(request.head.path.dropFirst()) ?? 0))
            })
        _ = try await server.start(at: site.localAddress) { _ in }
        await #expect(throws: Never.self) { try await body(site) }
        await site.onLoop {
            for client in site.clients { client.delegate?.remoteDidFinish() }
            for client in site.clients where !client.isReading { client.delegate?.didDrain() }
        }
        await server.shutdown()
        await site.loop.shutdown()
    }

    private static let ask = "GET / HTTP/1.1\r\n\r\n"
    private static let wait = "GET /wait HTTP/1.1\r\n\r\n"

    private static func post(_ sent: Int, of announced: Int? = nil) -> String {
        "POST / HTTP/1.1\r\nContent-Length: \(announced ?? sent)\r\n\r\n" + String(repeating: "x", count: sent)
    }

    @Test func theConnectionThatIsIdleForLongestGivesWay() async throws {
        try await withSite({ ($0.connections, $0.minIdleBeforeEviction) = (3, .zero) }) { site throws in
            let busy = await site.client("a", Self.wait)
            let old = await site.client("a")
            // The loop's clock moves in steps.
            let then = await site.onLoop { site.loop.now }
            while await site.onLoop({ site.loop.now == then }) { await Task.yield() }
            let young = await site.client("a")
            #expect(await site.ended(busy, old, young) == [false, false, false])
            let fourth = await site.client("a", Self.wait)
            #expect(await site.ended(busy, old, young, fourth) == [false, true, false, false])
            await site.client("a", Self.wait)
            #expect(try await site.status(of: site.client("a", Self.ask)) == 503, "none is idle any more")
            #expect(await site.ended(busy, young, fourth) == [false, true, false])
        }
    }

    @Test func aConnectionThatHasJustComeDoesNot() async throws {
        try await withSite({ ($0.connections, $0.minIdleBeforeEviction) = (1, .seconds(3600)) }) { site throws in
            let first = await site.client("a")
            #expect(try await site.status(of: site.client("a")) == 503)
            #expect(await site.ended(first) == [false])
        }
    }

    @Test func anAddressHasAllConnectionsUntilOthersNeedTheirHalf() async throws {
        try await withSite({ $0.connections = 4 }) { site throws in
            var polls: [Client] = []
            for _ in 0..<4 { polls.append(await site.client("a", Self.wait)) }
            #expect(try await site.status(of: site.client("a")) == 503)
            let others = [await site.client("b", Self.wait), await site.client("b", Self.wait)]
            // Each has its half now.
            for host in ["a", "b", "c"] { #expect(try await site.status(of: site.client(host)) == 503) }
            #expect(await site.ended(others[0], others[1]) == [false, false])
            let all = polls
            while await site.onLoop({ all.count { $0.isEnded } < 2 }) { try await Task.sleep(for: .milliseconds(1)) }
            let responded = await site.onLoop { all.filter(\.isEnded) }
            #expect(responded.count == 2)
            for poll in responded { #expect(try await site.status(of: poll) == 200) }
        }
    }

    @Test func bodiesCountAsTheyHaveArrived() async throws {
        try await withSite({ $0.limits.totalBodyBytes = 400 }) { site throws in
            await site.client("a", Self.post(0, of: 1 << 20))
            let slow = await site.client("a", Self.post(300, of: 301))
            #expect(try await site.status(of: site.client("a", Self.post(100))) == 200)
            #expect(try await site.status(of: site.client("a", Self.post(101))) == 503)
            await site.client("a", Self.post(99, of: 100))
            // Small ones need no room.
            #expect(try await site.status(of: site.client("a", Self.post(10))) == 200)
            #expect(try await site.status(of: site.client("a", Self.post(11))) == 503)
            await site.send("x", by: slow)
            #expect(try await site.status(of: slow) == 200)
            #expect(try await site.status(of: site.client("a", Self.post(301))) == 200)
        }
    }

    @Test func anAddressHasAllRoomForBodiesUntilAnotherNeedsItsQuarter() async throws {
        try await withSite({ $0.limits.totalBodyBytes = 400 }) { site throws in
            let (large, small) = (
                await site.client("a", Self.post(350, of: 351)), await site.client("a", Self.post(50, of: 51))
            )
            #expect(try await site.status(of: site.client("b", Self.post(101))) == 503)
            #expect(try await site.status(of: site.client("b", Self.post(100))) == 200)
            for client in [large, small] { await site.send("x", by: client) }
            #expect(try await site.status(of: large) == 503)
            #expect(try await site.status(of: small) == 200)
        }
    }

    @Test func answersThatAreNotReadHaveABound() async throws {
        try await withSite({ $0.limits.maxBufferedResponseBytes = 400 }) { site throws in
            let silent = await site.client("a", "GET /300 HTTP/1.1\r\n\r\n", isReading: false)
            #expect(try await site.status(of: silent) == 200)
            #expect(try await site.status(of: site.client("b", "GET /100 HTTP/1.1\r\n\r\n")) == 200)
            #expect(try await site.status(of: site.client("b", "GET /101 HTTP/1.1\r\n\r\n")) == 503)
        }
    }
}
