import Foundation

/// Kills, pauses, resumes and restarts local nodes by number. It acts only on processes in the state file, and records
/// each action there.
struct LocalFaultInjector {
    let home: LocalClusterDirectory

    /// Sends SIGKILL and waits for the process to exit. Returns the node and the time at which the signal was sent.
    func killNode(number: Int) async throws -> (node: LocalClusterState.Node, at: Date) {
        try await modifyAndSaveNode(number: number) { node in
            guard let process = node.process, process.sendSignal(SIGKILL) else { throw Self.notRunningError(node) }
            let at = Date.now
            guard try await process.waitForExit(within: .seconds(5)) else {
                throw CommandFailure("\(node.name) (PID \(process.pid)) is still running 5s after SIGKILL")
            }
            node.lastAction = LocalClusterState.Action(kind: .killed, at: at)
            return (node, at)
        }
    }

    /// Suspends the node's process with SIGSTOP.
    func pauseNode(number: Int) async throws -> LocalClusterState.Node {
        try await modifyAndSaveNode(number: number) { node in
            if case .paused = node.processStatus { throw CommandFailure("\(node.name) is already paused") }
            guard let process = node.process, process.sendSignal(SIGSTOP) else { throw Self.notRunningError(node) }
            node.lastAction = LocalClusterState.Action(kind: .paused, at: .now)
            return node
        }
    }

    /// Resumes the node's process with SIGCONT. Returns the node and the time at which it was paused, which is nil if
    /// another program paused it.
    func resumeNode(number: Int) async throws -> (node: LocalClusterState.Node, since: Date?) {
        try await modifyAndSaveNode(number: number) { node in
            guard case .paused(let since) = node.processStatus, node.process?.sendSignal(SIGCONT) == true else {
                throw CommandFailure("\(node.name) is not paused (\(node.processStatus.displayText(at: .now)))")
            }
            node.lastAction = nil
            return (node, since)
        }
    }

    /// Starts a node that is not running, with its previous directory and ports.
    func startNode(number: Int) async throws -> LocalClusterState.Node {
        try await home.withLock {
            var state = try home.requireState()
            var node = try home.requireNode(number: number, in: state)
            guard node.process?.isAlive != true else { throw CommandFailure("\(node.name) is already running") }
            let nodes = try LocalNodeLauncher(home: home)
            try nodes.reassignPortsIfNeeded(of: &node, in: state, ports: .defaultPorts)
            try nodes.start(&node, in: state)
            state.insertOrReplace(node)
            try home.save(state)
            return node
        }
    }

    private func modifyAndSaveNode<Result>(
        number: Int, _ body: (inout LocalClusterState.Node) async throws -> Result
    ) async throws -> Result {
        try await home.withLock {
            var state = try home.requireState()
            var node = try home.requireNode(number: number, in: state)
            let result = try await body(&node)
            state.insertOrReplace(node)
            try home.save(state)
            return result
        }
    }

    private static func notRunningError(_ node: LocalClusterState.Node) -> CommandFailure {
        CommandFailure("\(node.name) is not running (\(node.processStatus.displayText(at: .now)))")
    }
}
