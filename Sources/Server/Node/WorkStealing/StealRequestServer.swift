import ApusPrimitives
import ApusTaskLedger
import ApusViews
import ApusWorkStealing

/// Serves steal requests from other nodes (thieves). Requests wait here until `OwnedQueue` has ready tasks to grant.
final class StealRequestServer {
    private let node: NodeContext
    /// The task types that this node's slots can run.
    var ownTypes: NameSet
    private var parked = StealRequestQueue()

    init(_ node: NodeContext, ownTypes: Set<String>) {
        self.node = node
        self.ownTypes = NameSet(ownTypes)
    }

    /// The total number of tasks that the waiting steal requests would take.
    var wanted: Int { parked.wanted }

    func removeRequest(of thief: NodeID) { parked.removeRequest(from: thief) }

    func enqueueStealRequest(_ request: StealRequest, from thief: NodeID, on queue: isolated OwnedQueue) {
        parked.enqueueRequest(
            from: thief, taskCount: request.wanted, minimumPriority: request.minimumPriority.rawValue, at: node.now)
        queue.scheduleTurn()
    }

    /// Leases ready tasks to the nodes whose steal requests are waiting.
    func grantTasksToWaitingThieves(on queue: isolated OwnedQueue) {
        // Most ready tasks are for workers, and need not be offered to each waiting node in every turn.
        guard
            queue.owner.hasReadyTask(ofTypes: ownTypes)
                || queue.owner.hasReadyTask(ofTypes: node.capabilities.taskTypesOfOthers)
        else { return }
        var unserved: [StealRequestQueue.Request] = []
        while let (request, limit) = parked.nextRequest(readyTaskCount: queue.owner.readyCount, at: node.now) {
            // Grant no tasks to a node that is not a cluster member yet, because its leases would not be revoked if it
            // died. Keep its steal request queued, because the node sends that request only once.
            guard let member = queue.view?.member(request.thief) else {
                parked.removeRequest(from: request.thief)
                unserved.append(request)
                continue
            }
            // Until the thief's announcement arrives, assume that it has the same types as this node.
            let types = node.capabilities.taskTypes(of: request.thief) ?? ownTypes
            let count = queue.owner.grantTasks(
                to: request.thief, thiefSlotCount: Int(member.profile.slots), maxTasks: limit,
                minimumPriority: Priority(Int(request.minimumPriority)) ?? .low, maxBytes: Limits.grantBytes,
                at: node.now,
                timestamp: node.timestamp, queues: node.capabilities.queues(of: request.thief),
                types: types)
            parked.recordGrant(taskCount: count, remainingReadyTasks: queue.owner.readyCount)
            if count == 0 {
                // The requesting node cannot run any of the ready tasks, so keep its steal request queued for later.
                parked.removeRequest(from: request.thief)
                unserved.append(request)
            }
        }
        for request in unserved { parked.requeue(request) }
    }

    func sendGrant(_ assignments: [Assignment], to thief: NodeID, on queue: isolated OwnedQueue) {
        let view = queue.view?.number ?? 0
        queue.loadPayloads(forDeliveryOf: assignments) { [node] assignments in
            let grant = Grant(load: queue.currentLoadDigest(), view: view, assignments: assignments)
            node.rpc.call(.grant, grant, at: thief, within: .seconds(1)) { result in
                guard case .failure = result else { return }
                queue.owner.markLeasesUnverified(of: assignments.map(\.attempt))
            }
        }
    }

    /// Checks which of these attempts the node `holder` has received, because the message that granted them may have
    /// been lost.
    func verifyLeases(_ attempts: [AttemptID], of holder: NodeID, on queue: isolated OwnedQueue) {
        node.rpc.call(.confirmGrants, attempts, at: holder, within: .seconds(1)) { [self] result in
            guard
                let response = node.valueOrLogError(
                    result, at: .request, effect: "this node will ask \(holder.name) again which tasks it is running")
            else {
                return
            }
            queue.owner.applyLeaseVerification(
                confirmed: response.held.filter(attempts.contains),
                notHeld: response.missing.filter(attempts.contains),
                timestamp: queue.node.timestamp)
            queue.scheduleTurn()
        }
    }
}
