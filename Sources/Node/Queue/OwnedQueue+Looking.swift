import ApusPrimitives
import ApusTaskLedger
import ApusWire

/// Going through many tasks for somebody who looks for some: in steps, between which the loop turns.
extension OwnedQueue {
    func list(_ request: ListRequest, _ reply: @escaping @Sendable (ListReply) -> Void) {
        let limit = min(Int(request.limit), Limits.pageTasks + 1)
        let terms = owner.terms
        // The dead letters of a ledger that was just taken over are not known apart yet.
        if request.isOfLetters, !owner.isPassing {
            var search = DeadLetterSearch(before: request.before, since: request.since, limit: limit)
            return inSteps { [self] in
                let isOver = owner.search(&search) { request.fits($0, at: node.timestamp) }
                if isOver {
                    reply(ListReply(tasks: search.tasks.map(\.summary), covered: covered(since: terms)).fitting)
                }
                return isOver
            }
        }
        var search = TaskSearch(
            before: request.before, since: request.since, limit: limit, budget: request.budget.map { max(1, Int($0)) })
        inSteps { [self] in
            let isOver = owner.search(&search) {
                let record = tellable($0)
                return record.spec.isWorkflow == request.isOfWorkflows && request.fits(record, at: node.timestamp)
                    ? record : nil
            }
            if isOver {
                reply(
                    ListReply(
                        tasks: search.tasks.map { owner.withProgress($0).summary }, stoppedAt: search.stoppedAt,
                        covered: covered(since: terms)
                    ).fitting)
            }
            return isOver
        }
    }

    func groupLetters(_ request: ListRequest, _ reply: @escaping @Sendable (GroupsReply) -> Void) {
        var walk = DeadLetterWalk()
        let terms = owner.terms
        let now = node.timestamp
        inSteps { [self] in
            owner.groupLetters(&walk) { request.fits($0, at: now) }
            if walk.isOver { reply(GroupsReply(groups: walk.groups, covered: covered(since: terms))) }
            return walk.isOver
        }
    }

    /// The ledgers that this node has owned all along since it looked at `terms`.
    func covered(since terms: [LedgerID: Term]) -> Set<LedgerID> {
        Set(terms.filter { owner.term(of: $0.key) == $0.value }.keys)
    }

    /// Calls `step` until it says that it is over. Searches take turns: what else the node does waits for one step, however many
    /// clients look for something.
    func inSteps(_ step: @escaping () -> Bool) {
        // Most find what they want at once.
        if step() { return }
        searches.append(step)
        if searches.count == 1 { lookOnLater() }
    }

    private func lookOnLater() { node.scheduler.execute { [self] in onLoop { $0.lookOn() } } }

    private func lookOn() {
        guard let step = searches.first else { return }
        let isOver = step()
        searches.removeFirst()
        if !isOver { searches.append(step) }
        if !searches.isEmpty { lookOnLater() }
    }
}

extension ListRequest {
    fileprivate var isOfLetters: Bool { statuses == 1 << TaskStatus.failed.rawValue && !isOfWorkflows }
}
