import ApusEventLoop
import ApusPrimitives
import Foundation
import Glibc
import Testing

/// A redis-server process for one test, on a free loopback port and in its own directory. The process is killed by its
/// PID when the test ends.
final class RedisServer {
    var port: UInt16 { ports.clients.number }
    /// The cluster bus port, which the other shards use in cluster mode.
    var busPort: UInt16 { ports.bus.number }
    private let ports: (clients: ReservedPort, bus: ReservedPort)
    private let directory: String
    private let program: String
    private let arguments: [String]
    private var process: Process?

    struct Failure: Error, CustomStringConvertible {
        let description: String
    }

    static let redis = "/usr/bin/redis-server"
    static let valkey: String? = (ProcessInfo.processInfo.environment["PATH"] ?? "").split(separator: ":")
        .map { String($0) + "/valkey-server" }.first(where: FileManager.default.isExecutableFile(atPath:))

    init(program: String = redis, arguments: [String] = []) throws {
        self.program = program
        ports = (try ReservedPort(), try ReservedPort())
        directory = FileManager.default.temporaryDirectory.appendingPathComponent("apus-\(UUID().uuidString)").path
        try FileManager.default.createDirectory(atPath: directory, withIntermediateDirectories: true)
        self.arguments = arguments
    }

    deinit { stop() }

    var pid: Int32 { process?.processIdentifier ?? 0 }

    /// Starts or restarts the server, and returns when it accepts connections.
    func start() async throws {
        let process = Process()
        process.executableURL = URL(fileURLWithPath: program)
        process.arguments =
            ["--port", "\(port)", "--bind", "127.0.0.1", "--dir", directory, "--save", "", "--appendonly", "no"]
            + (arguments.contains("--cluster-enabled") ? ["--cluster-port", "\(busPort)"] : []) + arguments
        if arguments.contains("--sentinel") {
            // A Sentinel needs a configuration file that it can rewrite.
            let file = directory + "/sentinel.conf"
            try Data().write(to: URL(fileURLWithPath: file))
            process.arguments = [file, "--port", "\(port)", "--bind", "127.0.0.1"] + arguments
        }
        process.standardOutput = FileHandle.nullDevice
        process.standardError = FileHandle.nullDevice
        try process.run()
        self.process = process
        let start = ContinuousClock.now
        while !isListening() {
            guard process.isRunning, start.duration(to: .now) < .seconds(20) else {
                throw Failure(description: "redis-server did not start on port \(port)")
            }
            await Task.yield()
        }
    }

    func signal(_ number: Int32) { if pid > 0, process?.isRunning == true { kill(pid, number) } }

    /// Sends SIGKILL, and waits for the process to exit.
    func crash() {
        signal(SIGKILL)
        process?.waitUntilExit()
        process = nil
    }

    func stop() {
        crash()
        try? FileManager.default.removeItem(atPath: directory)  // Best-effort cleanup.
    }

    /// Runs `redis-cli` against the server, and returns its output without the trailing newline.
    @discardableResult
    func cli(_ arguments: String...) throws -> String {
        let process = Process()
        process.executableURL = URL(fileURLWithPath: "/usr/bin/redis-cli")
        process.arguments = ["-h", "127.0.0.1", "-p", "\(port)"] + arguments
        let output = Pipe()
        process.standardOutput = output
        process.standardError = output
        try process.run()
        let data = output.fileHandleForReading.readDataToEndOfFile()
        process.waitUntilExit()
        return String(decoding: data, as: UTF8.self).trimmingCharacters(in: .newlines)
    }

    private func isListening() -> Bool {
        let descriptor = socket(AF_INET, Int32(SOCK_STREAM.rawValue), 0)
        defer { close(descriptor) }
        var address = Self.loopback(port)
        return withUnsafePointer(to: &address) { pointer in
            pointer.withMemoryRebound(to: sockaddr.self, capacity: 1) {
                connect(descriptor, $0, socklen_t(MemoryLayout<sockaddr_in>.size))
            }
        } == 0
    }

    static func loopback(_ port: UInt16) -> sockaddr_in {
        var address = sockaddr_in()
        address.sin_family = sa_family_t(AF_INET)
        address.sin_port = port.bigEndian
        address.sin_addr.s_addr = UInt32(0x7F00_0001).bigEndian
        return address
    }
}

extension Trait where Self == ConditionTrait {
    static var needsRedis: Self {
        .enabled(
            if: FileManager.default.isExecutableFile(atPath: RedisServer.redis),
            "needs redis-server, which scripts/setup installs")
    }
}
