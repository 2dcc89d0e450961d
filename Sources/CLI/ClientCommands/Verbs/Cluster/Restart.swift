import ArgumentParser
import Foundation

struct Restart: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        abstract: "Restart a local node, or start a stopped one.",
        discussion: "A running node gets SIGTERM and is killed if it is still running after 30s.")

    @Argument(help: "Node number or name: 2 or node-2.")
    var index: LocalNodeIndex

    @OptionGroup var output: LocalOutput

    private static let leaveLimit = Duration.seconds(30)
    private static let readyLimit = Duration.seconds(60)
    /// A node that needs others to go on says so by then.
    private static let aloneLimit = Duration.seconds(3)

    func run() async throws {
        let home = ClusterFolder()
        try await home.exclusively {
            var state = try home.require()
            var node = try home.require(index.number, in: state)
            let nodes = try LocalNodes(home: home)
            try await leave(&node)
            state.update(node)
            try home.save(state)

            try nodes.mendPorts(of: &node, in: state, ports: .standard)
            output.say(try await LocalRedis(home: home).ensure(in: &state))
            try nodes.start(&node, in: state)
            state.update(node)
            try home.save(state)
            let started = "Started \(node.name) (PID \(node.process?.pid ?? 0))"
            let begin = ContinuousClock.now
            let isAlone = 2 * state.nodes.count { $0.condition == .running } <= state.nodes.count
            do {
                // Dropped: no error comes here.
                try await nodes.awaitReady([node], within: isAlone ? Self.aloneLimit : Self.readyLimit) { _ in }
            } catch  where isAlone && node.condition == .running {
                guard let reason = await ClusterClient.unreadiness(node.url) else { throw error }
                return try output.report(node, "\(started), but it is not ready: \(reason)")
            }
            try output.report(node, "\(started), ready after \(shown(ContinuousClock.now - begin)): \(node.url)")
        }
    }

    private func leave(_ node: inout ClusterState.Node) async throws {
        guard let process = node.process, process.isAlive else {
            output.say("\(node.name) was not running (\(node.condition.text(at: .now))).")
            return
        }
        let begin = ContinuousClock.now
        process.signal(SIGTERM)
        process.signal(SIGCONT)
        if try await process.awaitEnd(for: Self.leaveLimit) {
            output.say("Stopped \(node.name) in \(shown(ContinuousClock.now - begin)).")
        } else {
            process.signal(SIGKILL)
            _ = try await process.awaitEnd(for: .seconds(5))
            sayWarning("\(node.name) did not shut down within \(Self.leaveLimit.argumentText) and was killed")
        }
        node.lastAction = ClusterState.Action(kind: .stopped, at: .now)
    }
}
