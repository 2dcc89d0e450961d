import ApusAPIModel
import ApusAPIReports
import ApusPrimitives
import Foundation
import Testing

@testable import ApusClientCommands

/// A cluster of real processes with its own ports, directory and Redis, and optionally its own virtual network.
struct LocalCluster: Sendable {
    let name: String
    let nodes: [TestNode]
    /// Nil if the cluster runs without Redis.
    let registry: TestRedis?
    /// The virtual network, whose hosts are the nodes followed by Redis. Nil if the cluster uses the loopback
    /// interface.
    let network: VirtualNetwork?
    /// The size-limited disk of the first node, if any.
    let smallDisk: SmallDisk?
    let nameServer: SilentNameServer?
    /// The work directory that the handlers of all nodes share.
    let workDirectory: String

    struct Options {
        var nodes = 3
        var slots = 4
        var name = "test"
        var hasRedis = true
        /// An existing Redis to share with another cluster.
        var redis: TestRedis?
        /// Whether each node runs in its own network namespace. Requires `NetworkNamespace.isAvailable`.
        var hasNetwork = false
        /// The size of the disk that holds the first node's data. Requires `SmallDisk.isAvailable`, and cannot be
        /// combined with `hasNetwork`.
        var smallDiskMegabytes: Int?
        /// Whether nodes use a `SilentNameServer`. Cannot be combined with `hasNetwork` or a small disk.
        var hasSilentNameServer = false
        /// Gossip ports of nodes outside this cluster, to add as seeds.
        var extraSeeds: [UInt16] = []
        /// Additional command-line arguments for every node.
        var nodeArguments: [String] = []
        var firstNodeArguments: [String] = []
        /// Additional environment variables for every node.
        var environment: [String: String] = [:]
        /// The version that the nodes run initially.
        var version = Binary.Version.tested
        /// The path of a `.tar.gz` file with data from an earlier cluster, in the directories `node-1/data` and so on.
        var archive: String?
        /// The seed for the random faults of the virtual network.
        var seed = UInt64.random(in: .min ... .max)
    }

    /// Starts a cluster, waits until it is healthy, runs `body`, and always tears the cluster down. If `body` throws,
    /// prints the last lines of each node's log.
    static func run(
        _ options: Options = Options(), _ body: (LocalCluster) async throws -> Void
    ) async throws {
        let supervisor = try Supervisor()
        var started: LocalCluster?
        do {
            let cluster = try await start(options, supervisor)
            started = cluster
            try await cluster.awaitHealthy()
            try await body(cluster)
        } catch {
            for node in started?.nodes ?? [] {
                print("-- log of \(node.name)\n" + logExcerpt(of: node.log, lineCount: 30))
            }
            started?.saveLogs()
            started?.network?.close()
            try await supervisor.tearDown()
            throw error
        }
        started?.network?.close()
        try await supervisor.tearDown()
    }

    /// Copies the complete node logs to the directory in `APUS_TEST_LOGS`, if that variable is set.
    private func saveLogs() {
        guard let directory = ProcessInfo.processInfo.environment["APUS_TEST_LOGS"] else { return }
        let run = directory + "/\(name)-\(UUID().uuidString.prefix(8))"
        do {
            try FileManager.default.createDirectory(atPath: run, withIntermediateDirectories: true)
            for node in nodes { try FileManager.default.copyItem(atPath: node.log, toPath: run + "/\(node.name).log") }
            print("-- all of the logs: \(run)")
        } catch {
            print("-- the logs cannot be kept: \(error)")
        }
    }

