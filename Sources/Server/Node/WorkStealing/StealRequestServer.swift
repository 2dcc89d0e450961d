import ApusPeers
import ApusPrimitives
import ApusTaskLedger
import ApusViews
import ApusWire
import ApusWorkStealing

/// The victim's side of work stealing: parks the requests of thieves, and grants them the ready tasks of `OwnedQueue`.
///
/// `@unchecked`: accessed only on the event loop.
final class StealRequestServer: @unchecked Sendable {
    private let node: NodeContext
    /// The task types that this node's slots can run.
    private let ownTypes: Set<String>
    private var parked = StealRequestQueue()

    init(_ node: NodeContext, ownTypes: Set<String>) {
        self.node = node
        self.ownTypes = ownTypes
    }

    /// The total number of tasks that the parked thieves would take.
    var wanted: Int { parked.wanted }

    func removeRequest(of thief: NodeID) { parked.remove(thief) }

    func handleStealRequest(_ request: StealRequest, from thief: NodeID, on queue: isolated OwnedQueue) {
        parked.enqueueRequest(
            from: thief, wanted: request.wanted, minimumPriority: request.minimumPriority.rawValue, at: node.now)
        queue.scheduleTurn()
    }

    /// Leases ready tasks to the parked thieves.
    func serveThieves(on queue: isolated OwnedQueue) {
        var unserved: [StealRequestQueue.Request] = []
        while let (request, limit) = parked.nextRequest(ready: queue.owner.readyCount, at: node.now) {
            // Only a member's leases are revoked when it dies. A joining thief sends its request only once, so the
            // request stays parked.
            guard let member = queue.view?.member(request.thief) else {
                parked.remove(request.thief)
                unserved.append(request)
                continue
            }
            // A thief that has not advertised its task types runs an older release, which is assumed to have the same
            // types as this node.
            let types = node.capabilities.taskTypes(of: request.thief) ?? ownTypes
            let count = queue.owner.grantTasks(
                to: request.thief, slots: Int(member.profile.slots), limit: limit,
                minimumPriority: Priority(Int(request.minimumPriority)) ?? .low, bytes: Limits.grantBytes, at: node.now,
                timestamp: node.timestamp, queues: node.capabilities.queues(of: request.thief), serves: types.contains)
            parked.recordGrant(count, remaining: queue.owner.readyCount)
            if count == 0 {
                // No ready task suits this thief, so its request stays parked.
                parked.remove(request.thief)
                unserved.append(request)
            }
        }
        for request in unserved { parked.requeue(request) }
    }

    func sendGrant(_ assignments: [Assignment], to thief: NodeID, on queue: isolated OwnedQueue) {
        let grant = Grant(load: queue.loadDigest(), view: queue.view?.number ?? 0, assignments: assignments)
        node.rpc.call(.grant, grant, at: thief, within: .seconds(1)) { result in
            guard case .failure = result else { return }
            queue.onLoop { $0.owner.handleGrantFailure(assignments.map(\.attempt)) }
        }
    }

    /// Requests from `holder` which of these attempts it runs, because their grant may not have arrived.
    func verifyLeases(_ attempts: [AttemptID], of holder: NodeID, on queue: isolated OwnedQueue) {
        node.rpc.call(.confirmGrants, attempts, at: holder, within: .seconds(1)) { [self] result in
            guard
                let response = node.valueOrLog(
                    result, at: .request, "this node will ask \(holder.name) again which tasks it is running")
            else {
                return
            }
            queue.onLoop { queue in
                queue.owner.handleLeaseVerification(
                    confirmed: response.held.filter(attempts.contains),
                    notHeld: response.missing.filter(attempts.contains),
                    at: queue.node.now, timestamp: queue.node.timestamp)
                queue.scheduleTurn()
            }
        }
    }
}
