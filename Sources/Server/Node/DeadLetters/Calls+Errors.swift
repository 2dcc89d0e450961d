import ApusPrimitives
import ApusTaskLedger
import ApusWire

extension Call {
    /// Returns dead letters, retrying tasks and the last hour's failed attempts, grouped by cause.
    static var errors: Call<ListRequest, ErrorsReply> {
        .init(.errors, from: .members, .listRequest, .errorsReply, deferredBy: \.queue) { queue, request, _, reply in
            queue.collectErrorGroups(matching: request, reply: reply)
        }
    }

    /// Returns the stalled ordering keys. Tasks with the same ordering key run one after another, and a key is stalled
    /// if its first task has blocked the later ones for a long time.
    static var stalledKeys: Call<Void, StalledKeys> {
        .init(.stalledKeys, from: .members, .none, .stalledKeys, deferredBy: \.queue) { queue, _, _, reply in
            queue.findStalledOrderingKeys(reply: reply)
        }
    }

    /// Returns the status counts of the tasks in a bulk retry.
    static var retryCounts: Call<UInt64, TaskCounts> {
        .init(.retried, from: .members, .number, .taskCounts, by: \.queue) { queue, number, _ in
            queue.taskCounts(inRetryNumber: number)
        }
    }
}

extension Codec {
    static var errorsReply: Codec<ErrorsReply> { .init({ $0.writeErrorsReply($1) }, { try $0.readErrorsReply() }) }
    static var stalledKeys: Codec<StalledKeys> { .init({ $0.writeStalledKeys($1) }, { try $0.readStalledKeys() }) }
    static var taskCounts: Codec<TaskCounts> { .init({ $0.writeTaskCounts($1) }, { try $0.readTaskCounts() }) }
}
