import Foundation

/// The Redis server of a local cluster: a dedicated process with its own port and directory, bound to the loopback
/// address. Any other Redis on the machine is left alone.
///
/// Redis logs every write to its append-only file before replying, so results survive `down` and a Redis crash.
struct LocalRedis {
    let home: LocalClusterDirectory

    /// Starts Redis unless it is already running, and returns a status message for the user. Redis keeps its previous
    /// port if possible, because running nodes are configured with that port.
    ///
    /// A cluster that has never had Redis runs without it while `redis-server` is not installed. Redis is added only
    /// when all nodes are stopped, so that they all store results in the same place.
    func startIfNeededAndDescribe(updating state: inout LocalClusterState) async throws -> String {
        if state.redis == nil {
            let consequence = "Nodes find each other through seeds and store results themselves."
            if findExecutable("redis-server") == nil {
                return "The cluster is running without Redis, because redis-server is not installed. \(consequence)"
            }
            if state.nodes.contains(where: { $0.process?.isAlive == true }) {
                return
                    "The cluster is running without Redis. To add it, run `\(programName) down` and `\(programName) up`."
            }
        }
        if let redis = state.redis, let process = redis.process, process.isAlive {
            if process.state == .stopped {
                throw CommandFailure(
                    "Redis (PID \(process.pid)) is suspended; resume it with `kill -CONT \(process.pid)`")
            }
            return "Redis is running on port \(redis.port)."
        }
        let port = try choosePort(for: state)
        let process = try await launchServer(port: port, password: try home.redisPassword(of: state))
        state.redis = LocalClusterState.Redis(port: port, process: process)
        try home.save(state)
        return "Started Redis on port \(port)."
    }

    private func choosePort(for state: LocalClusterState) throws -> UInt16 {
        if let port = state.redis?.port {
            if Ports.isFree(port) { return port }
            if state.nodes.contains(where: { $0.process?.isAlive == true }) {
                let holder = Ports.describeProcess(listeningOn: port).map { " by \($0)" } ?? ""
                throw CommandFailure(
                    "cannot restart Redis: the running nodes expect it on port \(port), which is in use\(holder); "
                        + "free the port, or run `\(programName) down` and `\(programName) up`")
            }
        }
        // Avoid the default port, so that this server is not mistaken for the machine's own Redis.
        guard let port = Ports.firstFreePort(from: Ports.firstRedis, except: state.ports) else {
            throw CommandFailure("no free port for Redis at or above \(Ports.firstRedis)")
        }
        return port
    }

    private func launchServer(port: UInt16, password: String?) async throws -> ProcessIdentity {
        guard let executable = findExecutable("redis-server") else {
            throw CommandFailure(
                "the cluster in \(home.path) stores its results in Redis, but redis-server is not in PATH; "
                    + "install it, or delete the cluster with `\(programName) down --wipe`")
        }
        try home.createDirectory(home.redisDirectory)
        let log = home.redisDirectory + "/log"
        // If an earlier version left only a snapshot, start without the append-only file (AOF) and enable it afterward.
        // Redis would ignore the snapshot if the AOF were enabled but missing.
        let startsWithAOF =
            !redisDirectoryContains(fileNamed: "dump.rdb") || redisDirectoryContains(fileNamed: "appendonlydir")
            || redisDirectoryContains(fileNamed: "appendonly.aof")
        let process = try launchDetached(
            executable: executable,
            arguments: [
                "--port", String(port), "--bind", "127.0.0.1", "--dir", home.redisDirectory, "--daemonize", "no",
                "--pidfile", home.redisDirectory + "/pid", "--appendonly", startsWithAOF ? "yes" : "no",
                // Disable snapshots. The append-only file already has all data, and snapshots would cost as much time
                // as writing the results.
                "--save", "",
            ] + (password == nil ? [] : ["--include", home.redisPasswordFile]),
            environment: ProcessInfo.processInfo.environment, logPath: log)
        let isResponding = try await pollUntil(within: .seconds(15), every: .milliseconds(20)) {
            guard process.isAlive else { return true }
            return isListening(process, on: port, password: password)
        }
        guard isResponding, process.isAlive else {
            process.sendSignal(SIGKILL)
            throw CommandFailure(
                "Redis failed to start on port \(port); its log ends with:\n" + logExcerpt(of: log, lineCount: 10))
        }
        if !startsWithAOF { _ = sendRedisCommand(port: port, "CONFIG SET appendonly yes") }
        return process
    }

    private func redisDirectoryContains(fileNamed name: String) -> Bool {
        FileManager.default.fileExists(atPath: home.redisDirectory + "/" + name)
    }

    /// Returns whether the Redis on `port` is the given process, and not another one that bound the port first.
    private func isListening(_ process: ProcessIdentity, on port: UInt16, password: String?) -> Bool {
        sendRedisCommand(port: port, (password.map { "AUTH \($0)\r\n" } ?? "") + "INFO server")?.contains(
            "process_id:\(process.pid)\r\n") == true
    }
}

/// Sends one command to a local Redis, and returns as much of the reply as arrives in one read. Returns nil if there is
/// no reply.
func sendRedisCommand(port: UInt16, _ command: String) -> String? {
    let descriptor = socket(AF_INET, Int32(SOCK_STREAM.rawValue) | Int32(SOCK_CLOEXEC.rawValue), 0)
    guard descriptor >= 0 else { return nil }
    defer { close(descriptor) }
    var timeout = timeval(tv_sec: 1, tv_usec: 0)
    setsockopt(descriptor, SOL_SOCKET, SO_RCVTIMEO, &timeout, socklen_t(MemoryLayout<timeval>.size))
    var address = Ports.loopbackAddress(port: port)
    let connected = withUnsafePointer(to: &address) { pointer in
        pointer.withMemoryRebound(to: sockaddr.self, capacity: 1) {
            connect(descriptor, $0, socklen_t(MemoryLayout<sockaddr_in>.size)) == 0
        }
    }
    guard connected else { return nil }
    let request = Array((command + "\r\n").utf8)
    guard send(descriptor, request, request.count, Int32(MSG_NOSIGNAL)) == request.count else { return nil }
    var response = [UInt8](repeating: 0, count: 4096)
    let count = recv(descriptor, &response, response.count, 0)
    return count > 0 ? String(decoding: response[..<count], as: UTF8.self) : nil
}

/// Returns the full path of an executable in `PATH`, or nil if there is none with this name.
func findExecutable(_ name: String) -> String? {
    let directories = ProcessInfo.processInfo.environment["PATH"] ?? "/usr/local/bin:/usr/bin:/bin"
    return directories.split(separator: ":").map { "\($0)/\(name)" }
        .first { FileManager.default.isExecutableFile(atPath: $0) }
}

/// Returns the last lines of a log file, indented for use in an error message.
func logExcerpt(of path: String, lineCount count: Int) -> String {
    // Dropped: the read error, because the returned text states that the file is unreadable.
    guard let text = try? String(contentsOfFile: path, encoding: .utf8), !text.isEmpty else {
        return "  (\(path) is empty or unreadable)"
    }
    return text.split(separator: "\n").suffix(count).map { "  " + $0 }.joined(separator: "\n") + "\n  (from \(path))"
}
