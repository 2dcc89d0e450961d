import ApusNodeCore
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews

/// Checks that prefetching breaks no promise.
///
/// - A worker gets no more tasks than it requested, and prefetched tasks come last.
/// - An at-most-once task, a task with an earlier lease, and a task of a limited queue or type are never prefetched.
/// - A prefetched task that never started uses no retry, and is not suspected of crashing its worker.
/// - A prefetched task that its worker returned keeps no claim on that worker, so any other worker can lease it.
///
/// `@unchecked`: used only on the simulation thread.
final class PrefetchChecker: @unchecked Sendable {
    private let world: World
    private let inspector: ClusterInspector
    /// The prefetched leases that will never start, and that their tasks may still hold.
    private var unstarted: [AttemptID] = []
    private(set) var firstViolation: Violation?
    private(set) var prefetchedCount = 0
    private(set) var lostCount = 0

    init(_ world: World, _ inspector: ClusterInspector) {
        self.world = world
        self.inspector = inspector
    }

    /// The view that all nodes have installed, or nil if a node is down or has another view.
    var agreedView: View? {
        let views = world.nodes.map { $0.inspect(\.view) ?? nil }
        return views.allSatisfy { $0 != nil && $0?.number == views[0]?.number } ? views[0] : nil
    }

    /// - Parameter viewAtRequest: The number of the `agreedView` when the request was sent.
    func checkResponse(_ tasks: [LeasedTask], to request: LeaseRequest, viewAtRequest: UInt64?) {
        let prefetched = tasks.filter(\.isPrefetched)
        if !request.unstartedLeases.isEmpty, request.limit <= request.unstartedLeases.count,
            prefetched.count < tasks.count
        {
            report("\(request.worker) got a task for a free slot, although it had none")
        }
        guard !prefetched.isEmpty else { return }
        prefetchedCount += prefetched.count
        if prefetched.count > request.prefetch || tasks.suffix(prefetched.count).contains(where: { !$0.isPrefetched }) {
            report("\(request.worker) got \(tasks.map(\.isPrefetched)) after requesting \(request.prefetch)")
        }
        let settings = agreedView.flatMap { $0.number == viewAtRequest ? $0.settings : nil }
        for task in prefetched {
            let (id, spec) = (task.lease.attempt.id, task.spec)
            if spec.delivery == .atMostOnce { report("\(id) was prefetched although it runs at most once") }
            if task.lease.attempt.token.attempt > 1 { report("\(id) was prefetched after an earlier lease") }
            guard let settings else { continue }
            let (queue, type) = (settings.queueSettings(named: spec.queue), settings.typeSettings(named: spec.type))
            if queue.rate != nil || queue.concurrency != nil || type.concurrency != nil {
                report("\(id) was prefetched although its queue or type is limited")
            }
        }
    }

    /// Records prefetched leases whose worker was killed before it started them.
    func recordLost(_ tasks: [LeasedTask]) {
        lostCount += tasks.count
        unstarted += tasks.map(\.lease.attempt)
    }

    /// Checks the owner's verdict on a prefetched task that its worker has returned.
    func checkReturned(_ attempt: AttemptID) {
        unstarted.append(attempt)
        guard let (record, _, _) = inspector.findTaskRecord(of: attempt.id), record.lease?.token == attempt.token,
            agreedView != nil, !inspector.isExemptFromChecks(attempt.id, sentAt: nil)
        else { return }
        report("\(attempt.id) is still leased under \(attempt.token) after its worker returned it")
    }

    /// Checks how the leases that never started have ended. Must be called from outside any node's process.
    func checkUnstartedLeases() {
        unstarted.removeAll { attempt in
            guard let (record, _, _) = inspector.findTaskRecord(of: attempt.id) else { return agreedView != nil }
            guard record.lease?.token != attempt.token else { return false }
            let isCharged = record.history.entries.contains { entry in
                switch entry.kind {
                case .attemptFailed, .interrupted(isBlamed: true): entry.token == attempt.token
                default: false
                }
            }
            if isCharged || record.status == .failed && record.finalToken == attempt.token {
                report("\(attempt.id) was charged for \(attempt.token), which was prefetched and never started")
            }
            return true
        }
    }

    private func report(_ detail: String) {
        firstViolation = firstViolation ?? Violation(.falsePrefetch, detail, at: world.now)
    }
}
