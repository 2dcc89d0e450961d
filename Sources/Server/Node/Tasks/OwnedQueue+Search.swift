import ApusPrimitives
import ApusTaskLedger
import ApusWire

/// Lists, searches and groups tasks in slices, yielding to the event loop between slices.
extension OwnedQueue {
    func listTasks(_ request: ListRequest, _ reply: @escaping @Sendable (ListReply) -> Void) {
        let limit = min(Int(request.limit), Limits.pageTasks + 1)
        let (terms, filter) = (owner.terms, makeFilter(for: request))
        func visibleRecordIfMatching(_ record: TaskRecord) -> TaskRecord? {
            let record = recordVisibleToClients(record)
            return (record.spec.kind == .workflow) == request.listsWorkflows
                && filter.matches(record, at: node.timestamp, on: self) ? record : nil
        }
        func sendPage(_ tasks: [TaskRecord], stoppedAt: TaskID? = nil, isIncomplete: Bool = false) {
            reply(
                ListReply(
                    tasks: tasks.map { owner.recordWithLatestProgress($0).summary }, stoppedAt: stoppedAt,
                    covered: isIncomplete ? [] : ledgersStillOwned(inTerms: terms),
                    reasons: tasks.map { owner.waitReason(of: $0) }
                ).truncatedToFit)
        }
        guard request.ids.isEmpty else {
            let ids = request.ids.filter(request.includesCreationTime)
            return runSearchSlices(with: filter) { [self] isPreview in
                if isPreview {
                    for id in ids { _ = owner.task(id).flatMap(visibleRecordIfMatching) }
                    return false
                }
                let tasks = Set(ids).indexSorted(by: >).compactMap { owner.task($0).flatMap(visibleRecordIfMatching) }
                if let retry = request.retry { startTrackingRetry(number: retry, of: tasks) }
                sendPage(Array(tasks.prefix(limit)), isIncomplete: filter.isIncomplete)
                return true
            }
        }
        // Use the dead letter index unless this node is still scanning a ledger after a failover. The index is
        // incomplete until that scan ends.
        if request.isDeadLetterQuery, !owner.isRecovering {
            var search = DeadLetterSearch(before: request.before, since: request.since, limit: limit)
            return slices.runUntilTrue { [self] in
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
        let deadline =
            request.readsPayloads && request.budget != nil ? node.now + Limits.payloadSearchTime : .distantFuture
        runSearchSlices(with: filter) { [self] isPreview in
            if isPreview {
                filter.previewNextSlice(of: search, at: node.timestamp, on: self)
                return false
            }
            var isOver = owner.inspector.advanceTaskSearch(&search, select: visibleRecordIfMatching)
            if !isOver, node.now > deadline {
                search.stop()
                isOver = true
            }
            if isOver { sendPage(search.tasks, stoppedAt: search.stoppedAt, isIncomplete: filter.isIncomplete) }
            return isOver
        }
    }

    func collectDeadLetterGroups(
        matching request: ListRequest, reply: @escaping @Sendable (DeadLetterGroupsReply) -> Void
    ) {
        var walk = DeadLetterGroupScan()
        let terms = owner.terms
        let (now, filter) = (node.timestamp, makeFilter(for: request))
        let deadline = node.now + Limits.deadLetterGroupingTime
        runSearchSlices(with: filter) { [self] isPreview in
            if isPreview {
                var preview = walk
                owner.inspector.advanceDeadLetterGroupScan(&preview) { filter.matches($0, at: now, on: self) }
                return false
            }
            owner.inspector.advanceDeadLetterGroupScan(&walk) { filter.matches($0, at: now, on: self) }
            let isOver = walk.isComplete || node.now > deadline
            if isOver {
                reply(
                    DeadLetterGroupsReply(
                        groups: walk.groups, covered: filter.isIncomplete ? [] : ledgersStillOwned(inTerms: terms)))
            }
            return isOver
        }
    }

    /// Creates a filter that is isolated to this actor, so that several closures may share it.
    private func makeFilter(for request: ListRequest) -> TaskFilter { TaskFilter(request) }

    /// Runs the slices of a search until one returns true. Before each slice, loads the payloads that it will examine.
    ///
    /// - Parameter slice: In a preview, it must pass its tasks to the filter without advancing the search.
    func runSearchSlices(with filter: TaskFilter, slice: @escaping (_ isPreview: Bool) -> Bool) {
        guard filter.readsPayloads else { return slices.runUntilTrue { slice(false) } }
        slices.runUntilTrue { self.loadPayloadsOrRunSlice(with: filter, slice: slice) }
    }

    /// Returns true if the search is over, or will continue after a disk read.
    private func loadPayloadsOrRunSlice(
        with filter: TaskFilter, slice: @escaping (_ isPreview: Bool) -> Bool
    ) -> Bool {
        let references = filter.payloadsNeeded { _ = slice(true) }
        guard !references.isEmpty else {
            let isOver = slice(false)
            filter.forgetSearchedPayloads()
            return isOver
        }
        payloads.load(references, for: .task, on: self) { loaded in
            filter.search(references, in: loaded)
            self.runSearchSlices(with: filter, slice: slice)
        }
        return true
    }

    /// Returns the ledgers in `terms` that this node still owns in the same term. An unchanged term proves that this
    /// node has owned the ledger without interruption.
    func ledgersStillOwned(inTerms terms: [LedgerID: Term]) -> Set<LedgerID> {
        Set(terms.filter { owner.term(of: $0.key) == $0.value }.keys)
    }

    func collectErrorGroups(matching request: ListRequest, reply: @escaping @Sendable (ErrorsReply) -> Void) {
        var scan = ErrorGroupScan()
        let (terms, now, deadline) = (owner.terms, node.timestamp, node.now + Limits.errorGroupingTime)
        slices.runUntilTrue { [self] in
            let isOver = owner.inspector.advanceErrorGroupScan(&scan, isOutOfTime: node.now > deadline) {
                request.matches($0, at: now)
            }
            guard isOver else { return false }
            var groups = scan.groups
            for group in node.meters.onLoop.errors.recentErrorGroups(
                at: now, queue: request.queue, taskType: request.taskType)
            {
                groups.add(group)
            }
            reply(ErrorsReply(groups: groups, covered: ledgersStillOwned(inTerms: terms)))
            return true
        }
    }

    func findStalledOrderingKeys(reply: @escaping @Sendable (StalledKeys) -> Void) {
        var scan = StalledKeyScan()
        slices.runUntilTrue { [self] in
            let isFinished = owner.inspector.advanceStalledKeyScan(&scan, at: node.now, timestamp: node.timestamp)
            if isFinished { startTask { [scan] queue in reply(await queue.resolveStalledKeys(of: scan)) } }
            return isFinished
        }
    }

    /// Groups tasks that were retried one by one under the retry ID `number`, so that their outcomes are counted like
    /// those of a bulk retry. Tasks that have already finished are counted immediately.
    private func startTrackingRetry(number: UInt64, of tasks: [TaskRecord]) {
        node.meters.onLoop.retries.trackTasks(tasks.map(\.id), inBulkRetry: number)
        for task in tasks.compactMap({ owner.task($0.id) }) where task.status.isFinal {
            node.meters.onLoop.retries.recordFinishedTask(task)
        }
    }

    func taskCounts(inRetryNumber number: UInt64) -> TaskCounts {
        node.meters.onLoop.retries.taskCounts(inBulkRetry: number) { owner.ledger(containing: $0) != nil }
    }
}

extension ListRequest {
    fileprivate var isDeadLetterQuery: Bool {
        statuses == 1 << TaskStatus.failed.rawValue && !listsWorkflows && !readsPayloads
    }
}

extension Limits {
    /// The time after which a payload search ends its page, so that a slow disk does not make the caller time out.
    fileprivate static let payloadSearchTime = Duration.seconds(1)
    /// How long an owner reads dead letters for error groups. Only memory bounds their number.
    static let errorGroupingTime = Duration.milliseconds(1500)
    /// How long an owner reads dead letters for dead letter groups.
    static let deadLetterGroupingTime = Duration.seconds(4)
}
