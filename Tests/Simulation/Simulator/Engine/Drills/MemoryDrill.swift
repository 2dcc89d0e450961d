import ApusNodeCore
import ApusPrimitives
import ApusService
import ApusTaskLedger

/// Fills a cluster that has a memory limit, and kills a node. `MemoryChecker` checks the limit throughout.
struct MemoryDrill {
    private static let batchSize = 16

    let cluster: DrillCluster
    private var now: Instant { cluster.world.now }

    /// The cluster must reject the excess, complete all tasks that it has accepted, and then accept tasks again.
    func fillAndLoseOneNode() throws(Violation) {
        let dueAt = now + .seconds(30)
        let tasks = try fill(withTasksDueAt: dueAt)
        let victim = cluster.pickNode()
        cluster.takeDown(victim)
        let deadline = dueAt + .seconds(20) + .milliseconds(100) * tasks.count
        try cluster.expect(.stuckWhenFull, by: deadline) { cluster.unfinishedProblem(among: tasks) }
        // A node that had no room for a replica is avoided for a while.
        try cluster.expect(.stuckWhenFull, by: now + .seconds(90)) { () throws(Violation) in
            try cluster.serviceProblem(at: cluster.nodes.filter { $0 !== victim }, replicas: 2)
        }
    }

    /// Submits tasks until every node rejects them, and returns the accepted ones.
    private func fill(withTasksDueAt dueAt: Instant) throws(Violation) -> [TaskID] {
        var (accepting, tasks) = (cluster.nodes, [TaskID]())
        let paddingBytes = cluster.random.drawLogUniform(in: 100...3000)
        while now < dueAt, let node = accepting.randomElement(using: &cluster.random) {
            let outcomes = try cluster.submit(
                Self.batchSize, to: node, delay: dueAt - now, paddingBytes: paddingBytes, within: .seconds(10))
            tasks += outcomes.accepted.map(\.id)
            switch outcomes.last {
            case .accepted?: break
            case .rejected(.full)?:
                if outcomes.accepted.isEmpty { accepting.removeAll { $0 === node } }
                try cluster.run(for: .milliseconds(200))
            default: throw Violation(.stuckWhenFull, "node \(node.index) responded with \(outcomes.suffix(1))", at: now)
            }
        }
        cluster.log("\(tasks.count) tasks with \(paddingBytes) bytes of padding were accepted")
        try cluster.expect(.rejectedDespiteCapacity, by: now) {
            accepting.isEmpty && !cluster.nodes.allSatisfy(hasReachedTaskLimit)
                && !MemoryChecker(cluster.world).mayLackRoom(forBatchOf: 1)
                ? "all nodes reject tasks, but none is nearly full" : nil
        }
        return tasks
    }

    private func hasReachedTaskLimit(_ node: SimulatedNode) -> Bool {
        let ledgers = node.inspect(\.servedLedgers) ?? []
        return ledgers.reduce(0) { $0 + $1.copy.state.usage.unfinishedCount } >= cluster.world.settings.maxQueued
    }
}
