public import ApusPrimitives

/// The result of creating a file for a running task.
public enum TaskFileDecision: Hashable, Sendable {
    /// The file's task was created, and waits for the file's content.
    case created(TaskID)
    /// The lease is no longer valid.
    case stop(StoppedLease.Reason)
    case full
}

/// Files that belong to a task, such as the saved results of its durable steps.
///
/// Such a file is stored in its task's ledger. It is kept as long as the task's record, and evicted with it. A backup lists
/// it next to the task, so the backup has every file that the exported checkpoint names, however new the file is.
///
/// A file's own `resultTTL` applies only if it is separated from its task, as by a restore during which keys move.
extension TaskOwner {
    /// Creates a file's task in the ledger of a running attempt.
    ///
    /// - Parameter requestID: If the result is `created`, identifies the `accepted` effect that is emitted after the commit.
    /// - Returns: Nil if this node does not know whether the lease is valid.
    public mutating func createFile(
        _ spec: TaskSpec, for lease: WorkerLease, requestID: UInt64, at now: Instant, microsecondsSinceEpoch: UInt64
    ) -> TaskFileDecision? {
        let attempt = lease.attempt
        guard spec.kind.storesValue, let index = ledgerIndex(knowing: attempt) else { return nil }
        guard let task = ledgers[index].primary.state[attempt.id] else { return .stop(.lost) }
        guard task.lease?.token == attempt.token, task.lease?.holder == lease.holder else {
            return .stop(stopReason(for: attempt, task: task))
        }
        var spec = spec
        spec.owningTask = OwningTask(
            id: task.id, workflow: task.spec.workflow?.workflow,
            shard: OrphanedCopy.adoptingShard(for: task.id, spec: task.spec))
        guard prefixLengthWithinCapacity(of: [spec]) == 1, !ledgers[index].primary.isCongested else { return .full }
        let id = ids.nextID(for: attempt.ledger, microsecondsSinceEpoch: microsecondsSinceEpoch)
        appendEvent(.accepted(Acceptance(id: id, spec: spec, at: now)), inLedgerAt: index)
        ledgers[index].primary.whenCommitted(.accepted(request: requestID))
        return .created(id)
    }
}

/// Maintains `taskFiles`, which lists each stored file under its task, and also under the task's workflow.
extension OwnedLedger {
    mutating func addToTaskFiles(_ file: TaskRecord) {
        guard let owner = file.spec.owningTask else { return }
        for key in owner.indexKeys { taskFiles[key, default: SortedChunks()].insertIfAbsent(file.id) }
        if primary.state.evictions.contains(owner.id) { retention.expirations.expireNow([file.id]) }
    }

    /// Call this before a record is evicted. Removes a file from the index, and lets a task's files expire.
    mutating func removeFromTaskFiles(_ id: TaskID) {
        guard !taskFiles.isEmpty else { return }
        if let files = taskFiles[id] { retention.expirations.expireNow(files) }
        for key in primary.state.tasks.withRecord(id, { $0.spec.owningTask?.indexKeys ?? [] }) ?? [] {
            taskFiles[key]?.remove(id)
            if taskFiles[key]?.isEmpty == true { taskFiles[key] = nil }
        }
    }
}

extension OwningTask {
    fileprivate var indexKeys: [TaskID] { workflow.map { [id, $0] } ?? [id] }
}
