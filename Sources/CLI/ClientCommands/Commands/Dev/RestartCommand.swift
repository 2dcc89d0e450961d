import ArgumentParser
import Foundation

struct RestartCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "restart", abstract: "Restart a local node, or start a stopped one.",
        discussion: "A running node shuts down gracefully, and is killed if it is still running after 30s.")

    @Argument(help: "Node number or name: 2 or node-2.")
    var index: LocalNodeIndex

    @OptionGroup var output: LocalOutput

    private static let shutdownTimeout = Duration.seconds(30)
    private static let readyTimeout = Duration.seconds(60)
    /// How long to wait for the node to become ready if too few nodes are running for a quorum. The wait is short,
    /// because it only gives the node time to report why it is not ready.
    private static let minorityReadyTimeout = Duration.seconds(3)

    func run() async throws {
        let home = LocalClusterDirectory()
        try await home.withLock {
            var state = try home.requireState()
            var node = try home.requireNode(number: index.number, in: state)
            let nodes = try LocalNodeLauncher(home: home)
            try await stopNode(&node)
            state.insertOrReplace(node)
            try home.save(state)

            try nodes.reassignPortsIfNeeded(of: &node, in: state, ports: .defaultPorts)
            output.printMessage(try await LocalRedis(home: home).startIfNeededAndDescribe(updating: &state))
            try nodes.start(&node, in: state)
            state.insertOrReplace(node)
            try home.save(state)
            let started = "Started \(node.name) (PID \(node.process?.pid ?? 0))"
            let startTime = ContinuousClock.now
            let isMinority = 2 * state.nodes.count { $0.processStatus == .running } <= state.nodes.count
            do {
                try await nodes.waitUntilReady(
                    [node], within: isMinority ? Self.minorityReadyTimeout : Self.readyTimeout
                ) { _ in }  // Dropped: the ready-node count; no progress is shown.
            } catch  where isMinority && node.processStatus == .running {
                guard let reason = await ClusterClient.fetchNotReadyReason(from: node.url) else { throw error }
                return try output.printNodeState(node, orMessage: "\(started), but it is not ready: \(reason)")
            }
            try output.printNodeState(
                node,
                orMessage: "\(started), ready after \(formatDuration(ContinuousClock.now - startTime)): \(node.url)")
        }
    }

    private func stopNode(_ node: inout LocalClusterState.Node) async throws {
        guard let process = node.process, process.isAlive else {
            output.printMessage("\(node.name) was not running (\(node.processStatus.displayText(at: .now))).")
            return
        }
        let startTime = ContinuousClock.now
        process.requestNodeShutdown()
        if try await process.waitForExit(within: Self.shutdownTimeout) {
            output.printMessage("Stopped \(node.name) in \(formatDuration(ContinuousClock.now - startTime)).")
        } else {
            process.sendSignal(SIGKILL)
            _ = try await process.waitForExit(within: .seconds(5))
            printWarning("\(node.name) did not shut down within \(Self.shutdownTimeout.argumentText) and was killed")
        }
        node.lastAction = LocalClusterState.Action(kind: .stopped, at: .now)
    }
}
