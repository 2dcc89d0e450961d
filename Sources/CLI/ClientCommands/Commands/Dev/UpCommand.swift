import ApusService
import ArgumentParser
import Foundation

struct UpCommand<Validator: NodeSettingsValidator>: AsyncParsableCommand {
    static var configuration: CommandConfiguration {
        CommandConfiguration(
            commandName: "up",
            abstract: "Start a local cluster, or add nodes to it.",
            discussion: """
                Starts the nodes and a Redis server on this machine. Nodes that are already running are left alone, and \
                stopped nodes are restarted. If redis-server is not installed, the nodes run without Redis.

                Data, logs and settings are stored in .cluster (or APUS_HOME), so unfinished tasks survive a restart. \
                The nodes also read the APUS_* environment variables; see `apus node --help` for all settings.
                """)
    }

    @Argument(help: "Number of nodes, from 1 to 64. (default: the current number, or 3)")
    var count: Int?

    @Option(
        help: ArgumentHelp(
            "HTTP port of the first node, or `auto` to use free ports from 8000 up. (default: the current ports, or 8000)",
            valueName: "port"))
    var ports: String?

    @Option(
        help: ArgumentHelp(
            "Assign the nodes in turn to this many failure zones. (default: the current number, or none)",
            valueName: "n"))
    var zones: Int?

    @Option(
        help: ArgumentHelp(
            "Number of tasks that each node runs concurrently. (default: 2 per CPU core)", valueName: "n"))
    var slots: String?

    @Option(
        help: ArgumentHelp(
            "When to sync the journal to disk: always, interval, interval:250ms or never. (default: always)",
            valueName: "policy"))
    var sync: String?

    @Option(
        help: ArgumentHelp(
            "Number of nodes that store each task, from 1 to 5. New clusters only. (default: 2)", valueName: "n"))
    var replicas: String?

    @Option(
        help: ArgumentHelp(
            "Unfinished tasks per node before submissions are rejected with 503. (default: 1000000)", valueName: "n"))
    var maxQueued: String?

    @Option(
        help: ArgumentHelp(
            "Approximate size of unfinished tasks per node before submissions are rejected with 503. (default: 1G)",
            valueName: "size"))
    var maxQueuedBytes: String?

    @Option(
        help: ArgumentHelp(
            "Memory limit of each node, or 0 for none. (default: a share of the container's limit)", valueName: "size"))
    var maxMemory: String?

    @Option(
        help: ArgumentHelp(
            "What to do when the quorum is lost: survive (continue without nodes that have exited) or stop. (default: survive)",
            valueName: "policy"))
    var onPartition: String?

    @Option(
        help: ArgumentHelp(
            "Addresses that `http` tasks and webhooks may connect to: public, private or any. (default: private)",
            valueName: "scope"))
    var outbound: String?

    @Option(help: ArgumentHelp("Cluster name. New clusters only. (default: local-XXXX)", valueName: "name"))
    var cluster: String?

    @Flag(
        name: .customLong("private"),
        help: "Require authentication, to keep other users of this machine out. New clusters only.")
    var isPrivate = false

    @Flag(help: "Accept Amazon SQS clients, on port 9324 for the first node and the following ports for the others.")
    var sqs = false

    @OptionGroup var output: LocalOutput

    @OptionGroup var aliases: UpAliasOptions

    /// The allowed number of nodes in a local cluster.
    private static var countRange: ClosedRange<Int> { 1...64 }
    private static var readyTimeout: Duration { .seconds(60) }
    private static var healthTimeout: Duration { .seconds(5) }

    /// The parsed value of `--ports`. Nil if the option was not given.
    private var portChoice: PortChoice? {
        get throws {
            guard let ports else { return nil }
            guard let choice = PortChoice(argument: ports) else {
                throw CommandFailure("--ports: invalid value `\(ports)`; expected `auto` or a port from 1024 to 64999")
            }
            return choice
        }
    }

    /// The node settings from the command line, which `up` saves and passes to each node. They are validated here, so
    /// that a mistake is reported once instead of in every node's log.
    ///
    /// The names and values use the form that earlier releases accept, because an earlier release may later start the
    /// nodes from the saved settings.
    var nodeSettings: [String: String] {
        get throws {
            let options: [String: String?] = [
                "slots": slots, "sync": sync, "replicas": replicas, "max-queued": maxQueued,
                "max-queued-bytes": maxQueuedBytes, "on-partition": onPartition, "outbound": outbound,
                "max-memory": maxMemory, "copies": aliases.copies, "on-split": aliases.onSplit,
            ]
            do {
                return try Validator.backwardCompatibleSettings(from: options.compactMapValues { $0 })
            } catch {
                throw CommandFailure("\(error)")
            }
        }
    }

