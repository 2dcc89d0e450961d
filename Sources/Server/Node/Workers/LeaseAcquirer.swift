import ApusPeers
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews

/// Acquires and renews a worker's leases at the owners of the tasks.
struct LeaseAcquirer: Sendable {
    let node: NodeContext

    /// One worker's lease request, and the owners' responses that have been collected so far.
    private struct LeaseRound {
        let request: LeaseRequest
        /// The leases to renew.
        let held: [WorkerLease]
        /// Whether `held` lists all of the worker's leases. If true, every task owner must be contacted, so that each
        /// owner can revoke any of the worker's leases that `held` does not list.
        let isFullReport: Bool
        let view: View
        var tasks: [LeasedTask] = []
        /// Each has its position in the order of all owners' tasks, in which the worker must start them.
        var prefetched: [(position: Int, task: LeasedTask)] = []
        var stopped: [StoppedLease] = []
        /// Whether some selected tasks were no longer available, or did not fit in their owner's response.
        var isShort = false
        /// Whether an owner did not respond to a renewal, or does not serve a lease's ledger yet.
        var isRenewalIncomplete = false
        /// When the first of the new leases was requested. The worker cannot renew them before it receives them.
        var undeliveredSince: Instant?

        init(_ request: LeaseRequest, heldLeases held: [WorkerLease], isFullReport: Bool, view: View) {
            self.request = request
            // A prefetched task starts or is released long before its lease needs a renewal.
            self.held = request.prefetchesAhead ? held.filter { !request.unstartedLeases.contains($0) } : held
            self.isFullReport = isFullReport
            self.view = view
            stopped = LedgerRoutes(held, in: view, ledger: \.attempt.ledger).deleted.map { StoppedLease($0, .lost) }
        }

        /// Builds the lease request for the owner named in `selection`.
        ///
        /// - Parameter renewsLeases: whether the request also renews the worker's leases at that owner.
        func ownerRequest(for selection: OfferBook.Selection, renewsLeases: Bool) -> WorkerLeaseRequest {
            var ownerRequest = WorkerLeaseRequest(
                worker: request.worker, leaseMilliseconds: UInt32(clamping: request.leaseDuration.milliseconds),
                wanted: UInt32(clamping: max(0, selection.wanted)),
                taskTypes: selection.isLeasing ? request.taskTypes : [],
                queues: request.queues, held: renewsLeases ? heldLeases(ownedBy: selection.owner) : [],
                listsAllLeases: renewsLeases && isFullReport,
                preferredTasks: selection.preferredTasks, sortKeyLimit: selection.sortKeyLimit,
                offerLimit: selection.offerLimit)
            if !request.unstartedLeases.isEmpty {
                ownerRequest.waiting = ownerRequest.held.filter(request.unstartedLeases.contains)
                ownerRequest.held.removeAll(where: request.unstartedLeases.contains)
            }
            ownerRequest.prefetch = UInt32(clamping: selection.prefetch)
            ownerRequest.isFixed = request.isFixed
            if ownerRequest.listsAllLeases {
                ownerRequest.listedLedgers = view.ledgers.filter { $0.primary.name == selection.owner }.map(\.id)
                if request.isShutdownNotice {
                    ownerRequest.isDisconnected = true
                    ownerRequest.leaseMilliseconds = UInt32(Limits.workerReconnectGracePeriod.milliseconds)
                }
            }
            return ownerRequest
        }

        /// Returns whether to ask another owner: tasks are missing, and those already leased can wait for its response.
        func mayLeaseMore(upTo wantedCount: Int, at now: Instant) -> Bool {
            tasks.count < wantedCount && now - (undeliveredSince ?? now) < request.renewalInterval
        }

        func heldLeases(ownedBy owner: NodeName) -> [WorkerLease] {
            held.filter { view.ledger($0.attempt.ledger)?.primary.name == owner }
        }

