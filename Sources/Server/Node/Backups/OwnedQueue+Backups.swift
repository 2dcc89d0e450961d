import ApusPrimitives
import ApusTaskLedger
import ApusViews

/// What the primary of a ledger does for a backup, and for a restore.
extension OwnedQueue {
    /// A node that may have been replaced may lack what was accepted since.
    private func speaks(in number: UInt64) -> Bool { mayVouch && view?.number == number }

    func export(_ request: ExportRequest, _ reply: @escaping @Sendable (ExportPart?) -> Void) {
        let number = commits.newRequest()
        guard speaks(in: request.view),
            let part = owner.export(request, request: number, at: node.now, timestamp: node.timestamp)
        else { return reply(nil) }
        whenCommitted(number) { reply($0 ? part : nil) }
        turn()
    }

    func recognize(_ errand: LedgerErrand<TaskID>, _ reply: @escaping @Sendable ([Acquaintance]?) -> Void) {
        let number = commits.newRequest()
        guard speaks(in: errand.view),
            let known = owner.recognize(errand.elements, in: errand.ledger, request: number, at: node.now)
        else { return reply(nil) }
        whenCommitted(number) { reply($0 ? known : nil) }
        turn()
    }

    func restore(_ errand: LedgerErrand<BackupEntry>, _ reply: @escaping @Sendable (RestoreDecision) -> Void) {
        guard speaks(in: errand.view), !isDraining, !node.ledgers.isCongested else { return reply(.later) }
        guard !node.ledgers.isFull else { return reply(.full) }
        let number = commits.newRequest()
        let decision = owner.restore(
            errand.elements, into: errand.ledger, request: number, at: node.now, timestamp: node.timestamp)
        guard case .done = decision else { return reply(decision) }
        whenCommitted(number) { reply($0 ? decision : .later) }
        turn()
    }
}