    private static func start(_ options: Options, _ supervisor: Supervisor) async throws -> LocalCluster {
        let count = options.nodes
        let ports = try choosePorts(2 * count + 1)
        let http = (0..<count).map { ports[2 * $0] }
        let gossip = (0..<count).map { ports[2 * $0 + 1] }
        let redisPort = ports[2 * count]
        var network: VirtualNetwork?
        if options.hasNetwork {
            let forwardedPorts = http.map { [$0] } + (options.hasRedis ? [[redisPort]] : [])
            network = try await VirtualNetwork(forwardedPorts: forwardedPorts, seed: options.seed, supervisor)
        }
        var disk: SmallDisk?
        if let megabytes = options.smallDiskMegabytes {
            let directory = supervisor.directory + "/node-1/data"
            try FileManager.default.createDirectory(atPath: directory, withIntermediateDirectories: true)
            disk = try await SmallDisk(directory, megabytes: megabytes, supervisor)
        }
        let names = options.hasSilentNameServer ? try SilentNameServer(supervisor) : nil
        func launchContext(forHost index: Int) throws -> LaunchContext {
            if let names { return LaunchContext(commandPrefix: try names.commandPrefix) }
            if let disk, index == 0 { return LaunchContext(commandPrefix: try disk.commandPrefix) }
            guard let network else { return LaunchContext() }
            return LaunchContext(
                host: VirtualNetwork.address(index), commandPrefix: try network.hosts[index].commandPrefix)
        }
        if let archive = options.archive { try await Self.unpack(archive, into: supervisor.directory) }
        do {
            var redis = options.redis
            if options.hasRedis, redis == nil {
                redis = try await TestRedis(
                    port: redisPort, launchContext: try launchContext(forHost: count), supervisor: supervisor)
            }
            let workDirectory = supervisor.directory + "/work"
            try FileManager.default.createDirectory(atPath: workDirectory, withIntermediateDirectories: true)
            let nodes = try (0..<count).map { index in
                // Without Redis, the first seed founds the cluster, so each node must find itself in its seed list.
                let others = (0..<count).filter { $0 != index || redis == nil && count > 1 }
                var seeds = try others.map { "\(try launchContext(forHost: $0).host):\(gossip[$0])" }
                seeds += options.extraSeeds.map { "127.0.0.1:\($0)" }
                var arguments = ["--work", workDirectory, "--cluster", options.name, "--slots", String(options.slots)]
                if let redis { arguments += ["--registry", redis.url] }
                if !seeds.isEmpty { arguments += ["--seeds", seeds.joined(separator: ",")] }
                arguments += options.nodeArguments
                if index == 0 { arguments += options.firstNodeArguments }
                return try TestNode(
                    name: "node-\(index + 1)", httpPort: http[index], peerPort: gossip[index],
                    directory: supervisor.directory + "/node-\(index + 1)",
                    launchContext: try launchContext(forHost: index), arguments: arguments,
                    environment: options.environment, supervisor: supervisor)
            }
            for node in nodes { try node.start(options.version) }
            return LocalCluster(
                name: options.name, nodes: nodes, registry: redis, network: network, smallDisk: disk, nameServer: names,
                workDirectory: workDirectory)
        } catch {
            network?.close()
            throw error
        }
    }

    private static func unpack(_ archive: String, into directory: String) async throws {
        let log = directory + "/tar.log"
        let tar = try launchDetached(
            executable: "/usr/bin/tar", arguments: ["-xzf", archive, "-C", directory], environment: [:], logPath: log)
        guard try await exitCode(of: tar, within: .seconds(20)) == 0 else {
            throw HarnessError("\(archive) cannot be unpacked: " + logExcerpt(of: log, lineCount: 5))
        }
    }

    /// The cluster's Redis. Traps if the cluster runs without Redis.
    var redis: TestRedis {
        guard let registry else { preconditionFailure("this cluster was started without Redis") }
        return registry
    }

    /// Returns free ports below the ephemeral range. The ports stay reserved across test processes until this process
    /// exits, because the port of a killed or unstarted node only appears to be free.
    static func choosePorts(_ count: Int) throws -> [UInt16] {
        try (0..<count).map { _ in
            for _ in 0..<1000 {
                let port = UInt16.random(in: 12_000..<32_000)
                if Ports.isFree(port, includingUDP: true), reserve(port) { return port }
            }
            throw HarnessError("no free port between 12000 and 32000")
        }
    }

    /// Binds an abstract Unix socket that is named after the port. The kernel releases the name when the process exits.
    private static func reserve(_ port: UInt16) -> Bool {
        let descriptor = socket(AF_UNIX, Int32(SOCK_DGRAM.rawValue | SOCK_CLOEXEC.rawValue), 0)
        var address = sockaddr_un()
        address.sun_family = sa_family_t(AF_UNIX)
        withUnsafeMutableBytes(of: &address.sun_path) { $0.copyBytes(from: "\0apus-test-port-\(port)".utf8) }
        let isBound = withUnsafePointer(to: &address) { pointer in
            pointer.withMemoryRebound(to: sockaddr.self, capacity: 1) {
                bind(descriptor, $0, socklen_t(MemoryLayout<sockaddr_un>.size)) == 0
            }
        }
        if !isBound { close(descriptor) }
        return isBound
    }

