import ApusPrimitives
import ApusService
import ApusTaskLedger

/// A worker that polls in a loop. It completes each task at once, unless it is slow.
///
/// `@unchecked`: used only on the simulation thread.
final class PollingWorker: @unchecked Sendable {
    let node: SimulatedNode
    var request: LeaseRequest
    var isSlow = false
    var received: [LeasedTask] = []
    var completedCount = 0
    /// The number of responses that contained tasks.
    var grantCount = 0

    init(
        _ name: String, at node: SimulatedNode, types: NameSet = ["work"], queues: NameSet = [], prefetch: Int = 0,
        isSlow: Bool = false
    ) throws {
        guard let worker = NodeName(name) else { throw APICluster.Failure("invalid worker name \(name)") }
        self.node = node
        self.isSlow = isSlow
        request = LeaseRequest(
            worker: worker, taskTypes: types, queues: queues, limit: 4, wait: .seconds(20),
            heldLeases: [])
        request.prefetch = prefetch
        poll(reporting: [])
    }

    private func poll(reporting leases: [WorkerLease]) {
        node.callService { [self, request] service -> [LeasedTask] in
            if !leases.isEmpty {
                let outcomes = leases.map { ($0, LeaseOutcome.completed([0x31])) }
                let (verdicts, tasks) = await service.workers.reportOutcomes(outcomes, andLease: request)
                completedCount += verdicts.count { $0 == .settled(isRecorded: true, status: .completed, next: nil) }
                if !tasks.isEmpty { return tasks }
            }
            guard case .tasks(let tasks, _) = await service.workers.leaseTasks(request) else { return [] }
            return tasks
        } _: { [self] tasks in
            guard let tasks else { return }
            received += tasks
            if !tasks.isEmpty { grantCount += 1 }
            if isSlow { request.heldLeases = received.map(\.lease) }
            if tasks.contains(where: \.isPrefetched), isSlow { return }
            poll(reporting: isSlow ? [] : tasks.map(\.lease))
        }
    }
}
