import ApusNodeCore
import ApusPrimitives
import ApusTaskLedger
import ApusViews

/// The drills that test where the cluster keeps its replicas, voters and owners.
struct PlacementDrills {
    private static let tasksPerNode = 24
    /// The largest backlog that a node may own or store, as a multiple of the average.
    private static let imbalanceLimit = 1.5

    let cluster: DrillCluster
    private var now: Instant { cluster.world.now }

    /// Every task must be available again within 20 s, and the remaining nodes must accept new tasks.
    func loseOneZone() throws(Violation) {
        var missing = try cluster.submitBacklog(2, toEachOf: cluster.nodes, delay: DrillCluster.backlogDelay)
        let domain = cluster.pickNode().failureDomain
        let survivors = cluster.nodes.filter { $0.failureDomain != domain }
        for node in cluster.nodes where node.failureDomain == domain { cluster.takeDown(node) }
        try cluster.expect(.zoneLossFatal, by: now + .seconds(20)) { () throws(Violation) in
            while let id = missing.last {
                guard try cluster.isAvailable(id, at: survivors[missing.count % survivors.count]) else {
                    return "\(id) is unavailable"
                }
                missing.removeLast()
            }
            return try cluster.serviceProblem(at: survivors, replicas: 2)
        }
    }

    /// The backlog must be balanced within a minute, by one move at a time, and then nothing may move.
    func restartEachNode() throws(Violation) {
        _ = try cluster.submitBacklog(Self.tasksPerNode, toEachOf: cluster.nodes, delay: DrillCluster.backlogDelay)
        for node in cluster.nodes.shuffled(using: &cluster.random) { try restart(node) }
        let restartedAt = now
        try cluster.run(for: .seconds(60))
        try cluster.expect(.unbalanced, by: now, noProblem: balanceProblem)
        try cluster.expect(.zoneLossFatal, by: now) { cluster.placement.spreadProblem }
        let settledAt = now
        try cluster.run(for: .seconds(35))
        try cluster.expect(.needlessMove, by: now) {
            cluster.placement.describeConcurrentMoves(since: restartedAt)
                ?? cluster.placement.describeMove(since: settledAt)
        }
    }

    /// Stops a node gracefully or kills it, starts it again, and waits until all ledgers have their replicas.
    private func restart(_ node: SimulatedNode) throws(Violation) {
        let groundTruth = cluster.groundTruth
        cluster.log("node \(node.index) restarts")
        groundTruth.machines[node.index].isOutOfService = true
        groundTruth.recordFaultStart(onNodes: [node.index])
        if cluster.random.drawBool(percent: 75) { node.leave() } else { node.crash(.kill) }
        try cluster.expect(.notBackInService, by: now + .seconds(30)) {
            node.isUp ? "node \(node.index) has not exited" : nil
        }
        try cluster.run(for: cluster.drawDuration(milliseconds: 0...3000))
        node.start()
        groundTruth.machines[node.index].isOutOfService = false
        groundTruth.recordFaultEnd(onNodes: [node.index])
        try cluster.expect(.notBackInService, by: now + .seconds(30)) {
            guard node.inspect(\.mayStart) == true, node.inspect(\.view) == groundTruth.view else {
                return "node \(node.index) has not rejoined"
            }
            return cluster.placement.serviceProblem
        }
    }

    private func balanceProblem() -> String? {
        func backlogs(in copies: (NodeCore) -> [LedgerCopy]) -> [Int] {
            cluster.nodes.map { $0.inspect { copies($0).reduce(0) { $0 + $1.state.usage.unfinishedCount } } ?? 0 }
        }
        func limit(for backlogs: [Int]) -> Int {
            Int(Self.imbalanceLimit * Double(backlogs.reduce(0, +)) / Double(backlogs.count))
        }
        let (owned, stored) = (backlogs { $0.servedLedgers.map(\.copy) }, backlogs(in: \.allCopies))
        if owned.contains(where: { $0 > limit(for: owned) }) { return "the nodes own \(owned) tasks" }
        let storedLimit = max(limit(for: stored), unavoidableReplicasPerNode * Self.tasksPerNode)
        return stored.contains { $0 > storedLimit } ? "the nodes store \(stored) tasks" : nil
    }

    /// The number of backlogs that some node has to store, because spreading the replicas burdens the nodes of small zones.
    private var unavoidableReplicasPerNode: Int {
        let sizes = Dictionary(grouping: cluster.nodes, by: \.failureDomain).values.map(\.count)
        let backlogs = cluster.nodes.count
        return (1..<backlogs).first { perNode in
            sizes.reduce(0) { $0 + min(backlogs, $1 * perNode) } >= backlogs * min(cluster.copies, sizes.count)
        } ?? backlogs
    }
}
