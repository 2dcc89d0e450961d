import ArgumentParser
import Foundation

struct Up<Validator: NodeSettingsValidator>: AsyncParsableCommand {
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

    @OptionGroup var output: LocalOutput

    @OptionGroup var aliases: UpAliasOptions

    /// How many nodes one machine is asked to run.
    private static var countRange: ClosedRange<Int> { 1...64 }
    private static var readyLimit: Duration { .seconds(60) }
    private static var healthLimit: Duration { .seconds(5) }

    /// Nil: nothing is said.
    private var portChoice: PortChoice? {
        get throws {
            guard let ports else { return nil }
            guard let choice = PortChoice(argument: ports) else {
                throw CommandFailure("--ports: invalid value `\(ports)`; expected `auto` or a port from 1024 to 64999")
            }
            return choice
        }
    }

    /// The settings to save and pass to the nodes. They are validated here, so that a mistake is reported once instead of
    /// in every node's log.
    ///
    /// Names and values are in the form that released versions accept, since one of those may start the nodes.
    var nodeSettings: [String: String] {
        get throws {
            let options: [NodeSetting: String?] = [
                .slots: slots, .sync: sync, .copies: replicas, .maxQueued: maxQueued,
                .maxQueuedBytes: maxQueuedBytes, .onSplit: onPartition, .outbound: outbound,
            ]
            let flags = options.compactMapValues { $0 }
            do {
                try Validator.validate(flags, aliases: aliases.flags)
            } catch {
                throw CommandFailure("\(error)")
            }
            var settings = flags.merging(aliases.flags) { $1 }
            if let bytes = maxQueuedBytes.flatMap(ByteSize.parse) { settings[.maxQueuedBytes] = String(bytes) }
            return Dictionary(uniqueKeysWithValues: settings.map { ($0.key.releasedKey, $0.value) })
        }
    }

    func run() async throws {
        let home = ClusterFolder()
        let state = try await home.exclusively { try await start(home) }
        try await awaitHealth(state)
        if output.json { return try say(encoding: LocalClusterDocument(state, in: home)) }
        say("")
        try await Status.printOnce(ClusterClient(nodes: state.nodes.map(\.url)), local: state)
    }

    /// Gives new members a moment to get their backups. What is not well after it is shown as it is.
    private func awaitHealth(_ state: ClusterState) async throws {
        let running = state.nodes.filter { $0.condition == .running }
        let client = ClusterClient(nodes: running.map(\.url))
        _ = try await eventually(within: Self.healthLimit, every: .milliseconds(50)) {
            guard let document = try await Status.document(client) else { return false }
            return document.isHealthy && document.members.count { $0.state == "alive" } >= running.count
        }
    }

    private func start(_ home: ClusterFolder) async throws -> ClusterState {
        var state = try home.load() ?? ClusterState(cluster: Self.newName())
        let wanted = count ?? (state.nodes.isEmpty ? 3 : state.nodes.count)
        guard Self.countRange.contains(wanted) else {
            throw CommandFailure(
                "invalid number of nodes `\(wanted)`; expected \(Self.countRange.lowerBound) to \(Self.countRange.upperBound)"
            )
        }
        let settings = try nodeSettings
        let said = try portChoice
        let ports = said ?? .following(state.nodes)
        func existingCluster(_ problem: String) -> CommandFailure {
            CommandFailure("\(problem); delete the cluster in \(home.path) with `apus down --wipe` first")
        }
        if let cluster {
            guard state.nodes.isEmpty || state.cluster == cluster else {
                throw existingCluster("cannot rename the existing cluster \(state.cluster)")
            }
            state.cluster = cluster
        }
        guard settings[NodeSetting.copies.releasedKey] == nil || state.nodes.isEmpty else {
            throw existingCluster("cannot change the number of replicas of an existing cluster")
        }
        if isPrivate, state.isPrivate != true {
            guard state.nodes.isEmpty, state.redis == nil else {
                throw existingCluster("cannot add --private to an existing cluster")
            }
            try home.makePrivate()
            state.isPrivate = true
            output.say(
                "Access is limited to users who can read \(home.keyFile). Create API tokens for programs with "
                    + "`\(calledAs) tokens create`.")
        }

        let nodes = try LocalNodes(home: home)
        var planned = state
        var fresh: [ClusterState.Node] = []
        var running: [String] = []
        for index in 1...max(wanted, state.nodes.last?.index ?? 0) {
            if var node = planned.node(index) {
                switch node.condition {
                case .running: running.append(node.name)
                case .paused: output.say("\(node.name) is paused. Run `\(calledAs) resume \(index)` to resume it.")
                case .killed, .stopped, .ended:
                    try nodes.mendPorts(of: &node, in: planned, ports: ports, isMoved: said != nil)
                    output.say("Restarting \(node.name) (\(node.condition.text(at: .now))).")
                    planned.update(node)
                    fresh.append(node)
                }
            } else {
                let node = try nodes.prepare(index, in: planned, ports: ports)
                planned.update(node)
                fresh.append(node)
            }
        }
        if !running.isEmpty { output.say("Already running: \(running.joined(separator: ", ")).") }
        if let count, count < running.count {
            output.say(
                "`up` does not stop nodes. Use `\(calledAs) dismiss` to remove one, or `\(calledAs) down` to stop all.")
        }

        // The ports of all are known before the first starts, so that a port that is taken starts nothing at all.
        output.say(try await LocalRedis(home: home).ensure(in: &planned))
        if try home.ensureSecrets() { output.say("Created a webhook signing secret in \(home.secretsFile).") }
        for index in fresh.indices {
            if !settings.isEmpty { fresh[index].settings = (fresh[index].settings ?? [:]).merging(settings) { $1 } }
            try nodes.start(&fresh[index], in: planned)
            planned.update(fresh[index])
            try home.save(planned)
        }
        if !fresh.isEmpty { try await awaitReady(fresh, nodes) }
        return planned
    }

    /// Two clusters of one machine are told apart before either has an id: one may get the ports of the other's dead nodes.
    private static func newName() -> String {
        let digits = String(UInt16.random(in: .min ... .max), radix: 16)
        return "local-" + String(repeating: "0", count: 4 - digits.count) + digits
    }

    private func awaitReady(_ fresh: [ClusterState.Node], _ nodes: LocalNodes) async throws {
        let progress = Progress()
        let begin = ContinuousClock.now
        try await nodes.awaitReady(fresh, within: Self.readyLimit) { [json = output.json] ready in
            if !json { await progress.show("Starting nodes: \(ready) of \(fresh.count) ready") }
        }
        await progress.clear()
        let names = fresh.map { "\($0.name) \($0.url)" }.joined(separator: ", ")
        output.say("\(counted(fresh.count, "node")) ready after \(shown(ContinuousClock.now - begin)): \(names)")
    }
}

/// The former names of `up`'s settings.
struct UpAliasOptions: ParsableArguments {
    @Option(help: NodeSetting.copies.aliasHelp)
    var copies: String?

    @Option(help: NodeSetting.onSplit.aliasHelp)
    var onSplit: String?

    var flags: [NodeSetting: String] {
        let options: [NodeSetting: String?] = [.copies: copies, .onSplit: onSplit]
        return options.compactMapValues { $0 }
    }
}
