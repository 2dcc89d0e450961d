import ArgumentParser
import Foundation

struct DownCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "down", abstract: "Stop the local cluster.",
        discussion: """
            Stops the nodes and the Redis server that `up` started. Nodes shut down gracefully, and are killed if they \
            are still running after 30s. Logs and data are kept unless you pass --wipe.
            """)

    @Flag(help: "Also delete logs and data. Backups are kept.")
    var wipe = false

    @OptionGroup var output: LocalOutput

    private static let shutdownTimeout = Duration.seconds(30)

    func run() async throws {
        let home = LocalClusterDirectory()
        let state: LocalClusterState? = try await home.withLock {
            guard var state = try home.loadState() else {
                output.printMessage("No local cluster in \(home.path).")
                return nil
            }
            try await stopNodes(&state, in: home)
            try await stopRedis(&state, in: home)
            if wipe {
                try deleteClusterFiles(of: state, in: home)
                output.printMessage("Deleted logs and data in \(home.path).")
            }
            return state
        }
        if output.json { try printJSON(encoding: LocalClusterDocument(state, in: home)) }
    }

    private func stopNodes(_ state: inout LocalClusterState, in home: LocalClusterDirectory) async throws {
        let alive = state.nodes.filter { $0.process?.isAlive == true }
        if alive.isEmpty {
            output.printMessage("No nodes are running.")
            return
        }
        for node in alive { node.process?.requestNodeShutdown() }
        let progress = ProgressLine()
        let startTime = ContinuousClock.now
        _ = try await pollUntil(within: Self.shutdownTimeout, every: .milliseconds(50)) {
            let remaining = alive.filter { $0.process?.isAlive == true }.map(\.name)
            if remaining.isEmpty { return true }
            let seconds = Int((ContinuousClock.now - startTime).components.seconds)
            if seconds > 0, !output.json {
                await progress.show("Waiting for \(remaining.joined(separator: ", ")) to shut down (\(seconds)s)")
            }
            return false
        }
        await progress.clear()
        for var node in alive {
            guard let process = node.process else { continue }
            if process.isAlive {
                printWarning(
                    "\(node.name) did not shut down within \(Self.shutdownTimeout.argumentText) and was killed")
                process.sendSignal(SIGKILL)
                _ = try await process.waitForExit(within: .seconds(5))
            }
            node.process = nil
            node.lastAction = LocalClusterState.Action(kind: .stopped, at: .now)
            state.insertOrReplace(node)
        }
        try home.save(state)
        output.printMessage("Stopped \(alive.map(\.name).joined(separator: ", ")).")
    }

    private func stopRedis(_ state: inout LocalClusterState, in home: LocalClusterDirectory) async throws {
        guard let process = state.redis?.process else { return }
        if process.isAlive {
            process.sendSignal(SIGTERM)
            process.sendSignal(SIGCONT)
            if try await !process.waitForExit(within: .seconds(10)) {
                process.sendSignal(SIGKILL)
                _ = try await process.waitForExit(within: .seconds(5))
            }
            output.printMessage("Stopped Redis.")
        }
        state.redis?.process = nil
        try home.save(state)
    }

    /// Deletes only the files that Apus created, because the user may have chosen a directory that holds other files.
    private func deleteClusterFiles(of state: LocalClusterState, in home: LocalClusterDirectory) throws {
        let files = FileManager.default
        var paths = state.nodes.map(home.nodeDirectory) + [home.redisDirectory, home.workDirectory, home.stateFile]
        if state.isPrivate == true { paths += [home.keyFile, home.redisPasswordFile] }
        for path in paths where files.fileExists(atPath: path) { try files.removeItem(atPath: path) }
    }
}
