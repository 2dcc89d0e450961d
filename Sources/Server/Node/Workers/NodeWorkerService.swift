import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews

/// Serves workers, which lease tasks from any node, renew their leases by polling, and report outcomes.
///
/// The task's owner (`TaskOwner`) stores the lease, and this node only relays requests and responses. The node can
/// therefore stop at any time, and the worker continues with another node.
struct NodeWorkerService: WorkerService {
    let node: NodeContext

    var components: NodeComponents { node.components }
    var healthService: NodeHealthService { NodeHealthService(node: node) }
    var leaseAcquirer: LeaseAcquirer { LeaseAcquirer(node: node) }
    private var dependencyResolver: DependencyResolver { DependencyResolver(node: node) }
    private var largeResults: LargeResultClient { LargeResultClient(node: node) }

    func leaseTasks(_ request: LeaseRequest) async -> LeaseResponse {
        guard !request.isFixed else { return await handleFixedLeaseRequest(request) }
        let requestID = node.workerPresence.recordRequest(request, at: node.now)
        if let app = request.info.app {
            components.history.addDeployAnnotation(workerVersion: app, taskTypes: request.taskTypes)
        }
        let response = await handleLeaseRequest(request)
        node.workerPresence.recordResponse(requestID, isDisconnected: Task.isCancelled, at: node.now)
        return response
    }

    /// Serves a lease request. `leaseTasks(_:)` wraps this function to record the worker's presence for monitoring.
    private func handleLeaseRequest(_ request: LeaseRequest) async -> LeaseResponse {
        if let reason = await healthService.notReadyReason() { return .unavailable(reason) }
        var request = request
        let known = await components.workerRequests.registerServedTypes(
            request.taskTypes, renewingTimestamps: !request.isForEndpoints)
        if known.isEmpty, !request.taskTypes.isEmpty { return .tooManyTypes }
        request.taskTypes = known
        guard let poll = await components.workerRequests.beginPoll(for: request.worker) else {
            return .unavailable("too many workers are polling this node; use another node")
        }
        let response = await pollForTasks(request, for: poll)
        await components.workerRequests.endPoll(poll)
        if request.isForEndpoints, case .tasks(let tasks, _) = response, !tasks.isEmpty {
            _ = await components.workerRequests.registerServedTypes(tasks.map(\.spec.type))
        }
        return response
    }

    private func handleFixedLeaseRequest(_ request: LeaseRequest) async -> LeaseResponse {
        if let reason = await healthService.notReadyReason() { return .unavailable(reason) }
        guard let poll = await components.workerRequests.beginAnonymousPoll() else {
            return .unavailable("too many consumers are polling this node; use another node")
        }
        let response = await pollForTasks(request, for: poll)
        await components.workerRequests.endPoll(poll)
        return response
    }

    private func pollForTasks(_ request: LeaseRequest, for poll: WorkerRequests.Poll) async -> LeaseResponse {
        let deadline = node.now + request.wait
        var held = request.heldLeases ?? []
        // The task owners need not be contacted about the worker's leases if those leases were renewed recently and
        // have not changed since the worker's last request.
        var mustContactOwners = await !components.workerRequests.hasFreshLeaseCache(
            forWorker: request.worker, matching: held)
        var isFullReport = request.heldLeases != nil && mustContactOwners
        // Even with a fresh cache, the held leases still need a renewal through this node. The worker may have polled
        // another node in the meantime. The owners would then keep sending the worker's notifications to that node
        // until this node renews the leases.
        var needsRenewal = !mustContactOwners && !held.isEmpty
        /// The number of consecutive rounds in which no task was leased. A wakeup can yield no task, for example if the
        /// ready tasks are in a queue that this worker does not serve.
        var misses = 0
        let interest = OfferInterest(types: request.taskTypes, queues: request.queues)
        while true {
            let wanted = max(0, request.limit - held.count)
            var (tasks, stopped) = await leaseAcquirer.leaseTasksFromOwners(
                request, for: interest, heldLeases: held, wantedCount: wanted, renewsLeases: mustContactOwners,
                listsAllHeldLeases: isFullReport)
            // If a poll with a short wait time got too few tasks, query the owners directly, because this node's cache
            // of their ready tasks may be outdated. A longer poll can skip this, because the owners wake it when they
            // have tasks.
            if misses == 0, tasks.count < wanted, request.wait < Limits.demandRenewalInterval,
                tasks.isEmpty || request.wait == .zero
            {
                let more = await leaseAcquirer.leaseTasksBypassingCache(request, wantedCount: wanted - tasks.count)
                tasks.insert(contentsOf: more, at: tasks.firstIndex(where: \.isPrefetched) ?? tasks.count)
            }
            guard !Task.isCancelled else {
                return await abandonPoll(poll, heldLeases: held, releasing: tasks, request: request)
            }
            if request.heldLeases != nil {
                await components.workerRequests.cacheLeases(
                    for: poll, heldLeases: held + tasks.map(\.lease), wereJustRenewed: mustContactOwners)
            }
            isFullReport = false
            misses += 1
            let isShuttingDown = request.limit == 0 && held.isEmpty
            let remaining = deadline - node.now
            guard tasks.isEmpty, stopped.isEmpty, !isShuttingDown, remaining > .zero,
                await components.workerRequests.isCurrent(poll)
            else {
                return .tasks(tasks, stopped: stopped)
            }
            let entry = WaitingWorkers.Entry(
                worker: poll.worker, interest: interest, wanted: wanted, isIdle: held.isEmpty)
            needsRenewal = needsRenewal && !mustContactOwners
            let renewalInterval = request.isFixed ? remaining : request.leaseDuration / 3
            let timeout = min(remaining, renewalInterval, needsRenewal ? Limits.leaseCacheTTL : remaining)
            await components.workerRequests.waitForWakeup(poll, as: entry, atMost: timeout, misses: misses)
            let update = await components.workerRequests.takePollUpdates(poll)
            if !update.finished.isEmpty { misses = 0 }
            held.removeAll { update.finished.contains($0) }
            mustContactOwners = update.isUpdateDue
            // A closed connection is no evidence that the worker is alive, so its leases must not be renewed.
            guard !Task.isCancelled else {
                return await abandonPoll(poll, heldLeases: held, releasing: [], request: request)
            }
        }
    }

