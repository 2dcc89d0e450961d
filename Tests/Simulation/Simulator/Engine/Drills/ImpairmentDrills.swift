import ApusPrimitives
import ApusService
import ApusViews

/// The drills in which all processes keep running, but a disk or a link is stalled or slow.
struct ImpairmentDrills {
    /// The time within which the cluster must work around the failure.
    private static let reactionLimit = Duration.seconds(20)
    /// The time within which a node must be back in service. A node waits up to 160 s if it has failed repeatedly.
    private static let returnLimit = Duration.seconds(180)

    let cluster: DrillCluster
    private var now: Instant { cluster.world.now }

    /// The node's tasks must complete under another owner, and the node must return to service afterwards.
    func stallOneDisk() throws(Violation) {
        let victim = cluster.pickNode()
        let others = cluster.nodes.filter { $0 !== victim }
        // With a long delay, the node has nothing to write until it is almost too late.
        let delay = cluster.drawDuration(milliseconds: 1000...15_000)
        let tasks = try cluster.submitBacklog(5, toEachOf: [victim], delay: delay)
        let deadline = now + Self.reactionLimit
        stallDisk(of: victim)
        try cluster.expect(.notRoutedAround, by: deadline) { () throws(Violation) in
            if tasks.contains(where: { cluster.groundTruth.ownerNodeIndex(of: $0) == victim.index }) {
                return "node \(victim.index) still owns its tasks"
            }
            return try cluster.isReady(victim)
                ? "node \(victim.index) is ready" : cluster.unfinishedProblem(among: tasks)
        }
        // An idle ledger drops a stalled secondary only when a write times out, and the nodes get their tasks in turn.
        try cluster.expect(.notRoutedAround, by: deadline + .seconds(2) * others.count) { () throws(Violation) in
            try cluster.serviceProblem(at: others, replicas: min(cluster.copies, others.count))
        }
        try cluster.run(for: cluster.drawDuration(milliseconds: 0...10_000))
        victim.disk.stall.endAll()
        try expectFullService()
    }

    /// No ledger may change its owner, although the disks stall and recover at slightly different times.
    func stallAllDisks() throws(Violation) {
        let tasks = try cluster.submitBacklog(
            3, toEachOf: cluster.nodes, delay: cluster.drawDuration(milliseconds: 0...10_000))
        let handoversBefore = cluster.groundTruth.failoverCount
        for node in cluster.nodes.shuffled(using: &cluster.random) {
            stallDisk(of: node)
            try cluster.run(for: cluster.drawDuration(milliseconds: 0...300))
        }
        try cluster.run(for: cluster.drawDuration(milliseconds: 8000...40_000))
        for node in cluster.nodes.shuffled(using: &cluster.random) {
            node.disk.stall.endAll()
            try cluster.run(for: cluster.drawDuration(milliseconds: 0...1000))
        }
        try cluster.run(for: Self.reactionLimit)
        try cluster.expect(.needlessMove, by: now) {
            let count = cluster.groundTruth.failoverCount - handoversBefore
            return count == 0 ? nil : "a stall of all disks caused \(count) handovers"
        }
        try expectFullService()
        try cluster.expect(.notBackInService, by: now + .seconds(5)) { cluster.unfinishedProblem(among: tasks) }
    }