    func run() async throws {
        let home = LocalClusterDirectory()
        let state = try await home.withLock { try await startCluster(in: home) }
        try await waitUntilHealthy(state)
        if output.json { return try printJSON(encoding: LocalClusterDocument(state, in: home)) }
        printOutput("")
        try await StatusCommand.printStatusOnce(
            using: ClusterClient(nodes: state.nodes.map(\.url)), localCluster: state)
    }

    /// Waits briefly until the cluster is healthy, which requires that new nodes have their secondaries. Returns
    /// after the timeout even if the cluster is still degraded.
    private func waitUntilHealthy(_ state: LocalClusterState) async throws {
        let running = state.nodes.filter { $0.processStatus == .running }
        let client = ClusterClient(nodes: running.map(\.url))
        _ = try await pollUntil(within: Self.healthTimeout, every: .milliseconds(50)) {
            guard let document = try await StatusCommand.fetchClusterDocument(using: client) else { return false }
            return document.isHealthy && document.members.count { $0.state == "alive" } >= running.count
        }
    }

    private func waitIfStopping(_ node: LocalClusterState.Node) async throws {
        guard await !ClusterClient.isNodeReady(at: node.url) else { return }
        guard let reason = await ClusterClient.fetchNotReadyReason(from: node.url) else {
            // A node closes its HTTP port shortly before it exits.
            _ = try await node.process?.waitForExit(within: .seconds(2))
            return
        }
        guard reason.hasSuffix(MessageText.shutdownSuffix) else { return }
        output.printMessage("Waiting for \(node.name) to stop.")
        guard try await node.process?.waitForExit(within: .seconds(35)) == false else { return }
        throw CommandFailure("\(node.name) is still shutting down; run `\(programName) restart \(node.index)`")
    }

    private func startCluster(in home: LocalClusterDirectory) async throws -> LocalClusterState {
        var state = try home.loadState() ?? LocalClusterState(cluster: Self.randomClusterName())
        let nodeCount = count ?? (state.nodes.isEmpty ? 3 : state.nodes.count)
        guard Self.countRange.contains(nodeCount) else {
            throw CommandFailure(
                "invalid number of nodes `\(nodeCount)`; expected \(Self.countRange.lowerBound) to \(Self.countRange.upperBound)"
            )
        }
        let settings = try nodeSettings
        let requestedPorts = try portChoice
        let ports = requestedPorts ?? .inferred(from: state.nodes)
        for node in state.nodes where node.processStatus == .running { try await waitIfStopping(node) }
        try applyClusterOptions(to: &state, in: home)
        let nodes = try LocalNodeLauncher(home: home)
        var planned = state
        var nodesToStart: [LocalClusterState.Node] = []
        var running: [String] = []
        for index in 1...max(nodeCount, state.nodes.last?.index ?? 0) {
            if var node = planned.node(number: index) {
                switch node.processStatus {
                case .running: running.append(node.name)
                case .paused:
                    output.printMessage("\(node.name) is paused. Run `\(programName) resume \(index)` to resume it.")
                case .killed, .stopped, .exited:
                    try nodes.reassignPortsIfNeeded(
                        of: &node, in: planned, ports: ports, isChosenByUser: requestedPorts != nil)
                    output.printMessage("Restarting \(node.name) (\(node.processStatus.displayText(at: .now))).")
                    planned.insertOrReplace(node)
                    nodesToStart.append(node)
                }
            } else {
                let node = try nodes.makeNode(number: index, in: planned, ports: ports)
                planned.insertOrReplace(node)
                nodesToStart.append(node)
            }
        }
        if !running.isEmpty { output.printMessage("Already running: \(running.joined(separator: ", ")).") }
        warnAboutIgnoredSettings(settings, of: state.nodes)
        if let count, count < running.count {
            output.printMessage(
                "`up` does not stop nodes. Use `\(programName) dismiss` to remove one, or `\(programName) down` to stop all."
            )
        }

        if sqs || state.nodes.contains(where: { $0.sqsPort != nil }) {
            for index in nodesToStart.indices {
                try nodes.assignSQSPort(to: &nodesToStart[index], in: planned, ports: ports)
                planned.insertOrReplace(nodesToStart[index])
            }
        }
        // Start Redis only now that every node has its ports, so that a port conflict fails the command before any
        // process has started.
        output.printMessage(try await LocalRedis(home: home).startIfNeededAndDescribe(updating: &planned))
        if try home.createWebhookSecretIfMissing() {
            output.printMessage("Created a webhook signing secret in \(home.secretsFile).")
        }
        for index in nodesToStart.indices {
            if !settings.isEmpty {
                nodesToStart[index].settings = (nodesToStart[index].settings ?? [:]).merging(settings) { $1 }
            }
            try nodes.start(&nodesToStart[index], in: planned)
            planned.insertOrReplace(nodesToStart[index])
            try home.save(planned)
        }
        if !nodesToStart.isEmpty { try await waitUntilReady(nodesToStart, launcher: nodes) }
        let endpoints = planned.nodes.compactMap(\.sqsPort).map { "http://127.0.0.1:\($0)" }
        if !endpoints.isEmpty { output.printMessage("SQS endpoints: \(endpoints.joined(separator: ", "))") }
        return planned
    }