    /// Ends the poll of a client that disconnected, possibly because the worker died, and releases the tasks that were
    /// just leased for that worker.
    private func abandonPoll(
        _ poll: WorkerRequests.Poll, heldLeases held: [WorkerLease], releasing tasks: [LeasedTask],
        request: LeaseRequest
    ) async -> LeaseResponse {
        await components.workerRequests.recordDisconnect(
            during: poll, heldLeases: held, leaseDuration: request.leaseDuration)
        _ = await reportOutcomes(tasks.map { ($0.lease, .released) })
        return .tasks([], stopped: [])
    }

    func reportOutcomes(_ outcomes: [(lease: WorkerLease, outcome: LeaseOutcome)]) async -> [LeaseVerdict] {
        await reportOutcomes(outcomes, mayDelayCommit: false)
    }

    /// - Parameter mayDelayCommit: whether outcomes of this node's own tasks may wait for a later commit (`CommitDelay`).
    func reportOutcomes(_ outcomes: [(lease: WorkerLease, outcome: LeaseOutcome)], mayDelayCommit: Bool) async
        -> [LeaseVerdict]
    {
        guard !outcomes.isEmpty else { return [] }
        var reports: [(position: Int, report: WorkerReport)] = []
        var verdicts = [LeaseVerdict](
            repeating: .ownerUnreachable, count: outcomes.count)
        for (position, entry) in outcomes.enumerated() {
            let outcome: AttemptOutcome
            switch entry.outcome {
            case .completed(let result) where result.count > node.configuration.inlineResultBytes:
                guard let detached = await largeResults.storeLargeResult(result, of: entry.lease.attempt) else {
                    verdicts[position] = .unavailable(
                        "no node has enough disk space for a result of \(result.count) bytes; see `apus status`")
                    continue
                }
                outcome = .completed(.detached(detached))
            case .completed(let result): outcome = .completed(.inline(result))
            case .failed(let failure): outcome = .failed(failure)
            case .released: outcome = .released
            case .suspended(let suspension):
                guard let prepared = await dependencyResolver.attemptOutcome(for: suspension) else { continue }
                outcome = prepared
            }
            let report = AttemptReport(attempt: entry.lease.attempt, outcome: outcome)
            reports.append((position, WorkerReport(holder: entry.lease.holder, report: report)))
        }
        let deadline = node.now + Limits.ownerRetryTimeout
        while !reports.isEmpty {
            reports = await sendReportsReturningUnsettled(
                reports, mayDelayCommit: mayDelayCommit, storingVerdictsIn: &verdicts)
            guard !reports.isEmpty, node.now < deadline, !Task.isCancelled else { break }
            // The tasks may be changing owners, so retry shortly.
            await node.scheduler.sleep(for: Limits.ownerRetryDelay)
        }
        await components.workerRequests.removeFinishedLeases(
            zip(outcomes, verdicts).compactMap { entry, verdict in
                if case .settled = verdict { entry.lease } else { nil }
            })
        return verdicts
    }

