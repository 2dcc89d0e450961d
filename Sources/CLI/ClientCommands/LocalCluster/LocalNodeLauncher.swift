import ApusEventLoop
import Foundation

/// Assigns ports to the nodes of a local cluster, starts their processes, and waits until they are ready.
struct LocalNodeLauncher {
    let home: LocalClusterDirectory
    /// The path of the node executable, which is the current program.
    var executable = "/proc/self/exe"

    init(home: LocalClusterDirectory) throws {
        self.home = home
        executable = try FileManager.default.destinationOfSymbolicLink(atPath: executable)
    }

    /// Creates the state of a new node, with free ports.
    func makeNode(number index: Int, in state: LocalClusterState, ports: PortChoice) throws -> LocalClusterState.Node {
        let taken = state.ports
        let http = try ports.httpPort(nodeNumber: index, takenPorts: taken)
        let preferredPeerPort = Ports.firstPeer + UInt16(clamping: index - 1)
        guard let peer = Ports.firstFreePort(from: preferredPeerPort, includingUDP: true, except: taken.union([http]))
        else {
            throw CommandFailure("no free peer port for node-\(index) at or above \(preferredPeerPort)")
        }
        return LocalClusterState.Node(index: index, httpPort: http, peerPort: peer, settings: state.commonSettings)
    }

    /// Checks that the ports of a stopped node are still free. If they are in use, assigns new ports under `--ports
    /// auto`, and throws otherwise.
    ///
    /// - Parameter isChosenByUser: True if the user passed `--ports`, which also moves the node to the requested HTTP
    ///   port.
    func reassignPortsIfNeeded(
        of node: inout LocalClusterState.Node, in state: LocalClusterState, ports: PortChoice,
        isChosenByUser: Bool = false
    ) throws {
        if isChosenByUser, case .fixed(let start) = ports, Int(node.httpPort) != Int(start) + node.index - 1 {
            node.httpPort = try ports.httpPort(nodeNumber: node.index, takenPorts: state.ports)
        }
        let isHTTPFree = Ports.isFree(node.httpPort)
        let isPeerFree = Ports.isFree(node.peerPort, includingUDP: true)
        if isHTTPFree && isPeerFree { return }
        guard ports == .automatic else {
            try requireFreePort(node.httpPort, forNodeNamed: node.name)
            return try requireFreePort(node.peerPort, forNodeNamed: node.name)
        }
        let fresh = try makeNode(number: node.index, in: state, ports: ports)
        node.httpPort = fresh.httpPort
        node.peerPort = fresh.peerPort
    }

    /// Gives a stopped node a free port for its SQS endpoint. With the default HTTP ports, that is 9324 for the first
    /// node. With `--ports`, the SQS ports keep their distance from the HTTP ports.
    func assignSQSPort(to node: inout LocalClusterState.Node, in state: LocalClusterState, ports: PortChoice) throws {
        let taken = state.ports.subtracting([node.sqsPort].compactMap(\.self))
        let preferred = node.sqsPort ?? UInt16(clamping: Int(node.httpPort) + 9324 - 8000)
        if ports != .automatic { try requireFreePort(preferred, forNodeNamed: node.name) }
        guard let port = Ports.firstFreePort(from: preferred, except: taken) else {
            throw CommandFailure("no free SQS port for \(node.name) at or above \(preferred)")
        }
        node.sqsPort = port
    }

    /// Starts a node's process with its saved name, ports, directory and settings.
    func start(_ node: inout LocalClusterState.Node, in state: LocalClusterState) throws {
        try home.createDirectory(home.dataDirectory(of: node))
        try home.createDirectory(home.workDirectory)
        var environment = ProcessInfo.processInfo.environment
        if let redis = state.redis, let password = try home.redisPassword(of: state) {
            // Pass the Redis URL in the original environment variable, which every release accepts. Clear the newer
            // variable for the same setting, because an inherited value would conflict with this URL.
            environment[LocalNodeSetting.redis.environmentName] = nil
            environment[LocalNodeSetting.redis.releasedEnvironmentName] =
                "redis://:\(password)@127.0.0.1:\(redis.port)/0"
        }
        // The default goes into the environment, so that a saved `--max-memory` overrides it.
        if !isSetInEnvironment(.maxMemory), let limit = ControlGroups.memoryLimit {
            environment[LocalNodeSetting.maxMemory.environmentName] = String(
                Self.memoryShare(of: limit, nodeCount: state.nodes.count))
        }
        node.process = try launchDetached(
            executable: executable, arguments: launchArguments(for: node, in: state), environment: environment,
            logPath: home.logFile(of: node))
        node.startedAt = .now
        node.lastAction = nil
    }

