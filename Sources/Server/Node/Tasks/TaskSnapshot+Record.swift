import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews

extension TaskSnapshot {
    /// Creates the client-facing snapshot of a ledger record.
    ///
    /// - Parameters:
    ///   - owner: the node whose ledger holds the task.
    ///   - view: the cluster view, used to find the original owner of the task's ledger. An attempt that ran on the
    ///     original owner does not count as stolen, even if the ledger has since moved to another node.
    ///   - now: the monotonic time that corresponds to `timestamp`, used to convert the due time to wall-clock time.
    init(_ record: TaskRecord, owner: NodeName, in view: View?, at now: Instant, timestamp: Timestamp) {
        func wallClockTime(of instant: Instant) -> Timestamp {
            Timestamp(milliseconds: timestamp.milliseconds + (instant - now).milliseconds)
        }
        let worker = record.displayedWorker
        self.init(
            id: record.id, spec: record.spec, status: record.status, owner: owner, attempt: record.startedAttempts,
            run: record.run, interruptions: record.interruptions, worker: worker,
            stolenBy: record.thief(forOwner: owner, in: view),
            createdAt: record.id.createdAt, startedAt: record.startedAt, finishedAt: record.finishedAt,
            dueAt: record.due.map(wallClockTime),
            result: record.result?.inline, finalToken: record.finalToken, detached: record.result?.detached,
            failure: record.failure, isCancelRequested: record.isCancelRequested,
            duplicatesDiscarded: record.duplicatesDiscarded, parents: record.parents, progress: record.progress,
            checkpoint: record.checkpoint)
        awaited = record.awaited
        mergedInto = record.mergedInto
        awaitedClaim = record.awaitedClaim
        groups = record.groups
        isBeingRestored = record.isBeingRestored
        retriesUsed = record.retriesUsed
        isStolen = stolenBy.map { name in view?.members.contains { $0.id.name == name } == true } ?? false
        visibleAt = record.lease?.deadline.map(wallClockTime)
    }
}

extension TaskRecord {
    /// Returns the node or worker that ran the last attempt, unless that is the owner or the node that accepted the task.
    func thief(forOwner owner: NodeName, in view: View?) -> NodeName? {
        let worker = displayedWorker
        let founder = view?.ledgers.first { TaskID.tag(of: $0.id) == id.ledgerTag }?.founder.name
        return worker == owner || worker == founder ? nil : worker
    }
}