    /// Sends each report to the task's owner and stores the verdicts.
    ///
    /// - Returns: the reports for which no owner returned a verdict.
    private func sendReportsReturningUnsettled(
        _ reports: [(position: Int, report: WorkerReport)], mayDelayCommit: Bool,
        storingVerdictsIn verdicts: inout [LeaseVerdict]
    ) async -> [(position: Int, report: WorkerReport)] {
        guard let view = node.view else { return reports }
        var remaining: [(position: Int, report: WorkerReport)] = []
        let owners = Dictionary(grouping: reports) { view.ledger($0.report.report.attempt.ledger)?.primary.name }
        // Handle the reports whose ledger is not in the view. If the ledger was deleted, the outcomes are obsolete,
        // because a ledger is deleted only when it has no unfinished tasks. Otherwise, the ledger is newer than this
        // node's view, so the reports remain unsettled.
        for (position, report) in owners[nil] ?? [] {
            if report.report.attempt.ledger < view.nextLedger {
                verdicts[position] = .settled(isRecorded: false, status: nil, next: nil)
            } else {
                remaining.append((position, report))
            }
        }
        let parts = owners.sorted { ($0.key?.rawValue ?? "") < ($1.key?.rawValue ?? "") }.flatMap { owner, reports in
            owner.map { owner in
                reports.splitIntoBatches(within: .reports, byteSize: \.report.report.cost).map {
                    (owner: owner, reports: Array($0))
                }
            } ?? []
        }
        let responses = await concurrentMap(parts) { [self] part in
            if mayDelayCommit, part.owner == node.name {
                return await node.awaitCallbackOnLoop { [self] reply in
                    components.queue.onLoop {
                        $0.workers.recordWorkerOutcomes(
                            part.reports.map(\.report), mayDelayCommit: true, on: $0, reply: reply)
                    }
                }
            }
            let result = await node.rpc.call(
                .workerOutcomes, part.reports.map(\.report), at: part.owner, within: Limits.commitDeadline + .seconds(1)
            )
            return node.valueOrLogError(result, at: .request, effect: "the worker must resend its task results")
        }
        for (part, response) in zip(parts, responses) {
            for (index, (position, report)) in part.reports.enumerated() {
                guard let response, index < response.count, let verdict = response[index] else {
                    remaining.append((position, report))
                    continue
                }
                verdicts[position] = .settled(
                    isRecorded: verdict.isRecorded, status: verdict.status,
                    next: verdict.due.map {
                        Timestamp(milliseconds: node.timestamp.milliseconds + ($0 - node.now).milliseconds)
                    })
            }
        }
        return remaining
    }

    func reportProgress(_ update: AttemptUpdate, for lease: WorkerLease) async -> AttemptUpdate.Response? {
        await reportProgress(update, for: lease.holder)
    }

    /// Sends an attempt's progress and checkpoint to the task's owner. `holder` is a worker, or this node for one of
    /// its own slots.
    ///
    /// - Returns: the owner's response once any checkpoint is committed, or nil if the owner is unreachable.
    func reportProgress(_ update: AttemptUpdate, for holder: NodeID) async -> AttemptUpdate.Response? {
        let deadline = node.now + Limits.ownerRetryTimeout
        let ledger = update.attempt.ledger
        while let view = node.view {
            if ledger < view.nextLedger, view.ledger(ledger) == nil { return .stop(.lost) }
            if let owner = view.ledger(ledger)?.primary.name {
                let result = await node.rpc.call(
                    .reportProgress, ProgressRequest(holder: holder, update: update), at: owner,
                    within: Limits.commitDeadline + .seconds(1))
                if let response = node.valueOrLogError(result, at: .request, effect: "the progress update is delayed") {
                    return response
                }
            }
            // Only checkpoints are retried, because the next progress update soon replaces a lost one.
            guard update.checkpoint != nil, node.now < deadline, !Task.isCancelled else { return nil }
            await node.scheduler.sleep(for: Limits.ownerRetryDelay)
        }
        return nil
    }

    /// Lengthens or shortens leases.
    ///
    /// - Returns: the leases that the worker no longer holds, or nil if an owner is unreachable.
    func extendLeases(_ leases: [WorkerLease], by leaseDuration: Duration) async -> [StoppedLease]? {
        guard let worker = leases.first?.holder.name, let view = node.view else { return nil }
        var stopped: [StoppedLease] = []
        for (owner, ownerLeases) in Dictionary(grouping: leases, by: { view.ledger($0.attempt.ledger)?.primary.name }) {
            guard let owner else {
                stopped += ownerLeases.map { StoppedLease($0, .lost) }
                continue
            }
            let renewal = WorkerLeaseRequest(
                worker: worker, leaseMilliseconds: UInt32(clamping: leaseDuration.milliseconds), held: ownerLeases)
            let response = await node.rpc.call(.acquireLeases, renewal, at: owner, within: Limits.ownerLeaseTimeout)
            guard
                let grant = node.valueOrLogError(
                    response, at: .request, effect: "the worker must repeat its lease request")
            else {
                return nil
            }
            stopped += grant.stopped
        }
        return stopped
    }
}

extension LeaseVerdict {
    static let ownerUnreachable = LeaseVerdict.unavailable("the task's owner is unreachable; resend the same request")
}

extension Limits {
    /// The number of consecutive lease attempts without a task after which a worker's poll is throttled. A throttled
    /// poll renews its subscriptions only once a second, so that useless notifications cannot keep it busy.
    static let eagerPollMisses = 2
    /// The timeout of a lease request to an owner.
    static let ownerLeaseTimeout = Duration.seconds(3)
    /// How often a node re-announces to the owners which tasks its waiting workers need.
    static let demandRenewalInterval = Duration.seconds(1)
}
