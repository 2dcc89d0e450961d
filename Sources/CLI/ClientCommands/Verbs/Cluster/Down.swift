import ArgumentParser
import Foundation

struct Down: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        abstract: "Stop the local cluster.",
        discussion: """
            Stops the nodes and the Redis server that `up` started. Nodes get SIGTERM and are killed if they are still \
            running after 30s. Logs and data are kept unless you pass --wipe.
            """)

    @Flag(help: "Also delete logs and data. Backups are kept.")
    var wipe = false

    @OptionGroup var output: LocalOutput

    private static let leaveLimit = Duration.seconds(30)

    func run() async throws {
        let home = ClusterFolder()
        let state: ClusterState? = try await home.exclusively {
            guard var state = try home.load() else {
                output.say("No local cluster in \(home.path).")
                return nil
            }
            try await stopNodes(&state, home)
            try await stopRedis(&state, home)
            if wipe {
                try remove(state, home)
                output.say("Deleted logs and data in \(home.path).")
            }
            return state
        }
        if output.json { try say(encoding: LocalClusterDocument(state, in: home)) }
    }

    private func stopNodes(_ state: inout ClusterState, _ home: ClusterFolder) async throws {
        let alive = state.nodes.filter { $0.process?.isAlive == true }
        if alive.isEmpty {
            output.say("No nodes are running.")
            return
        }
        for node in alive {
            node.process?.signal(SIGTERM)
            // A stopped process meets its SIGTERM only when it goes on.
            node.process?.signal(SIGCONT)
        }
        let progress = Progress()
        let begin = ContinuousClock.now
        _ = try await eventually(within: Self.leaveLimit, every: .milliseconds(50)) {
            let remaining = alive.filter { $0.process?.isAlive == true }.map(\.name)
            if remaining.isEmpty { return true }
            let seconds = Int((ContinuousClock.now - begin).components.seconds)
            if seconds > 0, !output.json {
                await progress.show("Waiting for \(remaining.joined(separator: ", ")) to shut down (\(seconds)s)")
            }
            return false
        }
        await progress.clear()
        for var node in alive {
            guard let process = node.process else { continue }
            if process.isAlive {
                sayWarning("\(node.name) did not shut down within \(Self.leaveLimit.argumentText) and was killed")
                process.signal(SIGKILL)
                _ = try await process.awaitEnd(for: .seconds(5))
            }
            node.process = nil
            node.lastAction = ClusterState.Action(kind: .stopped, at: .now)
            state.update(node)
        }
        try home.save(state)
        output.say("Stopped \(alive.map(\.name).joined(separator: ", ")).")
    }

    private func stopRedis(_ state: inout ClusterState, _ home: ClusterFolder) async throws {
        guard let process = state.redis?.process else { return }
        if process.isAlive {
            process.signal(SIGTERM)
            process.signal(SIGCONT)
            if try await !process.awaitEnd(for: .seconds(10)) {
                process.signal(SIGKILL)
                _ = try await process.awaitEnd(for: .seconds(5))
            }
            output.say("Stopped Redis.")
        }
        state.redis?.process = nil
        try home.save(state)
    }

    /// Only what this program put there: the folder may be one that the user named.
    private func remove(_ state: ClusterState, _ home: ClusterFolder) throws {
        let files = FileManager.default
        var paths = state.nodes.map(home.folder) + [home.redisFolder, home.workFolder, home.stateFile]
        if state.isPrivate == true { paths += [home.keyFile, home.redisPasswordFile] }
        for path in paths where files.fileExists(atPath: path) { try files.removeItem(atPath: path) }
    }
}
