import ApusEventLoop
import ApusPrimitives
import ApusService
import ApusTaskLedger

/// Records a worker's outcomes and leases its next tasks at the same time, so that both can share one commit.
///
/// If no task is ready, the worker waits for one while its outcomes wait for the next commit (`CommitDelay`). Under a
/// steady load, one commit then holds a task's acceptance, its lease, and the outcome of the previous task.
extension NodeWorkerService {
    func reportOutcomes(
        _ outcomes: [(lease: WorkerLease, outcome: LeaseOutcome)], andLease request: LeaseRequest
    ) async -> (verdicts: [LeaseVerdict], tasks: [LeasedTask]) {
        await onLoopIfQuick(toRecord: outcomes) { await reportInOneCommit(outcomes, andLease: request) }
    }

    /// A large request arrives on the thread pool, from which each call of an actor would switch threads twice. Only
    /// outcomes that could stall the event loop stay there.
    func onLoopIfQuick<Value: Sendable>(
        toRecord outcomes: [(lease: WorkerLease, outcome: LeaseOutcome)], _ operation: @Sendable () async -> Value
    ) async -> Value {
        guard areQuickToRecord(outcomes) else { return await operation() }
        return await withTaskExecutorPreference(node.scheduler.taskExecutor) { await operation() }
    }

    private func reportInOneCommit(
        _ outcomes: [(lease: WorkerLease, outcome: LeaseOutcome)], andLease request: LeaseRequest
    ) async -> (verdicts: [LeaseVerdict], tasks: [LeasedTask]) {
        // Combine the two operations only if this node's cache of the worker's leases is fresh. With a stale cache, the
        // owner would be sent the full list of the worker's leases. That list omits the just finished tasks, so the
        // owner would revoke their leases before it received their outcomes.
        guard let held = request.heldLeases, request.limit > held.count || request.prefetchesAhead,
            areQuickToRecord(outcomes),
            await node.healthService.notReadyReason() == nil,
            await node.workerRequests.hasFreshLeaseCache(
                for: request, matching: held + outcomes.map(\.lease)),
            await node.workerRequests.registerServedTypes(request.taskTypes) == request.taskTypes,
            let poll = await node.workerRequests.beginPoll(for: request)
        else { return (await reportOutcomes(outcomes), []) }

        let requestID = node.workerPresence.recordRequest(request, at: node.now)
        let pending = PendingVerdicts(node)
        Task(executorPreference: node.scheduler.taskExecutor) { [self] in
            let verdicts = await reportOutcomes(outcomes, mayDelayCommit: request.mayWait)
            node.scheduler.execute { pending.onLoop { $0.resolve(with: verdicts) } }
        }
        let tasks = await leaseTasks(request, heldLeases: held, whileUnchanged: poll)
        // From here on, the worker waits only for the verdicts. Its leases may have been committed before its outcomes.
        await node.queue.commitDelayedEntries()
        // The new leases are running out, so an unresponsive owner of the outcomes must not hold them up for long.
        let timeout = tasks.isEmpty ? nil : Limits.verdictTimeout
        let verdicts = await node.awaitCallbackOnLoop { done in
            pending.onLoop { $0.whenResolved(orAfter: timeout, done) }
        }
        if !tasks.isEmpty, verdicts != nil {
            await node.workerRequests.cacheLeases(
                for: poll, heldLeases: held, granting: tasks, renewal: nil)
        }
        await node.workerRequests.endPoll(poll)
        node.workerPresence.recordResponse(requestID, isDisconnected: false, at: node.now)
        return (verdicts ?? outcomes.map { _ in .ownerUnreachable }, tasks)
    }

    /// Returns false if an outcome is a large result or a suspension, which needs slow requests to other nodes first.
    private func areQuickToRecord(_ outcomes: [(lease: WorkerLease, outcome: LeaseOutcome)]) -> Bool {
        outcomes.allSatisfy {
            switch $0.outcome {
            case .completed(let result): result.count <= node.inlineResultBytes
            case .failed, .released, .unstarted, .interrupted: true
            case .suspended: false
            }
        }
    }

    /// Leases the tasks that are ready, or waits for some until the worker's outcomes are recorded.
    private func leaseTasks(
        _ request: LeaseRequest, heldLeases held: [WorkerLease], whileUnchanged poll: WorkerRequests.Poll
    )
        async -> [LeasedTask]
    {
        let entry = WaitingWorkers.Entry(
            worker: request.worker, interest: request.interest,
            wanted: max(0, request.limit - held.count), isIdle: held.isEmpty)
        let timeout = request.mayWait ? min(request.wait, Limits.verdictTimeout) : .zero
        if request.prefetch > 0, timeout > .zero, await !node.workerRequests.hasOffers(for: entry.interest) {
            await node.queue.awaitAccumulatedTasks(for: entry)
        }
        for misses in 1...Limits.eagerPollMisses {
            let tasks = await node.leaseAcquirer.leaseTasksFromOwners(
                request, for: entry.interest, heldLeases: held, wantedCount: entry.wanted
            ).tasks
            guard tasks.isEmpty, timeout > .zero, misses < Limits.eagerPollMisses else { return tasks }
            await node.workerRequests.waitForWakeup(poll, as: entry, atMost: timeout, misses: misses)
            guard await node.workerRequests.isUnchanged(poll) else { break }
        }
        return []
    }
}

/// The verdicts on outcomes that are being recorded, for which one caller can wait with a timeout.
private actor PendingVerdicts: NodeActor {
    nonisolated let node: NodeContext
    private var verdicts: [LeaseVerdict]?
    private var completion: (@Sendable ([LeaseVerdict]?) -> Void)?
    private var timer: (any ScheduledAction)?

    init(_ node: NodeContext) { self.node = node }

    func resolve(with verdicts: [LeaseVerdict]?) {
        self.verdicts = verdicts
        timer.take()?.cancel()
        completion.take()?(verdicts)
    }

    /// Calls `completion` with the verdicts, or with nil if `timeout` passes first.
    func whenResolved(orAfter timeout: Duration?, _ completion: @escaping @Sendable ([LeaseVerdict]?) -> Void) {
        guard verdicts == nil else { return completion(verdicts) }
        self.completion = completion
        timer = timeout.map { node.scheduler.schedule(after: $0) { [self] in resolve(with: nil) } }
    }
}

extension Limits {
    /// How long newly leased tasks wait for the verdicts on the outcomes that the same request reported.
    static let verdictTimeout = Duration.seconds(1)
}