        /// Adds an owner's response to the request for `selection`.
        mutating func add(_ grant: WorkerGrant, for selection: OfferBook.Selection, receivedAt: Instant) {
            stopped += grant.stopped
            for (index, assignment) in grant.assignments.enumerated() {
                var task = LeasedTask(
                    lease: WorkerLease(attempt: assignment.attempt, holder: grant.holder), spec: assignment.spec,
                    parents: assignment.parents, checkpoint: assignment.checkpoint, awaited: assignment.awaited,
                    isLastAttempt: assignment.isLastAttempt)
                task.attemptNumber = assignment.attemptNumber
                task.isPrefetched = index >= selection.wanted
                task.firstLeasedAt = assignment.firstLeasedAt
                task.receivedAt = request.isFixed ? receivedAt : nil
                task.maxRunning = assignment.maxRunning
                let position =
                    index < selection.positions.count ? selection.positions[index] : Limits.leasesPerWorker + index
                if task.isPrefetched { prefetched.append((position, task)) } else { tasks.append(task) }
            }
        }
    }

    /// Leases the best ready tasks in the cluster to the worker, querying their owners concurrently until `wantedCount`
    /// tasks are leased or none are left.
    ///
    /// - Parameters:
    ///   - renewsLeases: whether to renew the worker's held leases at their owners.
    ///   - listsAllHeldLeases: whether the held leases are all of the worker's leases. If so, every owner is contacted,
    ///     so that it can revoke the others.
    /// - Returns: the new leases, with the prefetched ones last, the leases that the worker should stop, and whether the
    ///   renewal must be repeated.
    func leaseTasksFromOwners(
        _ request: LeaseRequest, for interest: OfferInterest, heldLeases held: [WorkerLease], wantedCount: Int,
        renewsLeases: Bool = false, listsAllHeldLeases: Bool = false
    ) async -> (tasks: [LeasedTask], stopped: [StoppedLease], isRenewalIncomplete: Bool) {
        guard let view = node.view else { return ([], [], true) }
        var round = LeaseRound(request, heldLeases: held, isFullReport: listsAllHeldLeases, view: view)
        var ownersToContact = Set(
            listsAllHeldLeases
                ? view.ledgers.map(\.primary.name)
                : renewsLeases ? held.compactMap { view.ledger($0.attempt.ledger)?.primary.name } : [])
        var needsMore = wantedCount > 0 || request.prefetchesAhead
        var requests = 0
        while needsMore || !ownersToContact.isEmpty {
            requests += 1
            var (selections, isTruncated) =
                needsMore
                ? await node.workerRequests.selectTasksByOwner(
                    upTo: wantedCount - round.tasks.count, for: request, with: interest)
                : ([], false)
            needsMore = !selections.isEmpty
            for owner in ownersToContact.indexSorted() where !selections.contains(where: { $0.owner == owner }) {
                selections.append(OfferBook.Selection(owner: owner, wanted: 0))
            }
            await requestLeases(selections, for: interest, renewingAtOwners: ownersToContact, into: &round)
            ownersToContact = []
            // Each round delays the leased tasks by a commit, so run another one only for tasks that were already
            // ready. Tasks that have arrived since are left for the worker's next request.
            needsMore =
                needsMore && (round.tasks.isEmpty || round.isShort || isTruncated) && round.prefetched.isEmpty
                && round.mayLeaseMore(upTo: wantedCount, at: node.now) && requests < Limits.leaseRounds
                && !Task.isCancelled
        }
        let prefetched = round.prefetched.indexSorted { $0.position < $1.position }.map(\.task)
        return (round.tasks + prefetched, round.stopped, round.isRenewalIncomplete)
    }

