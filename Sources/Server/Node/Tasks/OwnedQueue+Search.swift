import ApusPrimitives
import ApusTaskLedger
import ApusWire

/// Lists, searches and groups tasks in steps, yielding to the event loop between steps.
extension OwnedQueue {
    func listTasks(_ request: ListRequest, _ reply: @escaping @Sendable (ListReply) -> Void) {
        let limit = min(Int(request.limit), Limits.pageTasks + 1)
        let (terms, filter) = (owner.terms, TaskFilter(request))
        func visibleRecordIfMatching(_ record: TaskRecord) -> TaskRecord? {
            let record = visibleRecord(record)
            return record.spec.isWorkflow == request.listsWorkflows
                && filter.matches(record, at: node.timestamp, on: self) ? record : nil
        }
        func sendPage(_ tasks: [TaskRecord], stoppedAt: TaskID? = nil) {
            reply(
                ListReply(
                    tasks: tasks.map { owner.recordWithLatestProgress($0).summary }, stoppedAt: stoppedAt,
                    covered: ledgersOwned(since: terms), reasons: tasks.map { owner.waitReason(of: $0) }
                ).truncatedToFit)
        }
        guard request.ids.isEmpty else {
            let ids = request.ids.filter { id in
                request.before.map { id < $0 } ?? true && request.since.map { id.createdAt >= $0 } ?? true
            }
            let tasks = Set(ids).sorted(by: >).compactMap { owner.task($0).flatMap(visibleRecordIfMatching) }
            if let retry = request.retry { startTrackingRetry(retry, of: tasks) }
            return sendPage(Array(tasks.prefix(limit)))
        }
        // The dead letter index is incomplete during the recovery scan that follows a failover.
        if request.isDeadLetterQuery, !owner.isRecovering {
            var search = DeadLetterSearch(before: request.before, since: request.since, limit: limit)
            return node.steps.run { [self] in
                let isOver = owner.inspector.advanceDeadLetterSearch(&search) {
                    filter.matches($0, at: node.timestamp, on: self)
                }
                if isOver { sendPage(search.tasks) }
                return isOver
            }
        }
        var search = TaskSearch(
            before: request.before, since: request.since, limit: limit, budget: request.budget.map { max(1, Int($0)) })
        search.scope = request.reading
        node.steps.run { [self] in
            let isOver = owner.inspector.advanceTaskSearch(&search, select: visibleRecordIfMatching)
            if isOver { sendPage(search.tasks, stoppedAt: search.stoppedAt) }
            return isOver
        }
    }

    func groupDeadLetters(_ request: ListRequest, _ reply: @escaping @Sendable (DeadLetterGroupsReply) -> Void) {
        var walk = DeadLetterGroupScan()
        let terms = owner.terms
        let (now, filter) = (node.timestamp, TaskFilter(request))
        node.steps.run { [self] in
            owner.inspector.groupDeadLetters(&walk) { filter.matches($0, at: now, on: self) }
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

    func groupErrors(_ request: ListRequest, _ reply: @escaping @Sendable (ErrorsReply) -> Void) {
        var scan = ErrorGroupScan()
        let (terms, now) = (owner.terms, node.timestamp)
        node.steps.run { [self] in
            guard owner.inspector.groupErrors(&scan, where: { request.matches($0, at: now) }) else { return false }
            var groups = scan.groups
            for group in node.meters.onLoop.errors.recentGroups(
                at: now, queue: request.queue, taskType: request.taskType)
            {
                groups.add(group)
            }
            reply(ErrorsReply(groups: groups, covered: ledgersOwned(since: terms)))
            return true
        }
    }

    func findStalledKeys(_ reply: @escaping @Sendable (StalledKeys) -> Void) {
        var scan = StalledKeyScan()
        node.steps.run { [self] in
            let isFinished = owner.inspector.findStalledKeys(&scan, at: node.now, timestamp: node.timestamp)
            if isFinished { reply(scan.found) }
            return isFinished
        }
    }

    /// Starts counting the outcomes of tasks that were retried individually. Some of them may have finished already.
    private func startTrackingRetry(_ number: UInt64, of tasks: [TaskRecord]) {
        node.meters.onLoop.retries.trackTasks(tasks.map(\.id), inRetry: number)
        for task in tasks.compactMap({ owner.task($0.id) }) where task.status.isFinal {
            node.meters.onLoop.retries.recordFinished(task)
        }
    }

    func retryCounts(for number: UInt64) -> TaskCounts {
        node.meters.onLoop.retries.taskCounts(inRetry: number) { owner.ledger(containing: $0) != nil }
    }
}

extension ListRequest {
    fileprivate var isDeadLetterQuery: Bool {
        statuses == 1 << TaskStatus.failed.rawValue && !listsWorkflows && !readsPayloads
    }
}
