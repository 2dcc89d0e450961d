import ApusPrimitives
import ApusValueCollector
import Glibc
import Synchronization
import Testing

@testable import ApusEventLoop

/// A stream delegate that records every callback and runs the hooks that a test sets.
private final class RecordingStreamDelegate: ByteStreamDelegate, @unchecked Sendable {
    enum Event: Hashable, Sendable { case connected, bytes(Int), finished, drained, failed(Int32) }

    let record = ValueCollector<Event>()
    var received: [UInt8] = []
    var onBytes: ((UnsafeRawBufferPointer) -> Void)?
    var onFinished: (() -> Void)?

    func didConnect() { record.append(.connected) }
    func didReceive(_ bytes: UnsafeRawBufferPointer) {
        received.append(contentsOf: bytes)
        record.append(.bytes(received.count))
        onBytes?(bytes)
    }
    func remoteDidFinish() {
        record.append(.finished)
        onFinished?()
    }
    func didDrain() { record.append(.drained) }
    func didFail(_ error: SystemError) { record.append(.failed(error.code)) }
}

struct TCPStreamTests {
    /// Listens on a free loopback port, and passes each accepted connection to `accepted`.
    private func listen(
        _ loop: EventLoop, _ accepted: @escaping @Sendable (any ByteStream) -> Void
    ) async throws -> Address {
        try await loop.run {
            try TCPNetwork(on: loop, keepAlive: .init(idle: .seconds(30), interval: .seconds(10), probes: 3)).listen(
                at: loopback,
                onAccept: { stream, remote in
                    #expect(remote?.host == "127.0.0.1")
                    accepted(stream)
                }, onFailure: { Issue.record("\($0)") }
            ).localAddress
        }
    }

    /// Sends more data than the kernel buffers hold through an echo server.
    @Test func largeTransferArrivesInOrder() async throws {
        try await withLoop { loop in
            let listening = try await listen(loop) { stream in
                let echo = RecordingStreamDelegate()
                echo.onBytes = { stream.write(Array($0)) }
                echo.onFinished = { stream.finishWriting() }
                stream.setDelegate(echo)
                stream.setReading(true)
            }
            let client = RecordingStreamDelegate()
            // The block's length is prime, so that no buffer size is a multiple of it.
            let block = (0..<100_003).map { UInt8(truncatingIfNeeded: $0 &* 2_654_435_761 >> 13) }
            let bytes = (0..<200).reduce(into: [UInt8]()) { bytes, _ in bytes += block }
            let stream = try await loop.run {
                let stream = TCPStream(on: loop, to: listening, delegate: client)
                // These writes happen before the connection is established.
                stream.write(Array(bytes.prefix(10)))
                stream.write(Array(bytes.dropFirst(10)))
                stream.finishWriting()
                return LoopBound(stream, on: loop)
            }
            try await client.record.wait { $0.first == .connected }
            try await loop.run { stream.value.setReading(true) }
            try await client.record.wait { $0.last == .finished }
            #expect(client.received == bytes)
            try await loop.run { stream.value.close() }
        }
    }

    @Test func connectingToClosedPortIsRefused() async throws {
        try await withLoop { loop in
            // The socket is bound, so that no other test gets the port, but does not listen.
            let boundSocket = socket(AF_INET, Int32(SOCK_STREAM.rawValue), 0)
            defer { close(boundSocket) }
            var address = sockaddr_in()
            address.sin_family = sa_family_t(AF_INET)
            address.sin_addr.s_addr = UInt32(0x7F00_0001).bigEndian
            var size = socklen_t(MemoryLayout<sockaddr_in>.size)
            withUnsafeMutablePointer(to: &address) {
                $0.withMemoryRebound(to: sockaddr.self, capacity: 1) { pointer in
                    #expect(bind(boundSocket, pointer, size) == 0 && getsockname(boundSocket, pointer, &size) == 0)
                }
            }
            let target = Address(host: "127.0.0.1", port: UInt16(bigEndian: address.sin_port))
            let client = RecordingStreamDelegate()
            try await loop.run { _ = TCPStream(on: loop, to: target, delegate: client) }
            #expect(try await client.record.wait(count: 1) == [.failed(ECONNREFUSED)])
        }
    }

    @Test func listeningOnUsedPortOrHostNameFails() async throws {
        try await withLoop { loop in
            let listening = try await listen(loop) { $0.close() }
            for address in [listening, Address(host: "localhost", port: 1)] {
                await #expect(throws: SystemError.self) {
                    try await loop.run {
                        _ = try TCPListener(on: loop, at: address, onAccept: { $0.close() }, onFailure: { _ in })
                    }
                }
            }
        }
    }

    @Test func halfClosedConnectionStillReceives() async throws {
        try await withLoop { loop in
            let listening = try await listen(loop) { stream in
                let server = RecordingStreamDelegate()
                server.onFinished = {
                    stream.write(Array("answer".utf8))
                    stream.finishWriting()
                }
                stream.setDelegate(server)
                stream.setReading(true)
            }
            let client = RecordingStreamDelegate()
            let stream = try await loop.run {
                LoopBound(TCPStream(on: loop, to: listening, delegate: client), on: loop)
            }
            try await client.record.wait(count: 1)
            try await loop.run {
                stream.value.setReading(true)
                stream.value.write(Array("question".utf8))
                stream.value.finishWriting()
            }
            #expect(try await client.record.wait(count: 3) == [.connected, .bytes(6), .finished])
            try await loop.run { stream.value.close() }
        }
    }

    /// While the receiver does not read, the bytes stay in the sender's queue, where `queuedBytes` reports them.
    @Test func slowReaderAppliesBackpressure() async throws {
        try await withLoop { loop in
            let accepted = ValueCollector<LoopBound<any ByteStream>>()
            let reader = RecordingStreamDelegate()
            let listening = try await listen(loop) { stream in
                stream.setDelegate(reader)
                accepted.append(LoopBound(stream, on: loop))
            }
            let client = RecordingStreamDelegate()
            let stream = try await loop.run {
                LoopBound(TCPStream(on: loop, to: listening, delegate: client), on: loop)
            }
            try await client.record.wait(count: 1)
            let other = try #require(try await accepted.wait(count: 1).first)
            try await loop.run { stream.value.write([UInt8](repeating: 1, count: 30 << 20)) }
            #expect(try await loop.run { stream.value.queuedBytes } > 10 << 20)
            #expect(reader.record.values == [])
            try await loop.run { other.value.setReading(true) }
            try await reader.record.wait { $0.last == .bytes(30 << 20) }
            #expect(try await client.record.wait(count: 2) == [.connected, .drained])
            #expect(try await loop.run { stream.value.queuedBytes } == 0)
        }
    }

    @Test func loopShutdownFailsOpenStreams() async throws {
        let serverDelegate = RecordingStreamDelegate()
        let accepted = ValueCollector<LoopBound<any ByteStream>>()
        try await withLoop { loop in
            let listening = try await listen(loop) { stream in
                stream.setDelegate(serverDelegate)
                stream.setReading(true)
                accepted.append(LoopBound(stream, on: loop))
            }
            let client = RecordingStreamDelegate()
            try await loop.run { _ = TCPStream(on: loop, to: listening, delegate: client) }
            try await accepted.wait(count: 1)
        }
        #expect(serverDelegate.record.values == [.failed(ESHUTDOWN)])
    }
}
