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

    /// What became of the dead letters of a retry.
    static var retried: Call<UInt64, TaskCounts> {
        .init(.retried, from: .members, .number, .taskCounts, by: \.queue) { queue, number, _ in queue.retried(number) }
    }
}

extension Codec {
    static var errorsReply: Codec<ErrorsReply> { .init({ $0.errorsReply($1) }, { try $0.errorsReply() }) }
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

    fileprivate func retried(_ number: UInt64) -> TaskCounts {
        node.meters.onLoop.retries.counts(of: number) { owner.ledger(of: $0) != nil }
    }
}
