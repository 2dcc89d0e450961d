import ApusPrimitives
import ApusTaskLedger
import ApusViews

/// Handles export and restore requests, and the outcomes of scheduled backups, on the primary of a ledger.
extension OwnedQueue {
    /// Returns whether this node's view (cluster configuration) has the given number, and a majority of the voters has
    /// recently confirmed that view. Without the confirmation, another node may have taken over this node's ledgers,
    /// and a backup from this node could miss newer tasks.
    private func canServeBackupRequests(inView number: UInt64) -> Bool { isAuthoritative && view?.number == number }

    func handleExportRequest(_ request: ExportRequest, reply: @escaping @Sendable (ExportPart?) -> Void) {
        let number = commits.nextRequestNumber()
        guard canServeBackupRequests(inView: request.view),
            let part = owner.exportBackupPart(request, requestID: number, at: node.now, timestamp: node.timestamp)
        else { return reply(nil) }
        whenCommitted(requestNumber: number) { $0 ? self.loadPayloads(of: part, for: .task, reply) : reply(nil) }
        scheduleTurn()
    }

    func reportWhichTasksExist(
        _ request: LedgerRequest<TaskID>, reply: @escaping @Sendable ([TaskPresence]?) -> Void
    ) {
        let number = commits.nextRequestNumber()
        guard canServeBackupRequests(inView: request.view),
            let known = owner.queryPresence(
                ofTasks: request.elements, in: request.ledger, requestID: number, at: node.now)
        else { return reply(nil) }
        whenCommitted(requestNumber: number) { reply($0 ? known : nil) }
        scheduleTurn()
    }

    func restoreBackupEntries(
        _ request: LedgerRequest<BackupEntry>, reply: @escaping @Sendable (RestoreDecision) -> Void
    ) {
        guard canServeBackupRequests(inView: request.view), !isDraining, !node.isDiskCongested
        else {
            return reply(.retryLater)
        }
        guard !node.isDiskFull else { return reply(.full) }
        let number = commits.nextRequestNumber()
        let decision = owner.restore(
            request.elements, into: request.ledger, requestID: number, at: node.now, timestamp: node.timestamp)
        guard case .done = decision else { return reply(decision) }
        whenCommitted(requestNumber: number) { reply($0 ? decision : .retryLater) }
        scheduleTurn()
    }

    /// Records the outcome of a scheduled backup in the ledger that stores its schedule. Logs an error if the backup
    /// did not complete.
    func recordScheduledBackupOutcome(of task: TaskRecord) {
        guard let name = task.spec.firing?.schedule, let schedule = view?.settings.schedule(named: name),
            let home = view?.homeLedger(ofSchedule: name),
            owner.recordBackupOutcomeIfNew(
                of: task, schedule: name, scheduleCreatedAt: schedule.createdAt, in: home.id, at: node.now)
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
