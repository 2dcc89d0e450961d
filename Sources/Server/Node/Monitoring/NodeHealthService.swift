import ApusPrimitives
import ApusService
import Synchronization

/// Reports this node's liveness and readiness.
struct NodeHealthService: HealthService {
    let node: NodeContext

    func nodeHealth() async -> HealthDocument {
        let members = await node.membership.members
        let queue = node.queue
        let others = members.filter { $0.state.isLiving && $0.id.name != node.name }
        // Gossip counts only the tasks that can start now, so ask the nodes that have others too.
        let ready = await concurrentMap(others) { [node] member -> UInt32 in
            guard member.load.unfinished > member.load.ready,
                case .success(let stats) = await node.rpc.call(
                    .liveStats, (), at: member.id.name, within: Limits.statusTimeout)
            else { return member.load.ready }
            return stats.load.ready
        }
        let own = await queue.loadDigestForMonitoring().ready
        let unready = await notReadyReason()
        let status: HealthDocument.Status =
            await queue.isDraining
            ? .draining
            : queue.faultReason != nil
                ? .degraded
                : unready != nil ? .starting : members.contains { $0.state == .suspect } ? .degraded : .healthy
        return HealthDocument(
            status: status, node: node.name, members: others.count + 1, slots: node.configuration.slots,
            pendingTasks: ready.reduce(UInt64(own)) { $0 + UInt64($1) },
            completedTasks: await queue.completedCount, timestamp: node.timestamp)
    }

    func isLive() async -> Bool { node.now - node.platform.lastTurn() < .seconds(1) }

    func notReadyReason() async -> String? { await node.queue.notReadyReason }

    func replicaShortage() async -> String? { await node.queue.replicaShortage }

    func waitForStartup(untilUptime limit: Duration) async {
        while !node.hasStarted.load(ordering: .relaxed), node.now - node.startedAt < limit {
            let isReady = await notReadyReason() == nil ? await replicaShortage() == nil : false
            if await node.queue.isDraining || isReady { return node.hasStarted.store(true, ordering: .relaxed) }
            await node.scheduler.sleep(for: .milliseconds(20))
        }
    }

    func recordReadinessProbe(isReady: Bool) {
        if isReady { node.hasStarted.store(true, ordering: .relaxed) }
        node.readinessProbes.withLock { $0.record(isReady: isReady, at: node.now) }
    }

    /// Waits until load balancers have had time to notice that this node is no longer ready.
    func waitForLoadBalancers() async {
        while node.readinessProbes.withLock({ $0.mayReceiveRequests(at: node.now) }) {
            await node.scheduler.sleep(for: .milliseconds(100))
        }
    }

    func rollingRestartBlocker() async -> String? { await node.startupReadiness.blocker(on: node) }
}
