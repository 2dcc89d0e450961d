import ApusPrimitives
import ApusTaskLedger
import ApusWire

extension Call {
    /// Dead letters, tasks that retry, and the failed attempts of the last hour, by their cause.
    static var errors: Call<ListRequest, ErrorsReply> {
        .init(.errors, from: .members, .listRequest, .errorsReply, laterBy: \.queue) { queue, request, _, reply in
            queue.groupErrors(request, reply)
        }
    }

    /// The ordering keys whose first task has blocked the others for a long time.
    static var stalledKeys: Call<Void, StalledKeys> {
        .init(.stalledKeys, from: .members, .none, .stalledKeys, laterBy: \.queue) { queue, _, _, reply in
            queue.findStalledKeys(reply)
        }
    }

    /// What became of the dead letters of a retry.
    static var retried: Call<UInt64, TaskCounts> {
        .init(.retried, from: .members, .number, .taskCounts, by: \.queue) { queue, number, _ in queue.retried(number) }
    }
}

extension Codec {
    static var errorsReply: Codec<ErrorsReply> { .init({ $0.errorsReply($1) }, { try $0.errorsReply() }) }
    static var stalledKeys: Codec<StalledKeys> { .init({ $0.stalledKeys($1) }, { try $0.stalledKeys() }) }
    static var taskCounts: Codec<TaskCounts> { .init({ $0.taskCounts($1) }, { try $0.taskCounts() }) }
}

extension OwnedQueue {
    fileprivate func groupErrors(_ request: ListRequest, _ reply: @escaping @Sendable (ErrorsReply) -> Void) {
        var walk = ErrorWalk()
        let (terms, now) = (owner.terms, node.timestamp)
        inSteps { [self] in
            guard owner.groupErrors(&walk, where: { request.fits($0, at: now) }) else { return false }
            var groups = walk.groups
            for group in node.meters.onLoop.errors.recent(at: now, queue: request.queue, taskType: request.taskType) {
                groups.add(group)
            }
            reply(ErrorsReply(groups: groups, covered: covered(since: terms)))
            return true
        }
    }

    fileprivate func findStalledKeys(_ reply: @escaping @Sendable (StalledKeys) -> Void) {
        var scan = StalledKeyScan()
        inSteps { [self] in
            let isOver = owner.findStalledKeys(&scan, at: node.now, timestamp: node.timestamp)
            if isOver { reply(scan.found) }
            return isOver
        }
    }

    /// Starts counting how tasks end that were retried one by one. Some may have finished already.
    func watchRetry(_ number: UInt64, of tasks: [TaskRecord]) {
        node.meters.onLoop.retries.begun(tasks.map(\.id), by: number)
        for task in tasks.compactMap({ owner.task($0.id) }) where task.status.isFinal {
            node.meters.onLoop.retries.ended(task)
        }
    }

    fileprivate func retried(_ number: UInt64) -> TaskCounts {
        node.meters.onLoop.retries.counts(of: number) { owner.ledger(of: $0) != nil }
    }
}