    // MARK: Waiting

    /// Polls until `condition` is true. After `timeout`, throws an error that contains `description`.
    func waitUntil(
        _ description: String, within timeout: Duration = .seconds(30), _ condition: () async throws -> Bool
    ) async throws {
        guard try await pollUntil(within: timeout, every: .milliseconds(20), condition) else {
            throw HarnessError("timed out after \(timeout) waiting until \(description)")
        }
    }

    /// Waits until the selected nodes (by default, all nodes) are ready, are the only live members, and have fully
    /// replicated every ledger. On timeout, throws an error with each node's last report.
    func awaitHealthy(_ selectedNodes: [TestNode]? = nil, within timeout: Duration = .seconds(30)) async throws {
        let selectedNodes = selectedNodes ?? nodes
        let names = selectedNodes.map(\.name).sorted()
        var lastReports: [String: String] = [:]
        let isHealthy = try await pollUntil(within: timeout, every: .milliseconds(20)) {
            for node in selectedNodes {
                guard node.isAlive else {
                    throw HarnessError("\(node.name) has exited:\n" + logExcerpt(of: node.log, lineCount: 10))
                }
                do {
                    let readiness = try await node.send(.get, "/readyz")
                    let document = try await node.cluster()
                    lastReports[node.name] =
                        "\(readiness.status == 200 ? "" : "\(readiness.problem); ")\(summarize(document))"
                    let alive = document.members.filter { $0.state == "alive" }.map(\.name).sorted()
                    guard readiness.status == 200, alive == names, document.view.agree,
                        // Gossip can report a death before the view reflects it.
                        document.ledgers.allSatisfy({ $0.isAvailable && names.contains($0.primary) }),
                        document.ledgers.allSatisfy({
                            selectedNodes.count < document.view.copies || $0.isFullyReplicated
                        })
                    else { return false }
                } catch {
                    // The node is not listening yet, or has not joined its cluster yet.
                    lastReports[node.name] = "\(error)"
                    return false
                }
            }
            return true
        }
        guard !isHealthy else { return }
        let details = lastReports.sorted { $0.key < $1.key }.map { "\n  \($0.key): \($0.value)" }.joined()
        throw HarnessError(
            "timed out after \(timeout) waiting for \(names) to form one healthy cluster; last status:\(details)")
    }

    /// Waits until the node reports exactly one warning that contains all `parts`, such as a cause and its fix. With no
    /// `parts`, waits until the status is "healthy".
    func awaitStatus(at node: TestNode, containing parts: String...) async throws {
        var lastReports: [String] = []
        let isReported = try await pollUntil(within: .seconds(30), every: .milliseconds(50)) {
            let document = try await node.cluster()
            lastReports = [document.status] + document.warnings
            guard !parts.isEmpty else { return document.status == "healthy" }
            return document.warnings.count { warning in parts.allSatisfy { warning.contains($0) } } == 1
        }
        if !isReported { throw HarnessError("\(node.name) did not report \(parts); got \(lastReports)") }
    }

    /// Waits until the node reports exactly one alert that contains all `parts`.
    func awaitAlert(at node: TestNode, containing parts: String...) async throws {
        var alerts: [String] = []
        let isReported = try await pollUntil(within: .seconds(30), every: .milliseconds(50)) {
            alerts = try await node.get("/api/alerts", as: AlertsDocument.self).alerts.map(\.text)
            return alerts.count { alert in parts.allSatisfy { alert.contains($0) } } == 1
        }
        if !isReported { throw HarnessError("\(node.name) reported no alert containing \(parts); got \(alerts)") }
    }

    /// Waits until all tasks have finished, querying the selected nodes in rotation and retrying failed requests. The
    /// result is not in the order of `ids`.
    func awaitOutcomes(
        of ids: [TaskID], from selectedNodes: [TestNode]? = nil, within timeout: Duration = .seconds(60)
    ) async throws -> [TaskDocument] {
        let selectedNodes = selectedNodes ?? nodes
        let deadline = ContinuousClock.now + timeout
        return try await withThrowingTaskGroup(of: [TaskDocument].self) { group in
            let lanes = 8
            for lane in 0..<lanes {
                let laneIDs = stride(from: lane, to: ids.count, by: lanes).map { ids[$0] }
                group.addTask {
                    var finished: [TaskDocument] = []
                    for (turn, id) in laneIDs.enumerated() {
                        finished.append(try await awaitOutcome(of: id, from: selectedNodes, turn: turn, by: deadline))
                    }
                    return finished
                }
            }
            return try await group.reduce(into: []) { $0 += $1 }
        }
    }

