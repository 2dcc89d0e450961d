import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews

/// A busy worker brings outcomes and wants the next tasks. Where one owner has both, they share a commit: the worker waits half as long.
///
/// Tasks of other owners wait for the outcomes: their time would run while an owner that is slow holds the answer up.
extension NodeService {
    func settle(
        _ outcomes: [(lease: WorkerLease, outcome: LeaseOutcome)], asking request: LeaseRequest
    ) async -> (verdicts: [LeaseVerdict], tasks: [LeasedTask]) {
        // An owner that has to hear all that the worker has would take back the leases whose outcomes it has not got yet.
        guard let held = request.holding, request.limit > held.count, let view = node.view,
            let owner = onlyOwner(of: outcomes, in: view), await unreadiness() == nil,
            await actors.desk.remembers(request.worker, held + outcomes.map(\.lease)),
            await actors.desk.serves(request.taskTypes) == request.taskTypes,
            let visitor = await actors.desk.enter(request.worker)
        else { return (await settle(outcomes), []) }

        let visit = node.attendance.enter(request, at: node.now)
        let interest = OfferInterest(types: request.taskTypes, queues: request.queues)
        let portions = await actors.desk.choose(
            request.limit - held.count, of: owner, for: interest, isExpecting: false)
        async let leased = tasks(of: portions, for: interest, Round(request, held, isAll: false, view))
        let (verdicts, tasks) = await (settle(outcomes), leased)
        if !tasks.isEmpty { await actors.desk.remember(visitor, held + tasks.map(\.lease), isRenewed: false) }
        await actors.desk.leave(visitor)
        node.attendance.leave(visit, isLost: false, at: node.now)
        return (verdicts, tasks)
    }

    /// Nil also if a result is large, or an attempt waits: others are asked first, which takes a while.
    private func onlyOwner(of outcomes: [(lease: WorkerLease, outcome: LeaseOutcome)], in view: View) -> NodeName? {
        for case (_, .completed(let result)) in outcomes where result.count > node.configuration.inlineResultBytes {
            return nil
        }
        for case (_, .waits) in outcomes { return nil }
        guard let ledger = outcomes.first?.lease.attempt.ledger,
            outcomes.allSatisfy({ $0.lease.attempt.ledger == ledger })
        else { return nil }
        return view.ledger(ledger)?.primary.name
    }

    private func tasks(of portions: [OfferBook.Portion], for interest: OfferInterest, _ round: Round) async
        -> [LeasedTask]
    {
        var round = round
        await visit(portions, for: interest, [], &round)
        return round.tasks
    }
}