    /// The replica must move to a healthy node, and stay there.
    func slowDownSecondary() throws(Violation) {
        // The owner may still be avoiding the only healthy node.
        if cluster.hadFaults { try cluster.run(for: PlacementChecker.longestAvoidance) }
        let owner = cluster.pickNode()
        let holders = try cluster.submit(1, to: owner).accepted.first?.holders ?? []
        guard holders.count > 1, let victim = cluster.nodes.first(where: { $0.name == holders.last }) else {
            throw Violation(.notBackInService, "node \(owner.index) stored a task on \(holders)", at: now)
        }
        // A disk is slow from 200 ms and three times the owner's mean on, plus the allowance for a slow network.
        let (path, disk) = (cluster.world.settings.network.path, cluster.world.settings.disk)
        let latency =
            max(.milliseconds(cluster.random.drawLogUniform(in: 230...1600)), (disk.syncLatency + disk.jitter) * 4)
            + (path.latency + path.jitter) * 8
        cluster.log("node \(victim.index), a secondary of node \(owner.index), takes \(latency) to sync")
        cluster.groundTruth.machines[victim.index].activeDiskFaults += 1
        victim.disk.settings.syncLatency = latency
        func replicaProblem() throws(Violation) -> String? {
            let holders = try cluster.submit(1, to: owner).accepted.first?.holders ?? []
            return holders.count >= cluster.copies && !holders.contains(victim.name)
                ? nil : "node \(owner.index) stored a task on \(holders)"
        }
        try cluster.expect(.notRoutedAround, by: now + Self.reactionLimit, noProblem: replicaProblem)
        for _ in 0..<20 {
            try cluster.run(for: .seconds(2))
            try cluster.expect(.needlessMove, by: now, noProblem: replicaProblem)
        }
    }

    /// The other nodes must replicate among themselves and run the node's tasks, and the node must reject submissions at once.
    func dropLargePackets() throws(Violation) {
        let victim = cluster.pickNode()
        let others = cluster.nodes.filter { $0 !== victim }
        let (network, bytes) = (cluster.world.network, 2 * VirtualNetwork.smallPacketBytes)
        let tasks = try cluster.submitBacklog(3, toEachOf: [victim], delay: .seconds(10))
        // Only a secondary of a ledger with new tasks is certain to receive large packets.
        let view = cluster.groundTruth.view
        let isSecondary = view?.homeLedgers.values.contains {
            view?.ledger($0)?.secondaries.contains { $0.name == victim.name } == true
        }
        let direction = Int.random(in: 0..<3, using: &cluster.random)
        let (outbound, inbound) = (direction != 2 || isSecondary != true, direction != 1)
        cluster.log("the links of node \(victim.index) drop large packets (outbound: \(outbound), inbound: \(inbound))")
        cluster.groundTruth.recordFaultStart(onNodes: [victim.index])
        for other in others {
            network.setDropsLargePackets(outbound, from: victim.index, to: other.index)
            network.setDropsLargePackets(inbound, from: other.index, to: victim.index)
        }
        // Each end of a link probes it twice, and each probe waits for eight round trips. `RoundTripTimes` follows the
        // slowest round trips, and one message in twenty is delayed by three times the mean jitter.
        let path = cluster.world.settings.network.path
        let deadline = now + Self.reactionLimit + (path.latency + path.jitter * 3) * 64
        try cluster.expect(.notRoutedAround, by: deadline) { () throws(Violation) in
            let outcomes = try cluster.submit(1, to: victim, paddingBytes: bytes, within: .seconds(1))
            let problem = try cluster.serviceProblem(
                at: others, replicas: min(cluster.copies, others.count), paddingBytes: bytes)
            guard case .rejected(.unavailable)? = outcomes.first else {
                return "node \(victim.index) responded to a submission with \(outcomes)"
            }
            return try cluster.isReady(victim)
                ? "node \(victim.index) is ready" : problem ?? cluster.unfinishedProblem(among: tasks)
        }
        try cluster.run(for: cluster.drawDuration(milliseconds: 0...10_000))
        network.healAll()
        try expectFullService()
    }

    private func stallDisk(of node: SimulatedNode) {
        let kind: DiskStall.Kind = cluster.random.drawBool(percent: 50) ? .writes : .readsAndWrites
        cluster.log("the disk of node \(node.index) stalls (\(kind))")
        cluster.groundTruth.machines[node.index].activeDiskFaults += 1
        node.disk.stall.begin(kind)
    }

    private func expectFullService() throws(Violation) {
        cluster.log("the failure is over")
        try cluster.expect(.notBackInService, by: now + Self.returnLimit) { () throws(Violation) in
            try cluster.run(for: .seconds(2))
            return try cluster.serviceProblem(at: cluster.nodes, replicas: min(cluster.copies, cluster.nodes.count))
        }
    }
}
