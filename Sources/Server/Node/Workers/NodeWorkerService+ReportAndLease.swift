import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews

/// Reports a busy worker's outcomes and leases its next tasks in one request. The new tasks come from the same owner
/// that records the outcomes, so both operations share one commit. This halves the time that the worker waits.
///
/// This request leases no tasks from other owners. If one owner were slow, it would delay the response, and the leases
/// from the other owners would be running out in the meantime.
extension NodeWorkerService {
    func reportOutcomes(
        _ outcomes: [(lease: WorkerLease, outcome: LeaseOutcome)], andLease request: LeaseRequest
    ) async -> (verdicts: [LeaseVerdict], tasks: [LeasedTask]) {
        // Combine the two operations only if this node's cache of the worker's leases is fresh. With a stale cache, the
        // owner would be sent the full list of the worker's leases. That list omits the just finished tasks, so the
        // owner would revoke their leases before it received their outcomes.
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
