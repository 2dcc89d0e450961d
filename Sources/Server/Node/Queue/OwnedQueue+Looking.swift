import ApusPrimitives
import ApusTaskLedger
import ApusWire

/// Going through many tasks for somebody who looks for some: in steps, between which the loop turns.
extension OwnedQueue {
    func list(_ request: ListRequest, _ reply: @escaping @Sendable (ListReply) -> Void) {
        let limit = min(Int(request.limit), Limits.pageTasks + 1)
        let (terms, fits) = (owner.terms, sieve(request))
        func told(_ record: TaskRecord) -> TaskRecord? {
            let record = tellable(record)
            return record.spec.isWorkflow == request.isOfWorkflows && fits(record, node.timestamp) ? record : nil
        }
        func answer(_ tasks: [TaskRecord], stoppedAt: TaskID? = nil) {
            reply(
                ListReply(
                    tasks: tasks.map { owner.withProgress($0).summary }, stoppedAt: stoppedAt,
                    covered: covered(since: terms), reasons: tasks.map { owner.waitReason(of: $0) }
                ).fitting)
        }
        guard request.ids.isEmpty else {
            let ids = request.ids.filter { id in
                request.before.map { id < $0 } ?? true && request.since.map { id.createdAt >= $0 } ?? true
            }
            let tasks = Set(ids).sorted(by: >).compactMap { owner.task($0).flatMap(told) }
            if let retry = request.retry { watchRetry(retry, of: tasks) }
            return answer(Array(tasks.prefix(limit)))
        }
        // The dead letters of a ledger that was just taken over are not known apart yet.
        if request.isOfLetters, !owner.isPassing {
            var search = DeadLetterSearch(before: request.before, since: request.since, limit: limit)
            return inSteps { [self] in
                let isOver = owner.search(&search) { fits($0, node.timestamp) }
                if isOver { answer(search.tasks) }
                return isOver
            }
        }
        var search = TaskSearch(
            before: request.before, since: request.since, limit: limit, budget: request.budget.map { max(1, Int($0)) })
        search.reading = request.reading
        inSteps { [self] in
            let isOver = owner.search(&search, told: told)
            if isOver { answer(search.tasks, stoppedAt: search.stoppedAt) }
            return isOver
        }
    }

    func groupLetters(_ request: ListRequest, _ reply: @escaping @Sendable (GroupsReply) -> Void) {
        var walk = DeadLetterWalk()
        let terms = owner.terms
        let (now, fits) = (node.timestamp, sieve(request))
        inSteps { [self] in
            owner.groupLetters(&walk) { fits($0, now) }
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
        // Most find what they want at once. But many that come in one read must not take a step each.
        if searches.isEmpty, step() { return }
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
    fileprivate var isOfLetters: Bool {
        statuses == 1 << TaskStatus.failed.rawValue && !isOfWorkflows && !readsPayloads
    }
}
