import ApusPrimitives
import ApusTaskLedger
import ApusWire

/// Lists and searches tasks in steps, yielding to the event loop between steps.
extension OwnedQueue {
    func listTasks(_ request: ListRequest, _ reply: @escaping @Sendable (ListReply) -> Void) {
        let limit = min(Int(request.limit), Limits.pageTasks + 1)
        let (terms, matches) = (owner.terms, makeFilter(for: request))
        func visibleMatch(_ record: TaskRecord) -> TaskRecord? {
            let record = visibleRecord(record)
            return record.spec.isWorkflow == request.listsWorkflows && matches(record, node.timestamp) ? record : nil
        }
        func sendPage(_ tasks: [TaskRecord], stoppedAt: TaskID? = nil) {
            reply(
                ListReply(
                    tasks: tasks.map { owner.withProgress($0).summary }, stoppedAt: stoppedAt,
                    covered: ledgersOwned(since: terms), reasons: tasks.map { owner.waitReason(of: $0) }
                ).truncatedToFit)
        }
        guard request.ids.isEmpty else {
            let ids = request.ids.filter { id in
                request.before.map { id < $0 } ?? true && request.since.map { id.createdAt >= $0 } ?? true
            }
            let tasks = Set(ids).sorted(by: >).compactMap { owner.task($0).flatMap(visibleMatch) }
            if let retry = request.retry { startTrackingRetry(retry, of: tasks) }
            return sendPage(Array(tasks.prefix(limit)))
        }
        // The dead letter index is incomplete during the recovery scan that follows a failover.
        if request.isDeadLetterQuery, !owner.isRecovering {
            var search = DeadLetterSearch(before: request.before, since: request.since, limit: limit)
            return runInSteps { [self] in
                let isOver = owner.inspector.search(&search) { matches($0, node.timestamp) }
                if isOver { sendPage(search.tasks) }
                return isOver
            }
        }
        var search = TaskSearch(
            before: request.before, since: request.since, limit: limit, budget: request.budget.map { max(1, Int($0)) })
        search.scope = request.reading
        runInSteps { [self] in
            let isOver = owner.inspector.search(&search, select: visibleMatch)
            if isOver { sendPage(search.tasks, stoppedAt: search.stoppedAt) }
            return isOver
        }
    }

    func groupDeadLetters(_ request: ListRequest, _ reply: @escaping @Sendable (DeadLetterGroupsReply) -> Void) {
        var walk = DeadLetterGroupScan()
        let terms = owner.terms
        let (now, matches) = (node.timestamp, makeFilter(for: request))
        runInSteps { [self] in
            owner.inspector.groupDeadLetters(&walk) { matches($0, now) }
            if walk.isComplete {
                reply(DeadLetterGroupsReply(groups: walk.groups, covered: ledgersOwned(since: terms)))
            }
            return walk.isComplete
        }
    }

    /// Returns the ledgers that this node has owned continuously since `terms` was captured.
    func ledgersOwned(since terms: [LedgerID: Term]) -> Set<LedgerID> {
        Set(terms.filter { owner.term(of: $0.key) == $0.value }.keys)
    }

    /// Calls `step` repeatedly until it returns true. Concurrent searches run round-robin, so other work waits for only
    /// one step, however many searches are active.
    func runInSteps(_ step: @escaping () -> Bool) {
        // Most searches finish in their first step, so run it now. If other searches are queued, wait, so that a burst
        // of requests cannot run one step each.
        if searches.isEmpty, step() { return }
        searches.append(step)
        if searches.count == 1 { scheduleNextStep() }
    }

    private func scheduleNextStep() { node.scheduler.execute { [self] in onLoop { $0.runNextStep() } } }

    private func runNextStep() {
        guard let step = searches.first else { return }
        let isOver = step()
        searches.removeFirst()
        if !isOver { searches.append(step) }
        if !searches.isEmpty { scheduleNextStep() }
    }
}

extension ListRequest {
    fileprivate var isDeadLetterQuery: Bool {
        statuses == 1 << TaskStatus.failed.rawValue && !listsWorkflows && !readsPayloads
    }
}
