import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews

/// Reports a busy worker's outcomes and leases its next tasks in one request. If the same owner handles both
/// operations, they share a commit, which halves the worker's wait.
///
/// Tasks of other owners are not leased in this request, because their lease time would run out while a slow owner
/// delays the response.
extension NodeWorkerService {
    func reportOutcomes(
        _ outcomes: [(lease: WorkerLease, outcome: LeaseOutcome)], andLease request: LeaseRequest
    ) async -> (verdicts: [LeaseVerdict], tasks: [LeasedTask]) {
        // Require a fresh lease cache. Otherwise, the owner would get a full lease report and revoke the leases whose
        // outcomes it has not received yet.
        guard let held = request.heldLeases, request.limit > held.count, let view = node.view,
            let owner = singleOwner(of: outcomes, in: view), await healthService.notReadyReason() == nil,
            await components.workerRequests.hasFreshLeaseCache(
                forWorker: request.worker, matching: held + outcomes.map(\.lease)),
            await components.workerRequests.registerServedTypes(request.taskTypes) == request.taskTypes,
            let poll = await components.workerRequests.beginPoll(for: request.worker)
        else { return (await reportOutcomes(outcomes), []) }

        let requestID = node.workerPresence.recordRequest(request, at: node.now)
        let interest = OfferInterest(types: request.taskTypes, queues: request.queues)
        let selections = await components.workerRequests.selectTasksByOwner(
            upTo: request.limit - held.count, restrictedTo: owner, for: interest, hasWaitedForTasks: false)
        async let leased = leaseSelectedTasks(
            selections, for: interest,
            in: LeaseAcquirer.LeaseRound(request, heldLeases: held, isFullReport: false, view: view))
        let (verdicts, tasks) = await (reportOutcomes(outcomes), leased)
        if !tasks.isEmpty {
            await components.workerRequests.cacheLeases(
                for: poll, heldLeases: held + tasks.map(\.lease), wereJustRenewed: false)
        }
        await components.workerRequests.endPoll(poll)
        node.workerPresence.recordResponse(requestID, isDisconnected: false, at: node.now)
        return (verdicts, tasks)
    }

    /// Returns the owner of the outcomes' ledger, if all outcomes belong to the same ledger. Returns nil otherwise, and
    /// also if an outcome is a large result or a suspension, which needs slow requests to other nodes first.
    private func singleOwner(of outcomes: [(lease: WorkerLease, outcome: LeaseOutcome)], in view: View) -> NodeName? {
        for case (_, .completed(let result)) in outcomes where result.count > node.configuration.inlineResultBytes {
            return nil
        }
        for case (_, .suspended) in outcomes { return nil }
        guard let ledger = outcomes.first?.lease.attempt.ledger,
            outcomes.allSatisfy({ $0.lease.attempt.ledger == ledger })
        else { return nil }
        return view.ledger(ledger)?.primary.name
    }

    private func leaseSelectedTasks(
        _ selections: [OfferBook.Selection], for interest: OfferInterest, in round: LeaseAcquirer.LeaseRound
    )
        async
        -> [LeasedTask]
    {
        var round = round
        await leaseAcquirer.requestLeases(selections, for: interest, renewingAtOwners: [], into: &round)
        return round.tasks
    }
}
