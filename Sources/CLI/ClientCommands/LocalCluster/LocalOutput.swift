import ArgumentParser

/// The `--json` flag of the commands that manage the local cluster.
struct LocalOutput: ParsableArguments {
    @Flag(help: "Print the result as JSON.")
    var json = false

    /// Prints a human-readable line. With `--json` the line is omitted, so that standard output holds a single
    /// document.
    func printMessage(_ line: String) { if !json { ApusClientCommands.printOutput(line) } }

    /// Prints the message, or with `--json` the state of the node.
    func printNodeState(_ node: LocalClusterState.Node, orMessage message: String) throws {
        if json {
            try ApusClientCommands.printJSON(encoding: LocalNodeDocument(node))
        } else {
            ApusClientCommands.printOutput(message)
        }
    }
}

/// The `--json` output of `kill`, `pause`, `resume` and `restart`.
struct LocalNodeDocument: Encodable {
    var name: String
    var url: String
    /// The process status: `running`, `paused`, `killed`, `stopped` or `exited`.
    var state: String
    var pid: Int32?

    init(_ node: LocalClusterState.Node) {
        name = node.name
        url = node.url
        pid = node.process?.pid
        switch (node.processStatus, node.lastAction?.kind) {
        // SIGSTOP takes effect asynchronously, so a node that was just paused may still appear to run.
        case (.running, .paused), (.paused, _): state = "paused"
        case (.running, _): state = "running"
        case (.killed, _): state = "killed"
        case (.stopped, _): state = "stopped"
        case (.exited, _): state = "exited"
        }
    }
}

/// The `--json` output of `up` and `down`.
struct LocalClusterDocument: Encodable {
    /// The cluster name. Nil if no cluster was ever started in the directory.
    var name: String?
    var directory: String
    var nodes: [LocalNodeDocument]
    /// The port of the cluster's Redis server. Nil unless Redis is running.
    var redisPort: UInt16?

    init(_ state: LocalClusterState?, in home: LocalClusterDirectory) {
        name = state?.cluster
        directory = home.path
        nodes = (state?.nodes ?? []).map(LocalNodeDocument.init)
        redisPort = state?.redis?.process?.isAlive == true ? state?.redis?.port : nil
    }
}
