import ApusPrimitives
import ApusTaskLedger
import ApusViews
import ApusWire

/// What clients want of tasks that this node owns, beyond cancelling: inspecting them, changing them, running them
/// again.
extension OwnedQueue {
    /// Nil: this node does not own the task, or must not tell of it yet.
    func inspect(_ id: TaskID) -> Inspection? {
        guard let record = owner.task(id), owner.isTellable(record) else { return nil }
        return Inspection(
            record: record.outline, accepter: owner.ledger(of: id).flatMap { view?.ledger($0)?.founder.name },
            cause: owner.waitCause(of: record, at: node.now), unreadiness: unreadiness, head: owner.head(before: record)
        )
    }

    func carryOut(_ wish: TaskChangeRequest, _ reply: @escaping @Sendable (TaskChangeReply) -> Void) {
        let number = commits.newRequest()
        setPurging(wish.wish == .purge)
        let decision = owner.carryOut(
            wish.wish, for: wish.task, request: number, at: node.now, timestamp: node.timestamp)
        setPurging(false)
        guard decision == .done else {
            let record = owner.task(wish.task).flatMap { owner.isTellable($0) ? $0 : nil }
            return reply(TaskChangeReply(decision: decision, record: record))
        }
        whenCommitted(number) { isCommitted in
            // Not committed: the task may have another owner now.
            guard isCommitted else { return reply(TaskChangeReply(decision: .unsettled, record: nil)) }
            self.settled(wish.task) { reply(TaskChangeReply(decision: .done, record: $0)) }
        }
        turn()
    }

    var letters: NodeStatus.Letters {
        let letters = owner.letters
        return NodeStatus.Letters(
            count: UInt64(letters.count), bytes: UInt64(letters.cost), oldest: letters.oldest, dropped: letters.dropped)
    }
}
