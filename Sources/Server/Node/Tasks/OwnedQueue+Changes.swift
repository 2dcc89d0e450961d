import ApusPrimitives
import ApusTaskLedger
import ApusViews
import ApusWire

/// Handles client requests to inspect, change or retry owned tasks.
extension OwnedQueue {
    /// Returns a task's diagnostic state, or nil if this node does not own the task or its state is not visible yet.
    func inspectTask(_ id: TaskID) -> TaskInspection? {
        guard let record = owner.task(id), owner.isVisible(record) else { return nil }
        return TaskInspection(
            record: record.summaryWithHistory,
            accepter: owner.ledger(containing: id).flatMap { view?.ledger($0)?.founder.name },
            cause: owner.waitCause(of: record, at: node.now), notReadyReason: notReadyReason,
            head: owner.blockingLaneHead(of: record)
        )
    }

    func handleTaskChange(_ request: TaskChangeRequest, _ reply: @escaping @Sendable (TaskChangeReply) -> Void) {
        let number = commits.nextRequestNumber()
        setPurging(request.change == .purge)
        let decision = owner.applyChange(
            request.change, for: request.task, request: number, at: node.now, timestamp: node.timestamp)
        setPurging(false)
        guard decision == .done else {
            let record = owner.task(request.task).flatMap { owner.isVisible($0) ? $0 : nil }
            return reply(TaskChangeReply(decision: decision, record: record))
        }
        whenCommitted(number) { isCommitted in
            // The commit failed, so the task may have another owner now.
            guard isCommitted else { return reply(TaskChangeReply(decision: .unsettled, record: nil)) }
            self.replyWhenTaskIsVisible(request.task) { reply(TaskChangeReply(decision: .done, record: $0)) }
        }
        scheduleTurn()
    }

    /// Starts or ends a purge. Dead letters that are removed during a purge are hidden in the archive.
    func setPurging(_ isPurging: Bool) {
        guard node.history.isPurging != isPurging else { return }
        writeToJournal()
        node.history.isPurging = isPurging
    }
}
