import ApusNodeCore
import ApusPrimitives
import ApusTaskLedger
import ApusViews

/// Routine maintenance of a cluster that holds data. Without faults, no graceful operation may lose a task.
struct AgingDrills {
    /// The tasks whose payloads make a copy outlast `shortStopTimeout` on a throttled network.
    private static let slowBacklog = (tasks: 140, payloadBytes: 44_000)
    private static let shortStopTimeout = Duration.seconds(3)

    let cluster: DrillCluster

    private var now: Instant { cluster.world.now }

    /// Gives a new cluster a history: restarts and replacements, between which it accepts keyed tasks that stay until
    /// `dueAt`. A cluster with small limits is nearly full afterwards.
    func age(rounds: Int, withTasksDueAt dueAt: Instant) throws(Violation) {
        let settings = cluster.world.settings
        let reservedBytes = (settings.memoryBudget?.admissionBytes ?? 0) / 4
        let tasksPerRound = min(settings.memoryBytes == nil ? 12 : 60, settings.maxQueued * 3 / 4 / rounds)
        for _ in 0..<rounds {
            for _ in 0..<tasksPerRound / 4 where cluster.freeMemoryBytes > reservedBytes {
                _ = try cluster.submit(
                    4, to: cluster.pickNode(), delay: max(.zero, dueAt - now), hasKeys: settings.maxKeyBytes == nil,
                    within: .seconds(10))
            }
            try stopAndStart(
                cluster.pickNode(), replacesDisk: cluster.random.drawBool(percent: 50), timeout: .seconds(25))
            try cluster.expect(.notBackInService, by: now + .seconds(60)) { cluster.placement.serviceProblem }
        }
    }

    /// Replaces the nodes that hold a backlog one after the other, without waiting for its re-replication.
    func replaceNodesWithBacklog() throws(Violation) {
        let settings = cluster.world.settings
        let isThrottled = settings.memoryBytes == nil && settings.maxQueued > 2 * Self.slowBacklog.tasks
        let owner = cluster.pickNode()
        var tasks: [TaskID] = []
        for _ in 0..<(isThrottled ? Self.slowBacklog.tasks / 20 : 1) {
            tasks += try cluster.submitBacklog(
                20, toEachOf: [owner], delay: DrillCluster.backlogDelay,
                paddingBytes: isThrottled ? Self.slowBacklog.payloadBytes : 0)
        }
        if isThrottled { cluster.world.network.streamBytesPerSecond = 1_200_000 }
        for _ in 0..<3 {
            guard let index = tasks.first.flatMap(cluster.groundTruth.ownerNodeIndex) else { break }
            try stopAndStart(
                cluster.world.nodes[index], replacesDisk: true,
                timeout: isThrottled ? Self.shortStopTimeout : .seconds(25))
        }
        cluster.world.network.streamBytesPerSecond = nil
        try cluster.expect(.lostWithoutFault, by: now + .seconds(30)) { () throws(Violation) in
            for id in tasks.suffix(3) where try !cluster.isAvailable(id, at: owner) { return "\(id) is unavailable" }
            return nil
        }
    }

    /// Without Redis, a node with an empty disk knows only its seeds, which may all have left the cluster.
    private func canFindClusterWithEmptyDisk(_ node: SimulatedNode) -> Bool {
        cluster.world.settings.hasRedis || cluster.nodes.contains { $0 !== node && node.seeds.contains($0.gossip) }
    }

    /// Stops a node gracefully, and returns once it has rejoined and votes as before.
    private func stopAndStart(_ node: SimulatedNode, replacesDisk: Bool, timeout: Duration) throws(Violation) {
        let groundTruth = cluster.groundTruth
        cluster.log("node \(node.index) is \(replacesDisk ? "replaced" : "restarted")")
        groundTruth.machines[node.index].isOutOfService = true
        groundTruth.recordFaultStart(onNodes: [node.index])
        node.leave(within: timeout)
        try cluster.expect(.notBackInService, by: now + .seconds(180)) {
            node.isUp ? "node \(node.index) has not exited" : nil
        }
        // The checkers learn of the newest view a moment later.
        try cluster.expect(.lostWithoutFault, by: now + .milliseconds(500)) {
            node.handoverFailure
                ?? groundTruth.ledgersWithLastIntactReplica(onNode: node.index).first.map {
                    "node \(node.index) exited with the last replica of \($0)"
                }
        }
        if replacesDisk, groundTruth.hasQuorum(withoutNode: node.index), canFindClusterWithEmptyDisk(node),
            groundTruth.doesSeedMajorityKnowCluster(withoutNode: node.index)
        {
            node.loseDisk()
            groundTruth.recordStoreLoss(onNode: node.index, includingVoterState: true)
        }
        node.start()
        groundTruth.machines[node.index].isOutOfService = false
        groundTruth.recordFaultEnd(onNodes: [node.index])
        try cluster.expect(.notBackInService, by: now + .seconds(60)) {
            node.inspect(\.mayStart) == true && node.inspect(\.view) == groundTruth.view
                ? nil : "node \(node.index) has not rejoined"
        }
    }
}
