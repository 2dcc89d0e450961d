import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews

extension TaskSnapshot {
    /// - Parameters:
    ///   - owner: the node whose ledger has it.
    ///   - view: says whom that ledger was made for. What ran there was not stolen, though another one may own it now.
    ///   - now: the two clocks at one moment: what is due by one is shown by the other.
    init(_ record: TaskRecord, owner: NodeName, in view: View?, at now: Instant, timestamp: Timestamp) {
        let worker = record.worker
        let founder = view?.ledgers.first { TaskID.tag(of: $0.id) == record.id.ledgerTag }?.founder.name
        self.init(
            id: record.id, spec: record.spec, status: record.status, owner: owner, attempt: record.startedAttempts,
            run: record.run, interruptions: record.interruptions, worker: worker,
            stolenBy: worker == owner || worker == founder ? nil : worker,
            createdAt: record.id.createdAt, startedAt: record.startedAt, finishedAt: record.finishedAt,
            dueAt: record.due.map { Timestamp(milliseconds: timestamp.milliseconds + ($0 - now).milliseconds) },
            result: record.result?.inline, finalToken: record.finalToken, detached: record.result?.detached,
            failure: record.failure, isCancelRequested: record.isCancelRequested,
            duplicatesDiscarded: record.duplicatesDiscarded, parents: record.parents, progress: record.progress,
            checkpoint: record.checkpoint)
        awaited = record.awaited
        groups = record.groups
    }
}
