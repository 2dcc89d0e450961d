import ApusPrimitives
import ApusService
import ApusTaskLedger

/// Serves workers, which lease tasks from any node, renew their leases by polling, and report outcomes.
///
/// The task's owner (`TaskOwner`) stores the lease, and this node only relays requests and responses. The node can
/// therefore stop at any time, and the worker continues with another node.
struct NodeWorkerService: WorkerService {
    let node: NodeContext

    func leaseTasks(_ request: LeaseRequest) async -> LeaseResponse {
        guard !request.isFixed else { return await handleFixedLeaseRequest(request) }
        let requestID = node.workerPresence.recordRequest(request, at: node.now)
        if let app = request.info.app {
            node.history.addDeployAnnotation(workerVersion: app, taskTypes: request.taskTypes.listed)
        }
        let response = await handleLeaseRequest(request)
        node.workerPresence.recordResponse(requestID, isDisconnected: Task.isCancelled, at: node.now)
        return response
    }

    /// Serves a lease request. `leaseTasks(_:)` wraps this function to record the worker's presence for monitoring.
    private func handleLeaseRequest(_ request: LeaseRequest) async -> LeaseResponse {
        if request.endsEarlierPoll { await node.workerRequests.endPollsOnAllNodes(of: request.worker) }
        // A worker that wants tasks should move to another node, but a draining node can still relay renewals.
        let blocker =
            request.limit > 0 ? await node.healthService.notReadyReason() : await node.queue.notAuthoritativeReason
        if let blocker { return .unavailable(blocker) }
        var request = request
        let known = await node.workerRequests.registerServedTypes(
            request.taskTypes, renewingTimestamps: !request.isForEndpoints)
        if known.isEmpty, !request.taskTypes.isEmpty { return .tooManyTypes }
        request.taskTypes = known
        // This request says nothing about the worker's leases, so it must not count as its return after a disconnect.
        guard !request.endsEarlierPoll else { return .tasks([], stopped: []) }
        guard let poll = await node.workerRequests.beginPoll(for: request) else {
            return .unavailable("too many workers are polling this node; use another node")
        }
        let response = await pollForTasks(request, for: poll)
        await node.workerRequests.endPoll(poll)
        if request.isForEndpoints, case .tasks(let tasks, _) = response, !tasks.isEmpty {
            _ = await node.workerRequests.registerServedTypes(NameSet(tasks.map(\.spec.type)))
        }
        return response
    }

    private func handleFixedLeaseRequest(_ request: LeaseRequest) async -> LeaseResponse {
        // A draining node keeps relaying, because an SQS client knows only one address, and some exit on an error.
        if let reason = await node.queue.notAuthoritativeReason { return .unavailable(reason) }
        guard let poll = await node.workerRequests.beginAnonymousPoll(with: request.interest) else {
            return .unavailable("too many consumers are polling this node; use another node")
        }
        let response = await pollForTasks(request, for: poll)
        await node.workerRequests.endPoll(poll)
        guard case .tasks(let tasks, let stopped) = response, request.leaseDuration > .zero else { return response }
        return .tasks(await restartingDelayedLeases(of: tasks, lasting: request.leaseDuration), stopped: stopped)
    }

    /// Restarts the fixed leases that have waited here for a slower owner, and leaves out those that have ended meanwhile.
    private func restartingDelayedLeases(of tasks: [LeasedTask], lasting duration: Duration) async -> [LeasedTask] {
        func waitTime(of task: LeasedTask) -> Duration { node.now - (task.receivedAt ?? node.now) }
        let delayed = tasks.filter { waitTime(of: $0) > Limits.negligibleDeliveryDelay }.map(\.lease)
        guard !delayed.isEmpty else { return tasks }
        guard let stopped = await extendLeases(delayed, by: duration) else {
            return tasks.filter { waitTime(of: $0) < duration }
        }
        return tasks.filter { task in !stopped.contains { $0.lease == task.lease } }
    }

