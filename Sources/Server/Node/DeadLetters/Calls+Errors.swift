import ApusPrimitives
import ApusTaskLedger
import ApusWire

extension Call {
    /// Returns dead letters, retrying tasks and the last hour's failed attempts, grouped by cause.
    static var errors: Call<ListRequest, ErrorsReply> {
        .init(.errors, from: .members, .listRequest, .errorsReply, deferredBy: \.queue) { queue, request, _, reply in
            queue.groupErrors(request, reply)
        }
    }

    /// Returns the ordering keys whose first task has blocked the others for a long time.
    static var stalledKeys: Call<Void, StalledKeys> {
        .init(.stalledKeys, from: .members, .none, .stalledKeys, deferredBy: \.queue) { queue, _, _, reply in
            queue.findStalledKeys(reply)
        }
    }

    /// Returns the status counts of the tasks in a bulk retry.
    static var retryCounts: Call<UInt64, TaskCounts> {
        .init(.retried, from: .members, .number, .taskCounts, by: \.queue) { queue, number, _ in
            queue.retryCounts(for: number)
        }
    }
}

extension Codec {
    static var errorsReply: Codec<ErrorsReply> { .init({ $0.writeErrorsReply($1) }, { try $0.readErrorsReply() }) }
    static var stalledKeys: Codec<StalledKeys> { .init({ $0.writeStalledKeys($1) }, { try $0.readStalledKeys() }) }
    static var taskCounts: Codec<TaskCounts> { .init({ $0.writeTaskCounts($1) }, { try $0.readTaskCounts() }) }
}

extension OwnedQueue {
    fileprivate func groupErrors(_ request: ListRequest, _ reply: @escaping @Sendable (ErrorsReply) -> Void) {
        var scan = ErrorGroupScan()
        let (terms, now) = (owner.terms, node.timestamp)
        runInSteps { [self] in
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

    fileprivate func findStalledKeys(_ reply: @escaping @Sendable (StalledKeys) -> Void) {
        var scan = StalledKeyScan()
        runInSteps { [self] in
            let isFinished = owner.inspector.findStalledKeys(&scan, at: node.now, timestamp: node.timestamp)
            if isFinished { reply(scan.found) }
            return isFinished
        }
    }

    /// Starts counting the outcomes of tasks that were retried individually. Some of them may have finished already.
    func startTrackingRetry(_ number: UInt64, of tasks: [TaskRecord]) {
        node.meters.onLoop.retries.trackTasks(tasks.map(\.id), inRetry: number)
        for task in tasks.compactMap({ owner.task($0.id) }) where task.status.isFinal {
            node.meters.onLoop.retries.recordFinished(task)
        }
    }

    fileprivate func retryCounts(for number: UInt64) -> TaskCounts {
        node.meters.onLoop.retries.counts(of: number) { owner.ledger(of: $0) != nil }
    }
}
