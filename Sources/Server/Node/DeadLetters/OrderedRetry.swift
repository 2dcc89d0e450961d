import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusWire

/// Retries dead letters that have ordering keys, in the order of their IDs.
///
/// The tasks of one key can be stored on all nodes, as steps and messages are. If each owner retried its own, they would
/// take their places in the order in which the owners' claims arrive.
struct OrderedRetry {
    /// The retried tasks.
    private(set) var restarted: [TaskID] = []
    /// The number of tasks whose state does not allow a retry.
    private(set) var rejected = 0

    /// Retries the tasks that the owners have listed, until the time is up.
    init(of lists: [OrderedDeadLetters], at node: NodeContext) async {
        // An owner lists only its oldest tasks, and no listed task may pass one that was left out.
        let end = lists.filter { $0.oldest.count < $0.count }.compactMap(\.oldest.last?.id).min()
        let tasks = lists.flatMap(\.oldest).filter { task in end.map { task.id <= $0 } ?? true }
        let lanes = Dictionary(grouping: tasks, by: \.shard).indexSorted { $0.key < $1.key }
        let deadline = node.now + Limits.orderedRetryTime
        for part in await concurrentMap(
            lanes, { await Self(of: $0.value.map(\.id).indexSorted(), at: node, until: deadline) })
        {
            restarted += part.restarted
            rejected += part.rejected
        }
    }

    /// Stops at the first task that cannot be retried now, so that a later request still finds the rest in order.
    private init(of ids: [TaskID], at node: NodeContext, until deadline: Instant) async {
        for id in ids where node.now < deadline {
            // Dropped: the lookup error, because the response counts the task as `left`.
            switch try? await node.taskService.applyChange(.retry, to: id) {
            case .applied: restarted.append(id)
            case .rejected(.full, _), nil: return
            // The retry of another step has restarted its workflow.
            case .rejected(_, let task?) where task.status != .failed: restarted.append(id)
            case .rejected: rejected += 1
            }
        }
    }
}

extension Limits {
    /// How long one request keeps retrying tasks in order. Clients wait 20 s, and the owners have had up to 10 s.
    fileprivate static let orderedRetryTime = Duration.seconds(8)
}