    /// Divides a container's memory limit, which each node would otherwise assume to be its own. One share is left for
    /// Redis and other programs. The result is at least the lowest limit that a node accepts.
    static func memoryShare(of limit: Int, nodeCount: Int) -> Int { max(128, (limit >> 20) / (nodeCount + 1)) << 20 }

    /// Returns the command-line arguments that start the node. Renamed settings use their original names, which every
    /// version accepts.
    func launchArguments(for node: LocalClusterState.Node, in state: LocalClusterState) -> [String] {
        let peer = "127.0.0.1:\(node.peerPort)"
        var arguments = [
            "node", "--name", node.name, "--http", "127.0.0.1:\(node.httpPort)", "--peer", peer, "--gossip", peer,
            "--advertise", "127.0.0.1", "--data", home.dataDirectory(of: node), "--work", home.workDirectory,
            "--cluster",
            state.cluster,
        ]
        if let zone = state.zone(of: node) { arguments += ["--zone", zone] }
        if let port = node.sqsPort { arguments += ["--sqs", "127.0.0.1:\(port)"] }
        if state.isPrivate == true {
            arguments += ["--cluster-key", home.keyFile, "--tokens", "required"]
        } else if let redis = state.redis {
            arguments += [LocalNodeSetting.redis.releasedFlag, "redis://127.0.0.1:\(redis.port)/0"]
        }
        // Without Redis, the first node in the seed list creates the cluster. All nodes must agree on which node is
        // first, so each gets the same list, including its own address.
        let seeds = state.nodes.filter { state.redis == nil || $0.index != node.index }.map {
            "127.0.0.1:\($0.peerPort)"
        }
        if !seeds.isEmpty { arguments += ["--seeds", seeds.joined(separator: ",")] }
        // Omit a flag whose setting is already in the environment, because the flag would override the value that the
        // node inherits.
        if !isSetInEnvironment(.webhookSecrets), FileManager.default.fileExists(atPath: home.secretsFile) {
            arguments += [LocalNodeSetting.webhookSecrets.releasedFlag, home.secretsFile]
        }
        if !isSetInEnvironment(.backups) { arguments += [LocalNodeSetting.backups.flag, home.backupDirectory] }
        for (key, value) in (node.settings ?? [:]).sorted(by: { $0.key < $1.key }) { arguments += ["--" + key, value] }
        return arguments
    }

    private func isSetInEnvironment(_ setting: LocalNodeSetting) -> Bool { setting.environmentValue != nil }

    /// Waits until `/readyz` returns 200 on all `nodes`, and calls `progress` with the number of ready nodes. Throws if
    /// a node exits or the timeout elapses.
    func waitUntilReady(
        _ nodes: [LocalClusterState.Node], within timeout: Duration, progress: @Sendable (Int) async -> Void
    ) async throws {
        var waiting = nodes
        let ready = try await pollUntil(within: timeout, every: .milliseconds(50)) {
            for node in waiting where node.process?.isAlive != true {
                throw CommandFailure(
                    "\(node.name) exited during startup:\n" + logExcerpt(of: home.logFile(of: node), lineCount: 10))
            }
            var notReady: [LocalClusterState.Node] = []
            for node in waiting where await !ClusterClient.isNodeReady(at: node.url) { notReady.append(node) }
            waiting = notReady
            await progress(nodes.count - waiting.count)
            return waiting.isEmpty
        }
        if ready { return }
        let names = waiting.map(\.name).joined(separator: ", ")
        var reasons: [String] = []
        for node in waiting {
            let reason = await ClusterClient.fetchNotReadyReason(from: node.url)
            reasons.append(reason ?? "\(node.name):\n" + logExcerpt(of: home.logFile(of: node), lineCount: 5))
        }
        throw CommandFailure(
            "\(names) did not become ready within \(timeout.argumentText):\n" + reasons.joined(separator: "\n"))
    }
}
