import ApusPrimitives
import ApusTaskLedger
import ApusViews

/// Handles export and restore requests, and the outcomes of scheduled backups, on the primary of a ledger.
extension OwnedQueue {
    /// Returns whether this node holds a permit and has the view with this number. A node that may have been replaced
    /// could lack newer tasks.
    private func canServeBackupRequests(inView number: UInt64) -> Bool { isAuthoritative && view?.number == number }

    func handleExport(_ request: ExportRequest, _ reply: @escaping @Sendable (ExportPart?) -> Void) {
        let number = commits.nextRequestNumber()
        guard canServeBackupRequests(inView: request.view),
            let part = owner.export(request, request: number, at: node.now, timestamp: node.timestamp)
        else { return reply(nil) }
        whenCommitted(number) { reply($0 ? part : nil) }
        scheduleTurn()
    }

    func handleTaskPresenceRequest(
        _ request: LedgerRequest<TaskID>, _ reply: @escaping @Sendable ([TaskPresence]?) -> Void
    ) {
        let number = commits.nextRequestNumber()
        guard canServeBackupRequests(inView: request.view),
            let known = owner.checkPresence(of: request.elements, in: request.ledger, request: number, at: node.now)
        else { return reply(nil) }
        whenCommitted(number) { reply($0 ? known : nil) }
        scheduleTurn()
    }

    func handleRestore(_ request: LedgerRequest<BackupEntry>, _ reply: @escaping @Sendable (RestoreDecision) -> Void) {
        guard canServeBackupRequests(inView: request.view), !isDraining, !node.ledgerWriter.isCongested else {
            return reply(.retryLater)
        }
        guard !node.ledgerWriter.isFull else { return reply(.full) }
        let number = commits.nextRequestNumber()
        let decision = owner.restore(
            request.elements, into: request.ledger, request: number, at: node.now, timestamp: node.timestamp)
        guard case .done = decision else { return reply(decision) }
        whenCommitted(number) { reply($0 ? decision : .retryLater) }
        scheduleTurn()
    }

    /// Records the outcome of a scheduled backup in its schedule's ledger, and logs a failure.
    func handleBackupFinished(_ task: TaskRecord) {
        guard let name = task.spec.firing?.schedule, let schedule = view?.settings.schedule(name),
            let home = view?.homeLedger(ofSchedule: name),
            owner.recordBackupOutcome(task, of: name, created: schedule.createdAt, in: home.id, at: node.now)
        else { return }
        scheduleTurn()
        guard task.status != .completed else { return }
        node.logger.error(
            "a scheduled backup failed",
            metadata: [
                "schedule": "\(name)", "task": "\(task.id)", "reason": "\(BackupHealth.failureReason(of: task))",
            ])
    }
}
