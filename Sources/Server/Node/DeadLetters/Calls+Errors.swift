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
        .init(.retryCounts, from: .members, .uint64, .taskCounts, by: \.queue) { queue, number, _ in
            queue.taskCounts(inRetryNumber: number)
        }
    }
}
