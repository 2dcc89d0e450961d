import ApusEventLoop
import ApusPrimitives
import ApusService
import ApusWebServer
import Foundation
import HTTPTypes
import Logging
import Synchronization
import Testing

@testable import ApusHTTPAPI

/// Runs `body` against a server on an ephemeral port, then shuts the server down gracefully.
func withServer(
    _ service: FakeService = FakeService(), settings: ServerSettings = ServerSettings(),
    isReadOnly: Bool = false,
    _ body: @escaping @Sendable (LiveServer) async throws -> Void
) async throws {
    let loop = try EventLoop(name: "test")
    loop.start()
    var logger = Logger(label: "test")
    logger.logLevel = .critical
    let server = APIServer(
        service: service, address: Address(host: "127.0.0.1", port: 0), on: TCPNetwork(on: loop, keepAlive: nil),
        scheduler: loop, settings: settings, isReadOnly: isReadOnly, logger: logger)
    let result: Result<Void, any Error>
    do {
        let address = try await server.start()
        result = .success(
            try await body(LiveServer(port: address.port, service: service, shutDown: { await server.shutdown() })))
    } catch {
        result = .failure(error)
    }
    await server.shutdown()
    await loop.shutdown()
    return try result.get()
}

struct LiveServer: Sendable {
    let port: UInt16
    let service: FakeService
    let shutDown: @Sendable () async -> Void

    /// Runs `body` with a new connection, then closes the connection.
    func withConnection<Value: Sendable>(_ body: (RawClient) async throws -> Value) async throws -> Value {
        let client = try await RawClient(port: port)
        do {
            let value = try await body(client)
            await client.close()
            return value
        } catch {
            await client.close()
            throw error
        }
    }
}

/// A raw TCP client that can send requests that no HTTP library would produce.
final class RawClient: Sendable {
    /// The connection state and the bytes that were received but not yet read.
    private struct State {
        var bytes: [UInt8] = []
        var isClosed = false
        var isConnected = false
        /// Whether the connection failed instead of closing cleanly.
        var hasFailed = false
        /// The stream whose reading pauses when the next bytes arrive.
        var streamToPause: LoopBound<TCPStream>?
    }

    private final class Receiver: ByteStreamDelegate, Sendable {
        let state = Mutex(State())

        func didConnect() { state.withLock { $0.isConnected = true } }
        func didReceive(_ bytes: UnsafeRawBufferPointer) {
            state.withLock { $0.bytes.append(contentsOf: bytes) }
            guard let stream = state.withLock({ $0.streamToPause }) else { return }
            state.withLock { $0.streamToPause = nil }
            stream.value.setReading(false)
        }
        func remoteDidFinish() { state.withLock { $0.isClosed = true } }
        func didDrain() {}
        func didFail(_ error: SystemError) { state.withLock { ($0.isClosed, $0.hasFailed) = (true, true) } }
    }

    /// The event loop that all clients share. It is never shut down.
    private static let loop = Result {
        let loop = try EventLoop(name: "test-clients")
        loop.start()
        return loop
    }

    private let stream: LoopBound<TCPStream>
    private let receiver = Receiver()

    init(port: UInt16) async throws {
        let loop = try Self.loop.get()
        stream = await loop.run { [receiver] in
            LoopBound(TCPStream(on: loop, to: Address(host: "127.0.0.1", port: port), delegate: receiver), on: loop)
        }
        _ = try await eventually { self.receiver.state.withLock { $0.isConnected || $0.isClosed } ? true : nil }
        await stream.run { $0.setReading(true) }
    }

    /// Sends `text` and returns once the kernel has accepted it or the connection has closed.
    func send(_ text: String) async throws {
        await stream.run { $0.write(Array(text.utf8)) }
        _ = try await eventually {
            let isFlushed = await self.stream.run { $0.queuedBytes == 0 }
            return isFlushed || self.isClosed ? true : nil
        }
    }

    /// Queues `text` and returns immediately, because the server may never read it.
    func sendWithoutWaiting(_ text: String) async { await stream.run { $0.write(Array(text.utf8)) } }

    /// Pauses reading as soon as the next bytes arrive. Before a call of `pauseReading` takes effect, the client may
    /// have read any amount.
    func pauseReadingAfterNextBytes() {
        let stream = self.stream
        receiver.state.withLock { $0.streamToPause = stream }
    }

    func finishSending() async throws { await stream.run { $0.finishWriting() } }
    func pauseReading() async throws { await stream.run { $0.setReading(false) } }
    func resumeReading() async throws { await stream.run { $0.setReading(true) } }
    func close() async { await stream.run { $0.close() } }

    var hasFailed: Bool { receiver.state.withLock { $0.hasFailed } }
    var isClosed: Bool { receiver.state.withLock { $0.isClosed } }

    /// Waits for the server to close the connection, and returns true if no unread bytes remain.
    func closesWithoutMoreData() async throws -> Bool {
        try await eventually { self.isClosed ? self.receiver.state.withLock { $0.bytes.isEmpty } : nil }
    }

    /// Returns the next response, framed by its `Content-Length`.
    /// - Parameter hasBody: False for responses to `HEAD` and for informational responses.
    func response(hasBody: Bool = true) async throws -> TestResponse {
        try await eventually {
            try self.receiver.state.withLock { state in
                let parsed = try Self.parse(&state.bytes, hasBody: hasBody)
                if parsed == nil, state.isClosed {
                    throw ConnectionEnded(unreadText: String(decoding: state.bytes, as: UTF8.self))
                }
                return parsed
            }
        }
    }

    /// Waits until `text` arrives, then consumes and returns everything up to and including it.
    func read(upTo text: String) async throws -> String {
        try await eventually {
            try self.receiver.state.withLock { state in
                // The client cannot receive during the search, and `firstRange` is very slow in a debug build.
                if let range = Data(state.bytes).range(of: Data(text.utf8)) {
                    defer { state.bytes.removeFirst(range.upperBound) }
                    return String(decoding: state.bytes[..<range.upperBound], as: UTF8.self)
                }
                if state.isClosed { throw ConnectionEnded(unreadText: String(decoding: state.bytes, as: UTF8.self)) }
                return nil
            }
        }
    }

    private static func parse(_ bytes: inout [UInt8], hasBody: Bool) throws -> TestResponse? {
        guard let end = bytes.firstRange(of: Array("\r\n\r\n".utf8)) else { return nil }
        let lines = String(decoding: bytes[..<end.lowerBound], as: UTF8.self).split(separator: "\r\n")
        let status = try #require(Int(lines[0].split(separator: " ")[1]))
        var headers: HTTPFields = [:]
        for line in lines.dropFirst() {
            let colon = try #require(line.firstIndex(of: ":"))
            let name = try #require(HTTPField.Name(String(line[..<colon])))
            headers[name] = line[line.index(after: colon)...].trimmingPrefix(" ").description
        }
        let length = hasBody ? headers[.contentLength].flatMap { Int($0) } ?? 0 : 0
        guard bytes.count >= end.upperBound + length else { return nil }
        let body = Array(bytes[end.upperBound..<end.upperBound + length])
        bytes.removeFirst(end.upperBound + length)
        return TestResponse(status: status, headers: headers, body: body)
    }
}

struct ConnectionEnded: Error { let unreadText: String }

extension EventLoop {
    /// Runs `body` on the loop and waits for it.
    func run<Value: Sendable>(_ body: @escaping @Sendable () -> Value) async -> Value {
        await withCheckedContinuation { continuation in
            execute { continuation.resume(returning: body()) }
        }
    }
}
