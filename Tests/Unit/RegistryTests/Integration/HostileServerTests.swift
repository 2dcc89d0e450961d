import ApusEventLoop
import ApusPrimitives
import Dispatch
import Glibc
import Testing

@testable import ApusRegistry

/// Checks that invalid replies, from a broken Redis or another kind of server, cause errors but never crash the
/// process.
struct HostileServerTests {
    @Test(arguments: [
        "HTTP/1.1 400 Bad Request\r\n\r\n",
        "+OK\r\n+OK\r\n+OK\r\n+OK\r\n+OK\r\n+OK\r\n+OK\r\n",
        "$999999999999999999999\r\n",
        "$-5\r\n",
        "*2147483647\r\n",
        "*100000\r\n",
        "*-7\r\n",
        "*1\r\n*1\r\n*1\r\n*1\r\n*1\r\n*1\r\n*1\r\n*1\r\n*1\r\n:1\r\n",
        ":notanumber\r\n",
        "-ERR go away\r\n",
        "$6\r\nrun_id\r\n:1\r\n:2\r\n:3\r\n",
        "$9\r\nrun_id:ab\r\n:1\r\n*0\r\n",
        "%1\r\n+a\r\n+b\r\n",
        "\0\0\0\0\r\n",
    ])
    func invalidReplyCausesDisconnect(reply: String) async throws {
        let server = try FakeServer { _ in Array(reply.utf8) }
        defer { server.stop() }
        try await withRegistry(url: "redis://127.0.0.1:\(server.port)", settings: shortTimeoutSettings) { fixture in
            let events = try await fixture.events.wait(count: 2)
            #expect(events.allSatisfy { $0.isDisconnection })
        }
    }

    /// hiredis 1.x parses any depth, and reading or freeing such a reply would overflow the stack.
    @Test func deeplyNestedReplyIsRejected() async throws {
        let server = try FakeServer { _ in Array((String(repeating: "*1\r\n", count: 200_000) + ":1\r\n").utf8) }
        defer { server.stop() }
        try await withRegistry(url: "redis://127.0.0.1:\(server.port)") { fixture in
            let events = try await fixture.events.wait(count: 1)
            guard case .disconnected(.malformed(let text)) = events[0] else { return failUnexpected(events) }
            #expect(text.contains("an invalid reply"))
        }
    }

    /// The asynchronous API of hiredis would hit an assertion on an unsolicited reply.
    @Test func unsolicitedReplyCausesDisconnect() async throws {
        let id = "$47\r\nrun_id:0123456789012345678901234567890123456789\r\n"
        let server = try FakeServer { round in
            switch round {
            case 0: Array((id + String(repeating: "+x\r\n", count: RedisScript.allCases.count + 2)).utf8)
            case 1: Array("+OK\r\n$16\r\n0123456789abcdef\r\n+surplus\r\n".utf8)
            default: []
            }
        }
        defer { server.stop() }
        try await withRegistry(url: "redis://127.0.0.1:\(server.port)") { fixture in
            let events = try await fixture.events.wait { $0.contains(where: \.isDisconnection) }
            guard case .disconnected(.malformed(let text))? = events.first(where: \.isDisconnection) else {
                return failUnexpected(events)
            }
            #expect(text.contains("without a pending command"))
            #expect(events.contains { $0.isConnection })
        }
    }

    @Test func oversizedReplyIsRejected() async throws {
        let server = try FakeServer { round in
            round == 0 ? Array("$500000000\r\n".utf8) : [UInt8](repeating: 0x78, count: 1 << 20)
        }
        server.isEndless = true
        defer { server.stop() }
        try await withRegistry(url: "redis://127.0.0.1:\(server.port)") { fixture in
            let events = try await fixture.events.wait(count: 1)
            guard case .disconnected(.malformed(let text)) = events[0] else { return failUnexpected(events) }
            #expect(text.contains("larger than \(Limits.registryReplyBytes) bytes"))
        }
    }

    /// Redis in protected mode sends an error with instructions, and then closes the connection.
    @Test func protectedModeErrorIsReported() async throws {
        let message =
            "DENIED Redis is running in protected mode because protected mode is enabled and no password is set"
        let server = try FakeServer { _ in Array("-\(message)\r\n".utf8) }
        server.hangsUp = true
        defer { server.stop() }
        try await withRegistry(url: "redis://127.0.0.1:\(server.port)") { fixture in
            let events = try await fixture.events.wait(count: 1)
            guard case .disconnected(.refused(let text)) = events[0] else { return failUnexpected(events) }
            #expect(text.hasSuffix(message), "\(text)")
        }
    }

    @Test func silentServerTimesOut() async throws {
        let server = try FakeServer { _ in [] }
        defer { server.stop() }
        try await withRegistry(url: "redis://127.0.0.1:\(server.port)", settings: shortTimeoutSettings) { fixture in
            let events = try await fixture.events.wait(count: 1)
            guard case .disconnected(.timedOut) = events[0] else { return failUnexpected(events) }
        }
    }
}

/// A TCP server on its own thread, which responds to any input with bytes that the test chooses.
///
/// `@unchecked`: the thread only reads properties that are set before the client connects.
private final class FakeServer: @unchecked Sendable {
    let port: UInt16
    /// Whether the server keeps sending without waiting for further requests.
    var isEndless = false
    /// Whether the server closes the connection after its first response.
    var hangsUp = false
    private let listener: Int32
    private let response: @Sendable (Int) -> [UInt8]
    private let ended = DispatchSemaphore(value: 0)

    init(_ response: @escaping @Sendable (Int) -> [UInt8]) throws {
        let listener = socket(AF_INET, Int32(SOCK_STREAM.rawValue), 0)
        var address = RedisServer.loopback(0)
        var length = socklen_t(MemoryLayout<sockaddr_in>.size)
        let isBound = withUnsafeMutablePointer(to: &address) { pointer in
            pointer.withMemoryRebound(to: sockaddr.self, capacity: 1) {
                bind(listener, $0, length) == 0 && getsockname(listener, $0, &length) == 0
            }
        }
        guard isBound, listen(listener, 16) == 0 else { throw RedisServer.Failure(description: "no port is free") }
        self.response = response
        self.listener = listener
        port = UInt16(bigEndian: address.sin_port)
        let queue = DispatchQueue(label: "fake")
        queue.async { [self] in
            serve()
            ended.signal()
        }
    }

    func stop() {
        shutdown(listener, Int32(SHUT_RDWR))
        ended.wait()
        close(listener)
    }

    private func serve() {
        while true {
            let client = accept(listener, nil, nil)
            guard client >= 0 else { return }
            var buffer = [UInt8](repeating: 0, count: 65_536)
            var round = 0
            while isEndless && round > 0 || recv(client, &buffer, buffer.count, 0) > 0 {
                let bytes = response(round)
                round += 1
                guard bytes.isEmpty || send(client, bytes, bytes.count, Int32(MSG_NOSIGNAL)) > 0, !hangsUp else {
                    break
                }
            }
            close(client)
        }
    }
}
