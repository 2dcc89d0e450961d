import Foundation
import Synchronization

@testable import ApusClientCommands

/// A network namespace for a test. Processes in the namespace cannot see the host's interfaces.
struct NetworkNamespace: Hashable, Sendable {
    let name: String

    /// The prefix that runs a command in this namespace. `ip` replaces itself with the command, so the process ID is
    /// preserved.
    var commandPrefix: [String] {
        get throws { [try Self.ipPath, "netns", "exec", name] }
    }

    // MARK: The `ip` tool

    private static var ipPath: String {
        get throws {
            let candidates = ["/usr/sbin/ip", "/sbin/ip"]
            guard
                let ipPath = findExecutable("ip")
                    ?? candidates.first(where: FileManager.default.isExecutableFile(atPath:))
            else { throw HarnessError("the tool `ip` (Debian: iproute2) is not installed") }
            return ipPath
        }
    }

    /// Runs a batch of `ip` commands in `namespace`, or in the host's namespace if it is nil.
    static func configure(
        in namespace: NetworkNamespace? = nil, _ commands: [String], _ supervisor: Supervisor
    ) async throws {
        let batch = supervisor.directory + "/ip-\(UUID().uuidString)"
        try (commands.joined(separator: "\n") + "\n").write(toFile: batch, atomically: true, encoding: .utf8)
        let namespaceArguments = namespace.map { ["-n", $0.name] } ?? []
        let process = try launchDetached(
            executable: ipPath, arguments: namespaceArguments + ["-batch", batch],
            environment: ["PATH": "/usr/sbin:/usr/bin:/sbin:/bin"],
            logPath: batch + ".log"
        )
        guard try await exitCode(of: process, within: .seconds(10)) == 0 else {
            throw HarnessError("ip failed:\n" + logExcerpt(of: batch + ".log", lineCount: 5))
        }
    }

    /// Creates namespaces that are deleted when the test ends.
    static func make(_ names: [String], _ supervisor: Supervisor) async throws -> [NetworkNamespace] {
        for name in names { try supervisor.adopt(namespace: name) }
        try await configure(names.map { "netns add \($0)" }, supervisor)
        return names.map { NetworkNamespace(name: $0) }
    }

    private static let probe = RootFeatureProbe(
        "network namespaces", reasonIfNotRoot: "only root may make network namespaces"
    ) { supervisor in
        let name = "apus-\(getpid())-probe"
        let namespaces = try await make([name], supervisor)
        try await configure(
            in: namespaces[0], ["link add one type veth peer name other", "link set one up"], supervisor)
        let socket = try namespaces[0].runInside { try PacketSocket(interface: "one") }
        socket.close()
    }

    static var isAvailable: Bool { get async { await probe.isAvailable } }

    // MARK: Running inside the namespace

    /// Moves the calling thread into this namespace permanently. Call this only on a dedicated thread.
    func enter() throws {
        // Swift does not import `setns`, because it is a Linux extension.
        typealias SetNamespace = @convention(c) (Int32, Int32) -> Int32
        guard let symbol = dlsym(nil, "setns") else { throw HarnessError("setns is unavailable") }
        let descriptor = Glibc.open("/run/netns/" + name, O_RDONLY | O_CLOEXEC)
        guard descriptor >= 0 else { throw HarnessError("open: \(String(cString: strerror(errno)))") }
        defer { close(descriptor) }
        let cloneNewNet: Int32 = 0x4000_0000
        guard unsafeBitCast(symbol, to: SetNamespace.self)(descriptor, cloneNewNet) == 0 else {
            throw HarnessError("setns: \(String(cString: strerror(errno)))")
        }
    }

    /// Runs `body` on a new thread in this namespace, and blocks until it returns. Sockets that `body` opens remain in
    /// the namespace.
    func runInside<Value: Sendable>(_ body: @escaping @Sendable () throws -> Value) throws -> Value {
        let outcome = Mutex<Result<Value, any Error>?>(nil)
        let isDone = DispatchSemaphore(value: 0)
        let thread = Thread {
            let result = Result {
                try enter()
                return try body()
            }
            outcome.withLock { $0 = result }
            isDone.signal()
        }
        thread.start()
        isDone.wait()
        guard let result = outcome.withLock({ $0 }) else { throw HarnessError("the thread returned no result") }
        return try result.get()
    }
}
