import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews

/// A busy worker brings outcomes and wants the next tasks. Where one owner has both, they share a commit: the worker waits half as long.
///
/// Tasks of other owners wait for the outcomes: their time would run while an owner that is slow holds the answer up.
extension NodeService {
    func reportOutcomes(
        _ outcomes: [(lease: WorkerLease, outcome: LeaseOutcome)], andLease request: LeaseRequest
    ) async -> (verdicts: [LeaseVerdict], tasks: [LeasedTask]) {
        // An owner that has to hear all that the worker has would take back the leases whose outcomes it has not got yet.
        guard let held = request.heldLeases, request.limit > held.count, let view = node.view,
            let owner = singleOwner(of: outcomes, in: view), await notReadyReason() == nil,
            await components.workerRequests.hasFreshLeaseCache(request.worker, held + outcomes.map(\.lease)),
            await components.workerRequests.registerServedTypes(request.taskTypes) == request.taskTypes,
            let poll = await components.workerRequests.beginPoll(request.worker)
        else { return (await reportOutcomes(outcomes), []) }

        let requestID = node.workerPresence.recordRequest(request, at: node.now)
        let interest = OfferInterest(types: request.taskTypes, queues: request.queues)
        let portions = await components.workerRequests.choosePortions(
            request.limit - held.count, of: owner, for: interest, hasWaited: false)
        async let leased = leasePortions(portions, for: interest, LeaseRound(request, held, isFullReport: false, view))
        let (verdicts, tasks) = await (reportOutcomes(outcomes), leased)
        if !tasks.isEmpty {
            await components.workerRequests.cacheLeases(poll, held + tasks.map(\.lease), isRenewed: false)
        }
        await components.workerRequests.endPoll(poll)
        node.workerPresence.recordResponse(requestID, isDisconnected: false, at: node.now)
        return (verdicts, tasks)
    }

    /// Nil also if a result is large, or an attempt waits: others are asked first, which takes a while.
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

    private func leasePortions(_ portions: [OfferBook.Selection], for interest: OfferInterest, _ round: LeaseRound)
        async
        -> [LeasedTask]
    {
        var round = round
        await requestLeases(portions, for: interest, [], &round)
        return round.tasks
    }
}