    /// Applies the options that describe the whole cluster. Repeating an option with its current value is always allowed.
    private func applyClusterOptions(to state: inout LocalClusterState, in home: LocalClusterDirectory) throws {
        if let zones, zones != state.zoneCount {
            guard Self.countRange.contains(zones) else {
                throw CommandFailure("--zones: invalid value `\(zones)`; expected 1 to \(Self.countRange.upperBound)")
            }
            if let node = state.nodes.first(where: { $0.process?.isAlive == true }) {
                throw CommandFailure(
                    "\(node.name) is running without --zones \(zones); run `\(programName) down` first, which keeps all tasks"
                )
            }
            state.zoneCount = zones
        }
        func existingClusterError(problem: String) -> CommandFailure {
            CommandFailure("\(problem); delete the cluster in \(home.path) with `apus down --wipe` first")
        }
        if let cluster {
            guard state.nodes.isEmpty || state.cluster == cluster else {
                throw existingClusterError(problem: "cannot rename the existing cluster \(state.cluster)")
            }
            state.cluster = cluster
        }
        let replicas = LocalNodeSetting.replicas
        if let requested = try nodeSettings[replicas.releasedKey], let first = state.nodes.first {
            let current = first.settings?[replicas.releasedKey] ?? replicas.environmentValue ?? "2"
            guard Int(requested) == Int(current) else {
                throw existingClusterError(
                    problem:
                        "cannot change the number of replicas of an existing cluster from \(current) to \(requested)")
            }
        }
        if isPrivate, state.isPrivate != true {
            guard state.nodes.isEmpty, state.redis == nil else {
                throw existingClusterError(problem: "cannot add --private to an existing cluster")
            }
            try home.setUpPrivateCluster()
            state.isPrivate = true
            output.printMessage(
                "Access is limited to users who can read \(home.keyFile). Create API tokens for programs with "
                    + "`\(programName) tokens create`.")
        }

        if sqs, let node = state.nodes.first(where: { $0.sqsPort == nil && $0.process?.isAlive == true }) {
            throw CommandFailure(
                "\(node.name) is running without --sqs; run `\(programName) down` first, which keeps all tasks")
        }
    }

    /// Warns about options that have no effect on a node because it is already running.
    private func warnAboutIgnoredSettings(_ settings: [String: String], of nodes: [LocalClusterState.Node]) {
        let unchanged = nodes.filter { node in
            node.process?.isAlive == true
                && settings.contains { $0 != LocalNodeSetting.replicas.releasedKey && node.settings?[$0] != $1 }
        }
        guard !unchanged.isEmpty else { return }
        output.printMessage(
            "The new settings do not apply to \(unchanged.map(\.name).joined(separator: ", ")). To change running "
                + "nodes, run `\(programName) down` first, which keeps all tasks.")
    }

    /// Generates a random cluster name. A new local cluster may reuse the ports of another cluster's dead nodes, and so
    /// receive that cluster's messages. Until both clusters have cluster IDs, only their different names keep them
    /// apart.
    private static func randomClusterName() -> String {
        let digits = String(UInt16.random(in: .min ... .max), radix: 16)
        return "local-" + String(repeating: "0", count: 4 - digits.count) + digits
    }

    private func waitUntilReady(_ nodesToStart: [LocalClusterState.Node], launcher nodes: LocalNodeLauncher)
        async throws
    {
        let progress = ProgressLine()
        let startTime = ContinuousClock.now
        try await nodes.waitUntilReady(nodesToStart, within: Self.readyTimeout) { [json = output.json] ready in
            if !json { await progress.show("Starting nodes: \(ready) of \(nodesToStart.count) ready") }
        }
        await progress.clear()
        let names = nodesToStart.map { "\($0.name) \($0.url)" }.joined(separator: ", ")
        output.printMessage(
            "\(pluralize(nodesToStart.count, "node")) ready after \(formatDuration(ContinuousClock.now - startTime)): \(names)"
        )
    }
}

/// Options that accept the former names of `up`'s settings, so that existing scripts keep working.
struct UpAliasOptions: ParsableArguments {
    @Option(help: LocalNodeSetting.replicas.aliasHelp)
    var copies: String?

    @Option(help: LocalNodeSetting.onPartition.aliasHelp)
    var onSplit: String?
}
