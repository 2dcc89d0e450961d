import ApusPrimitives
import ApusTaskLedger
import ApusViews
import ApusWire

/// Handles client requests to inspect, change or retry owned tasks.
extension OwnedQueue {
    /// Returns a task's diagnostic state. Returns nil if this node does not own the task, or cannot report the task's
    /// state to clients yet.
    func inspectTask(_ id: TaskID) -> TaskInspection? {
        guard let record = owner.task(id), owner.isVisible(record) else { return nil }
        return TaskInspection(
            record: record.summaryWithHistory,
            accepter: owner.ledger(containing: id).flatMap { view?.ledger($0)?.founder.name },
            cause: owner.waitCause(of: record), notReadyReason: notReadyReason,
            head: owner.orderingKeyBlocker(of: record)
        )
    }

    func applyTaskChange(_ request: TaskChangeRequest, reply: @escaping @Sendable (TaskChangeReply) -> Void) {
        let number = commits.nextRequestNumber()
        setPurging(request.change == .purge)
        let decision = owner.applyChange(
            request.change, for: request.task, requestID: number, at: node.now, timestamp: node.timestamp)
        setPurging(false)
        guard decision == .done else {
            let record = owner.clientTask(request.task).flatMap { owner.isVisible($0) ? $0 : nil }
            return reply(TaskChangeReply(decision: decision, record: record))
        }
        whenCommitted(requestNumber: number) { isCommitted in
            // The commit failed, so the task may have another owner now.
            guard isCommitted else { return reply(TaskChangeReply(decision: .unsettled, record: nil)) }
            self.replyOnceOutcomeIsCommitted(of: request.task) { reply(TaskChangeReply(decision: .done, record: $0)) }
        }
        scheduleTurn()
    }

    /// Marks the start or end of a dead letter purge. Dead letters that are removed while `isPurging` is true are also
    /// hidden in the archive of finished tasks.
    func setPurging(_ isPurging: Bool) {
        guard node.history.onLoop({ $0.isPurging }) != isPurging else { return }
        writePendingRecordsToJournal()
        node.history.onLoop { $0.isPurging = isPurging }
    }
}
