import ApusEventLoop
import ApusPrimitives
import ApusService
import ApusWebServer
import HTTPTypes
import Logging
import Synchronization
import Testing

@testable import ApusHTTPAPI

/// Runs `body` against a server on a port of its own, and shuts the server down gracefully after it.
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

    /// Runs `body` with a connection that is closed after it.
    func connected<Value: Sendable>(_ body: (RawClient) async throws -> Value) async throws -> Value {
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

/// A client that sends what no HTTP library would.
final class RawClient: Sendable {
    /// What has been received and not been read.
    private struct State {
        var bytes: [UInt8] = []
        var isClosed = false
        var isConnected = false
        /// Lost, and not ended in order.
        var hasFailed = false
    }

    private final class Receiver: ByteStreamDelegate, Sendable {
        let state = Mutex(State())

        func didConnect() { state.withLock { $0.isConnected = true } }
        func didReceive(_ bytes: UnsafeRawBufferPointer) { state.withLock { $0.bytes.append(contentsOf: bytes) } }
        func remoteDidFinish() { state.withLock { $0.isClosed = true } }
        func didDrain() {}
        func didFail(_ error: SystemError) { state.withLock { ($0.isClosed, $0.hasFailed) = (true, true) } }
    }

    /// Of all clients; never shut down.
    private static let loop = Result {
        let loop = try EventLoop(name: "test-clients")
        loop.start()
        return loop
    }

    private let loop: EventLoop
    private let stream: any ByteStream
    private let receiver = Receiver()

    init(port: UInt16) async throws {
        let loop = try Self.loop.get()
        self.loop = loop
        stream = await loop.run { [receiver] in
            TCPStream(on: loop, to: Address(host: "127.0.0.1", port: port), delegate: receiver)
        }
        _ = try await eventually { self.receiver.state.withLock { $0.isConnected || $0.isClosed } ? true : nil }
        await loop.run { [stream] in stream.setReading(true) }
    }

    /// Returns when the system has taken it, or the connection has ended.
    func send(_ text: String) async throws {
        await loop.run { [stream] in stream.write(Array(text.utf8)) }
        _ = try await eventually {
            let isTaken = await self.loop.run { [stream] in stream.queuedBytes == 0 }
            return isTaken || self.isClosed ? true : nil
        }
    }

    /// Sends what the server may refuse to take.
    func sendUntilRefused(_ text: String) async { await loop.run { [stream] in stream.write(Array(text.utf8)) } }

    func finishSending() async throws { await loop.run { [stream] in stream.finishWriting() } }
    func readNothing() async throws { await loop.run { [stream] in stream.setReading(false) } }
    func readEverything() async throws { await loop.run { [stream] in stream.setReading(true) } }
    func close() async { await loop.run { [stream] in stream.close() } }

    var hasFailed: Bool { receiver.state.withLock { $0.hasFailed } }
    var isClosed: Bool { receiver.state.withLock { $0.isClosed } }

    /// Whether the server closes the connection without another byte.
    func isClosedSilently() async throws -> Bool {
        try await eventually { self.isClosed ? self.receiver.state.withLock { $0.bytes.isEmpty } : nil }
    }

    /// The next response, framed by its `Content-Length`.
    /// - Parameter hasBody: false for the answer to `HEAD`, and for informational ones.
    func response(hasBody: Bool = true) async throws -> Answer {
        try await eventually {
            try self.receiver.state.withLock { state in
                let answer = try Self.parse(&state.bytes, hasBody: hasBody)
                if answer == nil, state.isClosed {
                    throw ConnectionEnded(rest: String(decoding: state.bytes, as: UTF8.self))
                }
                return answer
            }
        }
    }

    /// Waits until `text` has come, and takes everything up to its end.
    func read(upTo text: String) async throws -> String {
        try await eventually {
            try self.receiver.state.withLock { state in
                if let range = state.bytes.firstRange(of: Array(text.utf8)) {
                    defer { state.bytes.removeFirst(range.upperBound) }
                    return String(decoding: state.bytes[..<range.upperBound], as: UTF8.self)
                }
                if state.isClosed { throw ConnectionEnded(rest: String(decoding: state.bytes, as: UTF8.self)) }
                return nil
            }
        }
    }

    private static func parse(_ bytes: inout [UInt8], hasBody: Bool) throws -> Answer? {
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
        return Answer(status: status, headers: headers, body: body)
    }
}

struct ConnectionEnded: Error { let rest: String }

extension EventLoop {
    /// Runs `body` on the loop and waits for it.
    func run<Value: Sendable>(_ body: @escaping @Sendable () -> Value) async -> Value {
        await withCheckedContinuation { continuation in
            execute { continuation.resume(returning: body()) }
        }
    }
}