    /// Leases tasks after fetching each owner's best ready task, instead of using this node's cache. A poll therefore
    /// sees every task that was accepted or released before the poll started.
    ///
    /// - Parameter undeliveredSince: When the poll requested the leases that it has already, if any.
    func leaseTasksBypassingCache(_ request: LeaseRequest, wantedCount: Int, undeliveredSince: Instant?) async
        -> [LeasedTask]
    {
        guard let view = node.view else { return [] }
        var round = LeaseRound(request, heldLeases: [], isFullReport: false, view: view)
        round.undeliveredSince = undeliveredSince
        guard round.mayLeaseMore(upTo: wantedCount, at: node.now) else { return [] }
        let interest = request.interest
        let offersRequest = WorkerLeaseRequest(
            worker: node.name, leaseMilliseconds: 0, taskTypes: interest.types, queues: interest.queues, offerLimit: 1)
        let best = await concurrentMap(Set(view.ledgers.map(\.primary.name)).indexSorted()) { [self] owner in
            let response = await node.rpc.call(
                .acquireLeases, offersRequest, at: owner,
                within: Limits.freshOfferTimeout + node.links.roundTripTimes.requestLatencyAllowance(to: owner))
            return node.valueOrLogError(
                response, at: .request, effect: "this lease request gives the worker no tasks from node \(owner)")?
                .offers?
                .tasks.first
                .map {
                    (owner: owner, offer: $0)
                }
        }.compactMap(\.self).indexSorted {
            ($1.offer.priority, $0.offer.enqueuedAt) < ($0.offer.priority, $1.offer.enqueuedAt)
        }
        for (owner, _) in best where round.mayLeaseMore(upTo: wantedCount, at: node.now) {
            let selection = OfferBook.Selection(
                owner: owner, wanted: wantedCount - round.tasks.count, offerLimit: Limits.offers.lowerBound)
            await requestLeases([selection], for: interest, renewingAtOwners: [], into: &round)
        }
        return round.tasks
    }

    /// Renews the leases that `request` lists, without waiting for their owners. Must be called on the event loop.
    func sendRenewals(for request: LeaseRequest) {
        guard let view = node.view else { return }
        let round = LeaseRound(request, heldLeases: request.heldLeases ?? [], isFullReport: false, view: view)
        for (name, _) in LedgerRoutes(round.held, in: view, ledger: \.attempt.ledger).byOwner {
            guard let owner = node.nodeID(named: name) else { continue }
            let renewal = round.ownerRequest(for: OfferBook.Selection(owner: name, wanted: 0), renewsLeases: true)
            node.rpc.call(.acquireLeases, renewal, at: owner, within: Limits.ownerLeaseTimeout) { [node] result in
                _ = node.valueOrLogError(result, at: .request, effect: "the lease renewal will be retried")
            }
        }
    }

    private func requestLeases(
        _ selections: [OfferBook.Selection], for interest: OfferInterest,
        renewingAtOwners ownersToContact: Set<NodeName>,
        into round: inout LeaseRound
    ) async {
        let requests = selections.map {
            ($0, round.ownerRequest(for: $0, renewsLeases: ownersToContact.contains($0.owner)))
        }
        let startedAt = node.now
        let undelivered = UndeliveredLeases(node: node, duration: round.request.leaseDuration)
        let grants = await concurrentMap(requests) { [self, view = round.view] selection, ownerRequest in
            var ownerRequest = ownerRequest
            if selection.isLeasing { ownerRequest.generation = await node.queue.makeLeaseGeneration() }
            let response = await node.rpc.call(
                .acquireLeases, ownerRequest, at: selection.owner, within: Limits.ownerLeaseTimeout)
            if case .failure(let error) = response, error.mayHaveArrived, let generation = ownerRequest.generation {
                undelivered.revokeGrant(
                    to: NodeID(name: ownerRequest.worker, generation: generation), by: selection.owner, in: view)
            }
            let grant = node.valueOrLogError(
                response, at: .request,
                effect: "this lease request gives the worker no tasks from node \(selection.owner)")
            if selection.isLeasing {
                await node.workerRequests.recordLeaseResponse(to: selection, for: interest, grant: grant)
            }
            return (grant, node.now)
        }
        round.isShort = false
        for ((selection, ownerRequest), (grant, receivedAt)) in zip(requests, grants) {
            if !ownerRequest.listed.isEmpty, grant?.hasUnknownLeases != false { round.isRenewalIncomplete = true }
            if let grant { round.add(grant, for: selection, receivedAt: receivedAt) }
            round.isShort = round.isShort || grant?.assignments.count ?? 0 < selection.preferredTasks.count
        }
        if !round.tasks.isEmpty { round.undeliveredSince = round.undeliveredSince ?? startedAt }
    }
}

extension Limits {
    /// The maximum number of rounds of lease requests that a node sends to task owners while it serves one worker
    /// request.
    static let leaseRounds = 8
    /// The timeout for fetching an owner's current list of ready tasks. It applies to worker polls with little or no
    /// wait time, which bypass this node's cached lists.
    static let freshOfferTimeout = Duration.milliseconds(500)
}
