import ApusAPIModel
import ApusPrimitives
import Foundation
import Synchronization

@testable import ApusClientCommands
@testable import ApusNodeCore

/// A Redis server for one test. Persistence is off, so the server restarts empty after `kill()`.
final class TestRedis: Sendable {
    let port: UInt16
    /// The URL to pass to a node's `--registry` option.
    var url: String { "redis://\(launchContext.host):\(port)/0" }
    private let directory: String
    private let launchContext: LaunchContext
    private let supervisor: Supervisor
    private let process: Mutex<ProcessIdentity?>

    init(port: UInt16, launchContext: LaunchContext = LaunchContext(), supervisor: Supervisor) async throws {
        self.port = port
        self.launchContext = launchContext
        self.supervisor = supervisor
        directory = supervisor.directory + "/redis-\(port)"
        process = Mutex(nil)
        try FileManager.default.createDirectory(atPath: directory, withIntermediateDirectories: true)
        try await start()
    }

    func start() async throws {
        guard let executable = findExecutable("redis-server") else {
            throw HarnessError("redis-server is not installed")
        }
        let arguments = [
            "--port", String(port), "--dir", directory, "--save", "", "--appendonly", "no", "--protected-mode", "no",
            "--bind", "127.0.0.1",
        ]
        let started = try launchContext.launch(
            executable, arguments + (launchContext.host == "127.0.0.1" ? [] : [launchContext.host]),
            log: directory + "/log")
        try supervisor.adopt(started)
        process.withLock { $0 = started }
        // PING fails until the server is listening.
        let isResponding = try await pollUntil(within: .seconds(10), every: .milliseconds(10)) {
            (try? execute("PING")).map { $0 == .text("PONG") } ?? false
        }
        guard isResponding else {
            throw HarnessError("Redis did not respond: " + logExcerpt(of: directory + "/log", lineCount: 5))
        }
    }

    func kill() async throws {
        guard let process = process.withLock({ $0 }) else { return }
        process.sendSignal(SIGKILL)
        guard try await process.waitForExit(within: .seconds(5)) else { throw HarnessError("Redis survived SIGKILL") }
    }

    enum Reply: Equatable {
        case text(String)
        /// A string that is not valid UTF-8.
        case bytes([UInt8])
        case null
        case array([Reply])
    }

    /// Runs one command on a new connection.
    func execute(_ command: String...) throws -> Reply { try execute(command) }

    func execute(_ command: [String]) throws -> Reply {
        let descriptor = socket(AF_INET, Int32(SOCK_STREAM.rawValue) | Int32(SOCK_CLOEXEC.rawValue), 0)
        guard descriptor >= 0 else { throw HarnessError("socket: \(String(cString: strerror(errno)))") }
        defer { close(descriptor) }
        var timeout = timeval(tv_sec: 5, tv_usec: 0)
        setsockopt(descriptor, SOL_SOCKET, SO_RCVTIMEO, &timeout, socklen_t(MemoryLayout<timeval>.size))
        var address = Ports.loopbackAddress(port: port)
        let isConnected = withUnsafePointer(to: &address) { pointer in
            pointer.withMemoryRebound(to: sockaddr.self, capacity: 1) {
                connect(descriptor, $0, socklen_t(MemoryLayout<sockaddr_in>.size)) == 0
            }
        }
        guard isConnected else { throw HarnessError("Redis is not running") }
        let request = "*\(command.count)\r\n" + command.map { "$\($0.utf8.count)\r\n\($0)\r\n" }.joined()
        let bytes = Array(request.utf8)
        guard send(descriptor, bytes, bytes.count, Int32(MSG_NOSIGNAL)) == bytes.count else {
            throw HarnessError("Redis is not listening")
        }
        var reader = ReplyReader(descriptor: descriptor)
        return try reader.readReply()
    }

    /// Returns the stored results of these tasks, omitting tasks without a result.
    func results(of ids: [TaskID], cluster: String) throws -> [TaskDocument] {
        try stride(from: 0, to: ids.count, by: 200).flatMap { start in
            let keys = ids[start..<min(start + 200, ids.count)].map { "apus:\(cluster):result:\($0)" }
            guard case .array(let values) = try execute(["MGET"] + keys) else {
                throw HarnessError("unexpected reply from Redis to MGET")
            }
            return try values.compactMap { value -> TaskDocument? in
                let stored: [UInt8]
                switch value {
                case .text(let text): stored = Array(text.utf8)
                case .bytes(let bytes): stored = bytes
                case .null, .array: return nil
                }
                // The compact format starts with the fencing token and a space.
                let document =
                    stored.first == UInt8(ascii: "{")
                    ? stored : Array(stored.drop { $0 != UInt8(ascii: " ") }.dropFirst())
                return try JSONDecoder().decode(
                    TaskDocument.self, from: Data(CompactOutcome.jsonDocument(fromStored: document)))
            }
        }
    }

    /// Returns how many of these tasks have a stored result.
    func results(of ids: [String], cluster: String) throws -> Int {
        guard case .array(let keys) = try execute("KEYS", "apus:\(cluster):result:*") else { return 0 }
        let storedKeys = Set(keys.compactMap { if case .text(let key) = $0 { key } else { nil } })
        return ids.count { storedKeys.contains("apus:\(cluster):result:\($0)") }
    }
}

/// Reads a reply in the Redis protocol (RESP2).
private struct ReplyReader {
    let descriptor: Int32
    private var buffer: ArraySlice<UInt8> = []

    init(descriptor: Int32) { self.descriptor = descriptor }

    mutating func readReply() throws -> TestRedis.Reply {
        let line = try readReplyLine()
        let rest = String(line.dropFirst())
        switch line.first {
        case "+", ":": return .text(rest)
        case "$":
            guard let count = Int(rest), count >= 0 else { return .null }
            let bytes = try readBytes(count)
            _ = try readBytes(2)
            return String(validating: bytes, as: UTF8.self).map { .text($0) } ?? .bytes(Array(bytes))
        case "*":
            var replies: [TestRedis.Reply] = []
            for _ in 0..<max(0, Int(rest) ?? 0) { replies.append(try readReply()) }
            return .array(replies)
        default: throw HarnessError("Redis error: \(line)")
        }
    }

    private mutating func readReplyLine() throws -> String {
        while true {
            if let end = buffer.firstIndex(of: 0x0A) {
                defer { buffer = buffer[(end + 1)...] }
                return String(decoding: buffer[..<end].dropLast(), as: UTF8.self)
            }
            try fillBuffer()
        }
    }

    private mutating func readBytes(_ count: Int) throws -> ArraySlice<UInt8> {
        while buffer.count < count { try fillBuffer() }
        defer { buffer = buffer.dropFirst(count) }
        return buffer.prefix(count)
    }

    private mutating func fillBuffer() throws {
        var chunk = [UInt8](repeating: 0, count: 65_536)
        let count = recv(descriptor, &chunk, chunk.count, 0)
        guard count > 0 else { throw HarnessError("Redis closed the connection in the middle of a reply") }
        buffer.append(contentsOf: chunk[..<count])
    }
}
