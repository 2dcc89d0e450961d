import ApusPrimitives

extension APICluster {
    /// Stops a node gracefully, starts it again with its own or an empty disk, and waits until it has its ledger.
    package func restartGracefully(_ nodeIndex: Int, replacingDisk: Bool = false) throws {
        let node = world.nodes[nodeIndex]
        node.leave()
        try wait(for: "the exit", upTo: .seconds(120)) { !node.isUp }
        if replacingDisk { node.loseDisk() }
        node.start()
        try wait(for: "the start") { node.isUp }
        try waitUntilReplicated()
    }

    /// Gives a cluster of three or more nodes a history of restarts and replacements, with keyed tasks that stay for a month.
    package func age(rounds: Int) throws {
        for round in 0..<rounds {
            let tasks = (0..<10).map {
                #"{"task_type": "run_number", "queue": "aged", "delay": 2592000, "ordering_key": "\#(round).\#($0)"}"#
            }
            let response = try request("POST", "/api/tasks/batch", "[\(tasks.joined(separator: ","))]")
            guard response.status == 202 else { throw Failure("aging the cluster failed: \(response.text)") }
            try restartGracefully(round % world.nodes.count, replacingDisk: round % 2 == 1)
        }
    }
}