    private func pollForTasks(_ request: LeaseRequest, for poll: WorkerRequests.Poll) async -> LeaseResponse {
        let deadline = node.now + request.wait
        var held = request.heldLeases ?? []
        // The task owners need not be contacted about the worker's leases if those leases were renewed recently and
        // have not changed since the worker's last request.
        var mustContactOwners = await !node.workerRequests.hasFreshLeaseCache(
            for: request, matching: held)
        var isFullReport = request.heldLeases != nil && mustContactOwners && request.unstartedLeases.isEmpty
        // Even with a fresh cache, the held leases still need a renewal through this node. The worker may have polled
        // another node in the meantime. The owners would then keep sending the worker's notifications to that node
        // until this node renews the leases.
        var needsRenewal = !mustContactOwners && !held.isEmpty
        /// The number of consecutive rounds in which no task was leased. A wakeup can yield no task, for example if the
        /// ready tasks are in a queue that this worker does not serve.
        var misses = 0
        let interest = request.interest
        while true {
            let startedAt = node.now
            let wanted = request.wantedCount(whileHolding: held.count)
            var (tasks, stopped, isRenewalIncomplete) = await node.leaseAcquirer.leaseTasksFromOwners(
                request, for: interest, heldLeases: held, wantedCount: wanted, renewsLeases: mustContactOwners,
                listsAllHeldLeases: isFullReport)
            // If a poll with a short wait time got too few tasks, query the owners directly, because this node's cache
            // of their ready tasks may be outdated. A longer poll can skip this, because the owners wake it when they
            // have tasks.
            if misses == 0, tasks.count < wanted, request.wait < Limits.demandRenewalInterval,
                tasks.isEmpty || request.wait == .zero
            {
                let more = await node.leaseAcquirer.leaseTasksBypassingCache(
                    request, wantedCount: wanted - tasks.count, undeliveredSince: tasks.isEmpty ? nil : startedAt)
                tasks.insert(contentsOf: more, at: tasks.firstIndex(where: \.isPrefetched) ?? tasks.count)
            }
            guard !Task.isCancelled else {
                return await abandonPoll(poll, heldLeases: held, releasing: tasks, request: request)
            }
            if request.heldLeases != nil {
                await node.workerRequests.cacheLeases(
                    for: poll, heldLeases: held, granting: tasks,
                    renewal: mustContactOwners && !isRenewalIncomplete ? (startedAt, request.unstartedLeases) : nil)
            }
            isFullReport = false
            misses += 1
            let isShuttingDown = request.limit == 0 && held.isEmpty
            let remaining = deadline - node.now
            guard tasks.isEmpty, stopped.isEmpty, !isShuttingDown, request.mayWait, remaining > .zero,
                await node.workerRequests.isCurrent(poll)
            else {
                return .tasks(tasks, stopped: stopped)
            }
            let entry = WaitingWorkers.Entry(
                worker: poll.worker, interest: interest, wanted: wanted, isIdle: held.isEmpty)
            // A lease that an owner has missed may have been shortened by a disconnect, so it cannot wait for the next renewal.
            needsRenewal = mustContactOwners ? isRenewalIncomplete : needsRenewal
            let recheckInterval = request.isFixed ? remaining : request.renewalInterval
            let timeout = min(remaining, recheckInterval, needsRenewal ? Limits.leaseCacheTTL : remaining)
            await node.workerRequests.waitForWakeup(poll, as: entry, atMost: timeout, misses: misses)
            let update = await node.workerRequests.takePollUpdates(poll)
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
        await node.workerRequests.recordDisconnect(
            during: poll, heldLeases: held, leaseDuration: request.leaseDuration)
        await returnUndeliveredLeases(tasks.map(\.lease), of: request)
        return .tasks([], stopped: [])
    }

    func returnUndeliveredLeases(_ leases: [WorkerLease], of request: LeaseRequest) async {
        await UndeliveredLeases(node: node, duration: request.leaseDuration).release(leases)
    }

    func recordDisconnect(after request: LeaseRequest, holding leases: [WorkerLease]) {
        node.scheduler.execute { [node] in
            node.workerRequests.onLoop {
                $0.recordDisconnect(
                    betweenPollsOf: request.worker, heldLeases: leases, leaseDuration: request.leaseDuration)
            }
        }
    }
}

extension LeaseRequest {
    /// Whether the request prefetches although the worker may have no free slot. It then takes only tasks that are ready,
    /// and does not wait, because a later task should go to an idle worker.
    var prefetchesAhead: Bool { prefetch > 0 && limit > 0 && !unstartedLeases.isEmpty }
    /// A third of the lease, so that one missed renewal is harmless. Only a fixed lease can be shorter than the minimum.
    var renewalInterval: Duration { max(leaseDuration, .seconds(Limits.leaseSecondsRange.lowerBound)) / 3 }
    var mayWait: Bool { wait > .zero && !prefetchesAhead }

    /// Whether this is the request with which a stopping worker ends its waiting request without abandoning it.
    var endsEarlierPoll: Bool { limit == 0 && heldLeases == nil }

    /// Returns the number of tasks to lease, once the worker holds only `count` of the leases that it has listed.
    ///
    /// A worker may list leases whose outcomes are in transit, and add them to its limit, so that an unreachable owner
    /// does not leave its slots idle. The end of such a lease frees no further slot.
    fileprivate func wantedCount(whileHolding count: Int) -> Int {
        let refillLimit = min(limit, info.slots.map(Int.init) ?? limit)
        return max(0, limit - (heldLeases?.count ?? 0), refillLimit - count)
    }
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