    private func awaitOutcome(
        of id: TaskID, from selectedNodes: [TestNode], turn: Int, by deadline: ContinuousClock.Instant
    ) async throws -> TaskDocument {
        var last = "nothing"
        for attempt in 0... {
            let node = selectedNodes[(turn + attempt) % selectedNodes.count]
            do {
                let task = try await node.get("/api/tasks/\(id)?wait=5", as: TaskDocument.self)
                if isFinalStatus(task.status) { return task }
                last = "\(node.name): \(task.status), attempt \(task.attempt), worker \(task.worker ?? "-")"
            } catch {
                last = "\(node.name): \(error)"
                // Back off, because the cluster is probably in the middle of a view change.
                try await Task.sleep(for: .milliseconds(50))
            }
            if ContinuousClock.now >= deadline { break }
        }
        throw HarnessError("task \(id) has not finished; last state: \(last)")
    }

    // MARK: Handler runs

    /// A run of a handler, as logged in the task's `count_file`.
    struct HandlerRun: Hashable {
        var task: String
        var token: String
        var node: String

        /// The length of this run's line in the file.
        var bytes: Int { task.utf8.count + token.utf8.count + node.utf8.count + 3 }
    }

    func runsFileBytes(_ file: String = "runs.txt") -> Int {
        var status = stat()
        return stat(workDirectory + "/" + file, &status) == 0 ? Int(status.st_size) : 0
    }

    /// Returns the logged runs in the order in which they started.
    func runs(in file: String = "runs.txt") throws -> [HandlerRun] {
        let path = workDirectory + "/" + file
        guard FileManager.default.fileExists(atPath: path) else { return [] }
        return try String(contentsOfFile: path, encoding: .utf8).split(separator: "\n").map { line in
            let words = line.split(separator: " ").map(String.init)
            guard words.count == 3 else { throw HarnessError("malformed line in \(file): \(line)") }
            return HandlerRun(task: words[0], token: words[1], node: words[2])
        }
    }

    /// Waits until each node has run at least `count` tasks that are listed as completed, and returns all such tasks.
    ///
    /// These tasks must not run again after a failure. The number of other reruns has no fixed bound, because a node
    /// starts its next task without waiting for the previous outcome to commit.
    func awaitCompletedTasks(perNode count: Int) async throws -> [TaskDocument] {
        var tasks: [TaskDocument] = []
        try await waitUntil("each node has completed \(count) tasks") {
            tasks = try await nodes[0].get("/api/tasks?status=completed&limit=1000", as: TaskListDocument.self).tasks
            return nodes.allSatisfy { node in tasks.count { $0.worker == node.name } >= count }
        }
        return tasks
    }

    /// Returns the runs of those `tasks` that have run more than once.
    func repeatedRuns(of tasks: [TaskDocument]) throws -> [[HandlerRun]] {
        let runsByTask = Dictionary(grouping: try runs(), by: \.task)
        return tasks.compactMap { runsByTask[$0.id.description] }.filter { $0.count > 1 }
    }
}

/// Summarizes the view, members, ledgers and warnings in one line, for failure messages.
func summarize(_ document: ClusterDocument) -> String {
    let members = document.members.map { "\($0.name) \($0.state) g\($0.generation) view \($0.view.number ?? 0)" }
    let ledgers = document.ledgers.map { ledger in
        let faults = [ledger.isAvailable ? "" : " UNAVAILABLE", ledger.isFullyReplicated ? "" : " DEGRADED"].joined()
        return
            "\(ledger.id) t\(ledger.term) \(ledger.primary)+\(ledger.secondaries) open \(ledger.openTasks ?? 0)\(faults)"
    }
    return "view \(document.view.number)\(document.view.agree ? "" : " DISAGREE") voters \(document.view.voters); "
        + (members + ledgers + document.warnings).joined(separator: "; ")
}

/// Prints a measurement with the prefix that `scripts/test` collects for its summary.
func reportMeasurement(_ text: String) { print("measured: \(text)") }

/// Milliseconds since 1970, for comparison with timestamps from nodes on this machine.
var wallClockMilliseconds: Int64 { Int64(Date.now.timeIntervalSince1970 * 1000) }
