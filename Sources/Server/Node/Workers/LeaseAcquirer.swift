import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews

/// Acquires and renews a worker's leases at the owners of the tasks.
struct LeaseAcquirer: Sendable {
    let node: NodeContext

    private var components: NodeComponents { node.components }

    /// One worker's lease request, and the owners' responses that have been collected so far.
    struct LeaseRound {
        let request: LeaseRequest
        let held: [WorkerLease]
        /// Whether `held` is the worker's complete list of leases, which every owner must then receive.
        let isFullReport: Bool
        let view: View
        var tasks: [LeasedTask] = []
        var stopped: [StoppedLease] = []

        init(_ request: LeaseRequest, _ held: [WorkerLease], isFullReport: Bool, _ view: View) {
            self.request = request
            self.held = held
            self.isFullReport = isFullReport
            self.view = view
            stopped = held.filter { lease in
                lease.attempt.ledger < view.nextLedger && view.ledger(lease.attempt.ledger) == nil
            }.map { StoppedLease($0, .lost) }
        }

        /// Builds the request to the owner of `portion`.
        ///
        /// - Parameter renewsLeases: whether the request also renews the worker's leases at that owner.
        func ownerRequest(for portion: OfferBook.Selection, renewsLeases: Bool) -> WorkerLeaseRequest {
            WorkerLeaseRequest(
                worker: request.worker, leaseMilliseconds: UInt32(clamping: request.leaseDuration.milliseconds),
                wanted: UInt32(clamping: max(0, portion.wanted)),
                taskTypes: portion.wanted > 0 ? request.taskTypes : [],
                queues: request.queues, held: renewsLeases ? heldLeases(ownedBy: portion.owner) : [],
                listsAllLeases: renewsLeases && isFullReport,
                preferredTasks: portion.preferredTasks, sortKeyLimit: portion.sortKeyLimit,
                offerLimit: portion.offerLimit)
        }

        func heldLeases(ownedBy owner: NodeName) -> [WorkerLease] {
            held.filter { view.ledger($0.attempt.ledger)?.primary.name == owner }
        }

        mutating func add(_ grant: WorkerGrant) {
            stopped += grant.stopped
            tasks += grant.assignments.map { assignment in
                LeasedTask(
                    lease: WorkerLease(attempt: assignment.attempt, holder: grant.holder), spec: assignment.spec,
                    parents: assignment.parents, checkpoint: assignment.checkpoint, awaited: assignment.awaited,
                    isLastAttempt: assignment.isLastAttempt)
            }
        }
    }

    /// Leases the best ready tasks in the cluster to the worker, querying their owners concurrently until `wanted`
    /// tasks are leased.
    ///
    /// - Parameters:
    ///   - renewsLeases: whether to renew the `held` leases at their owners.
    ///   - isFullReport: whether `held` is the worker's complete list of leases, which every owner must then receive.
    ///   - hasWaited: whether the worker has already waited for tasks in this poll.
    func leaseFromOwners(
        _ request: LeaseRequest, _ held: [WorkerLease], wanted: Int, renewsLeases: Bool, isFullReport: Bool,
        hasWaited: Bool
    ) async -> (tasks: [LeasedTask], stopped: [StoppedLease]) {
        guard let view = node.view else { return ([], []) }
        var round = LeaseRound(request, held, isFullReport: isFullReport, view)
        let interest = OfferInterest(types: request.taskTypes, queues: request.queues)
        var ownersToContact = Set(view.ledgers.map(\.primary.name)).filter {
            isFullReport || renewsLeases && !round.heldLeases(ownedBy: $0).isEmpty
        }
        var needsMore = wanted > 0
        var requests = 0
        while needsMore || !ownersToContact.isEmpty {
            requests += 1
            let remainder = wanted - round.tasks.count
            var portions =
                needsMore
                ? await components.workerRequests.selectTasksByOwner(remainder, for: interest, hasWaited: hasWaited)
                : []
            needsMore = !portions.isEmpty
            for owner in ownersToContact.sorted() where !portions.contains(where: { $0.owner == owner }) {
                portions.append(OfferBook.Selection(owner: owner, wanted: 0))
            }
            await requestLeases(portions, for: interest, ownersToContact, &round)
            ownersToContact = []
            // Try again, because the selected tasks may be gone or may not fit in one response.
            needsMore = needsMore && round.tasks.count < wanted && requests < Limits.leaseRounds && !Task.isCancelled
        }
        // Owners that run an older version send no offers, so query them one at a time.
        for owner in await components.workerRequests.ownersWithoutOffers(for: interest) where round.tasks.count < wanted
        {
            let portion = OfferBook.Selection(
                owner: owner, wanted: wanted - round.tasks.count, offerLimit: Limits.offers.lowerBound)
            await requestLeases([portion], for: interest, [], &round)
        }
        return (round.tasks, round.stopped)
    }

    /// Requests every owner's ready tasks now, bypassing the cached offers, so that a poll sees each task that was
    /// accepted or released before it started.
    func leaseFromFreshOffers(_ request: LeaseRequest, wanted: Int) async -> [LeasedTask] {
        guard let view = node.view else { return [] }
        let interest = OfferInterest(types: request.taskTypes, queues: request.queues)
        let offersRequest = WorkerLeaseRequest(
            worker: node.name, leaseMilliseconds: 0, taskTypes: interest.types, queues: interest.queues, offerLimit: 1)
        let best = await concurrentMap(Set(view.ledgers.map(\.primary.name)).sorted()) { [self] owner in
            let response = await node.rpc.call(
                .acquireLeases, offersRequest, at: owner,
                within: Limits.freshOfferTimeout + node.links.roundTripTimes.requestLatencyAllowance(to: owner))
            return node.valueOrLog(
                response, at: .request, "this lease request gives the worker no tasks from node \(owner)")?.offers?
                .tasks.first
                .map {
                    (owner: owner, offer: $0)
                }
        }.compactMap(\.self).sorted {
            ($1.offer.priority, $0.offer.enqueuedAt) < ($0.offer.priority, $1.offer.enqueuedAt)
        }
        var round = LeaseRound(request, [], isFullReport: false, view)
        for (owner, _) in best where round.tasks.count < wanted {
            let portion = OfferBook.Selection(
                owner: owner, wanted: wanted - round.tasks.count, offerLimit: Limits.offers.lowerBound)
            await requestLeases([portion], for: interest, [], &round)
        }
        return round.tasks
    }

    func requestLeases(
        _ portions: [OfferBook.Selection], for interest: OfferInterest, _ ownersToContact: Set<NodeName>,
        _ round: inout LeaseRound
    ) async {
        let requests = portions.map {
            ($0, round.ownerRequest(for: $0, renewsLeases: ownersToContact.contains($0.owner)))
        }
        let grants = await concurrentMap(requests) { [self] portion, ownerRequest in
            let response = await node.rpc.call(
                .acquireLeases, ownerRequest, at: portion.owner, within: Limits.ownerLeaseTimeout)
            let grant = node.valueOrLog(
                response, at: .request, "this lease request gives the worker no tasks from node \(portion.owner)")
            if portion.wanted > 0 { await components.workerRequests.recordGrant(portion, for: interest, grant) }
            return grant
        }
        for grant in grants { if let grant { round.add(grant) } }
    }
}

extension Limits {
    /// The maximum number of rounds of owner requests for one response to a worker.
    static let leaseRounds = 8
    /// How long a short poll waits for an owner's offers.
    static let freshOfferTimeout = Duration.milliseconds(500)
}
