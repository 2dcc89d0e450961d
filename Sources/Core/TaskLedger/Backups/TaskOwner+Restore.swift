public import ApusPrimitives

/// Whether a ledger has, or once had, a task that is being restored from a backup.
public enum TaskPresence: UInt8, Hashable, Sendable, CaseIterable {
    case unknown = 0
    case present
    case evicted
    /// The ledger may have evicted the task, because it has evicted a newer one. This is relevant only if the task
    /// originally belonged to this ledger.
    case possiblyEvicted
}

/// The result of restoring backup entries into a ledger.
public enum RestoreDecision: Hashable, Sendable {
    public struct Counts: Hashable, Sendable {
        public var tasks = 0
        public var workflows = 0
        public var keys = 0
        /// The number of unfinished tasks that were restored as failed, because running them would be unsafe.
        public var failed = 0

        public init() {}
    }

    case done(Counts)
    /// The ledger or one of its key shards is changing owners. No entry was restored.
    case retryLater
    /// The node has no capacity. No entry was restored.
    case full
}

/// Restores the tasks and idempotency keys of a backup, and skips every task that a ledger already has.
///
/// A restore first queries all ledgers of one view for the tasks that they know. It sends each unknown task to the
/// primary that is responsible for the task's key shard. That primary accepts the task only in the same view. If two
/// restores of one task run concurrently, either both reach the same primary or the later one finds the task. In the
/// cluster that made the backup, a restore also skips a task whose ledger has drained or may have purged it.
///
/// One `restored` entry holds a task's whole record, so a failover never finds a task without its outcome or its
/// checkpoints. A new primary never takes over an uncommitted `restored` entry from a former primary. The client got no
/// response for that entry and sends the task again, possibly to another ledger.
///
/// | Content of the backup | Result |
/// | --- | --- |
/// | a running task | ready, without using a retry; cancelled, if cancellation was requested |
/// | an unfinished at-most-once task that is due | failed as `interrupted`, because it may have started since |
/// | an unfinished task whose key belongs to another task | failed as `replaced`; a workflow is cancelled |
/// | an unfinished task with an ordering key | queued behind the other tasks with that key |
/// | an unfinished task that holds a claimed key | claims it again, at the place of its restored reservation |
/// | a workflow's first entry (header) | the workflow waits until its last entry (trailer) arrives or it is cancelled |
/// | a key that belongs to another task | ignored |
///
/// After restoring a task with unfinished dependencies, a ledger declares no dependency lost for an hour, because the
/// dependencies may still be restored.
extension TaskOwner {
    /// Returns for each task whether the ledger has it or has evicted it.
    ///
    /// - Parameter requestID: Identifies the `accepted` effect that is emitted once the reported state is committed.
    /// - Returns: Nil if this node is not the ledger's primary.
    public mutating func queryPresence(
        ofTasks ids: [TaskID], in ledger: LedgerID, requestID: UInt64, at now: Instant
    ) -> [TaskPresence]? {
        guard let index = ledgerIndex(of: ledger) else { return nil }
        ledgers[index].primary.whenCommitted(.accepted(request: requestID))
        let state = ledgers[index].primary.state
        return ids.map { id in
            if state.contains(id) { return .present }
            if state.evictions.contains(id) { return .evicted }
            return state.evictions.mayContain(id) && !state.mayHaveLostTask(id, in: ledger, at: now)
                ? .possiblyEvicted : .unknown
        }
    }

    /// Restores backup entries into a ledger. Restores none of them if the ledger is not ready or lacks capacity.
    ///
    /// - Parameters:
    ///   - entries: The entries to restore. The caller must have checked that no other ledger has their tasks.
    ///   - requestID: If the result is `done`, identifies the `accepted` effect that is emitted once the entries are
    ///     committed.
    public mutating func restore(
        _ entries: [BackupEntry], into ledger: LedgerID, requestID: UInt64, at now: Instant, timestamp: Timestamp
    ) -> RestoreDecision {
        guard let index = ledgerIndex(of: ledger), !ledgers[index].mayBeDeleted, !ledgers[index].recovery.isScanning,
            entries.compactMap(\.shard).allSatisfy({ ledgers[index].shards.acceptsKeys(of: $0) })
        else { return .retryLater }
        var (unfinished, keys): ([TaskSpec], [KeyBinding]) = ([], [])
        for entry in entries {
            if case .key(let binding) = entry, ledgers[index].isRestorableBinding(binding, at: now) {
                keys.append(binding)
            }
            guard let record = entry.record, !record.status.isFinal, !ledgers[index].primary.state.contains(record.id)
            else { continue }
            unfinished.append(record.spec)
        }
        guard capacityRejection(for: unfinished, keys: keys.map(\.name), inLedgerAt: index, at: now) == nil,
            !storage.allowance.isCritical
        else {
            return .full
        }
        var counts = RestoreDecision.Counts()
        counts.keys = keys.count
        if !keys.isEmpty { ledgers[index].bindKeys(keys) }
        if entries.contains(where: { $0.record?.pendingParents.isEmpty == false }) {
            ledgers[index].recordThatParentsMayBeRestored(at: now)
        }
        for entry in entries { restoreEntry(entry, inLedgerAt: index, counts: &counts, at: now, timestamp: timestamp) }
        ledgers[index].primary.whenCommitted(.accepted(request: requestID))
        return .done(counts)
    }

    private mutating func restoreEntry(
        _ entry: BackupEntry, inLedgerAt index: Int, counts: inout RestoreDecision.Counts, at now: Instant,
        timestamp: Timestamp
    ) {
        switch entry {
        case .key: break
        case .task(var task), .step(var task):
            if case .step = entry, !ledgers[index].awaitsRestoredSteps(ofWorkflow: entry.position.id) { return }
            guard ledgers[index].isUnknownTask(task.id) else { return }
            let failure =
                task.status.isFinal ? nil : ledgers[index].failureForRestoredTask(task, at: now, timestamp: timestamp)
            task.prepareForRestore(failingWith: failure, at: timestamp)
            appendRestoredEvent(for: task, inLedgerAt: index)
            guard task.spec.kind != .reservation else {
                return ledgers[index].awaitsRestoredClaimantsUntil = now + Limits.restoredReservationGracePeriod
            }
            if task.spec.keyClaim != nil { ledgers[index].claims.recordRestore(of: task.id, at: now) }
            counts.tasks += 1
            if failure != nil { counts.failed += 1 }
        case .workflowHeader(let exported):
            guard ledgers[index].isUnknownTask(exported.id) else { return }
            var root = exported.withoutOutcome
            root.isBeingRestored = true
            root.isCancelRequested = false
            appendRestoredEvent(for: root, inLedgerAt: index)
            counts.workflows += 1
        case .workflowTrailer(let id, let exported):
            guard ledgers[index].awaitsRestoredSteps(ofWorkflow: id), let header = ledgers[index].primary.state[id]
            else { return }
            var root = exported ?? header
            if exported == nil {
                root.isBeingRestored = false
                let failure = TaskFailure(
                    type: "interrupted",
                    message:
                        "the workflow finished and was evicted while the backup was running, so its result is unknown",
                    isRetryable: false)
                root.apply(.workflowEnded(id, .cancelled, failure, at: timestamp))
            } else if !root.status.isFinal {
                let isReplaced =
                    ledgers[index].otherTaskHoldingIdempotencyKey(of: root, at: now, timestamp: timestamp) != nil
                root.isCancelRequested = root.isCancelRequested || header.isCancelRequested || isReplaced
            }
            appendRestoredEvent(for: root, inLedgerAt: index)
            if !root.status.isFinal { parents.addBlockedTask(root) }
            dirtyWorkflows.insert(id)
        }
    }

    private mutating func appendRestoredEvent(for task: TaskRecord, inLedgerAt index: Int) {
        appendEvent(.restored(task), inLedgerAt: index, afterCommit: task.status.isFinal ? .ended(task.id) : nil)
    }

    /// Returns whether a restore may still be in progress, so that a parent task that no node knows may yet arrive from
    /// the backup.
    public func awaitsRestoredParents(at now: Instant) -> Bool {
        ledgers.indices.contains { index in
            let name = OrphanedCopy.restoreInProgressMarkerKey(of: ledgers[index].primary.id)
            return ledgers[index].primary.state.keys[name].map { $0.expiresAt > now } ?? false
        }
    }
}

extension TaskRecord {
    /// Returns the record with another idempotency key, and the binding of that key. Nil if the record has no key.
    public func replacingIdempotencyKey(with key: String) -> (record: TaskRecord, binding: KeyBinding)? {
        var record = self
        record.spec.idempotency?.key = key
        return Acceptance(id: id, spec: record.spec, enqueuedAt: enqueuedAt, due: due, expires: nil).binding.map {
            (record, $0)
        }
    }

    /// Whether this record is a workflow that is being restored from a backup, and whose last backup entry (the
    /// trailer) has not arrived.
    var awaitsSteps: Bool { isBeingRestored && !status.isFinal }

    /// Drops the lease recorded in the backup, because its holder is unknown in this cluster. Then fails the task if
    /// `failure` is not nil, or cancels it if cancellation was requested.
    fileprivate mutating func prepareForRestore(failingWith failure: TaskFailure?, at now: Timestamp) {
        progress = nil
        guard !status.isFinal else {
            // This finished task may still be recorded as waiting for the nested workflow that it started. Remove that
            // wait, or the task's outcome would cancel the nested workflow again while the workflow is being restored.
            if spec.type == TaskSpec.nestedType { awaited = awaited.filter { !$0.isOpen } }
            return
        }
        if let lease { apply(.interrupted(id, lease.token, isBlamed: false, at: now)) }
        if let failure {
            apply(.failed(id, FencingToken(run: run, term: Term(0), attempt: attempts), failure, by: nil, at: now))
        } else if isCancellationDue {
            apply(.cancelled(id, at: now))
        } else if spec.keyClaim != nil, claimState == .granted {
            (claimState, status) = (.waiting, .blocked)
        }
    }
}

extension Limits {
    /// How long a ledger keeps waiting for unknown parent tasks after it has restored a task with unfinished
    /// dependencies.
    static let restoreGracePeriod = Duration.seconds(3600)
}

/// Checks backup entries against the ledger's tasks and keys.
extension OwnedLedger {
    func isRestorableBinding(_ binding: KeyBinding, at now: Instant) -> Bool {
        binding.expiresAt > now && primary.state.keys[binding.name].map { $0.expiresAt <= now } ?? true
    }

    func isUnknownTask(_ id: TaskID) -> Bool {
        !primary.state.contains(id) && !primary.state.evictions.contains(id)
    }

    func awaitsRestoredSteps(ofWorkflow root: TaskID?) -> Bool {
        root.flatMap { primary.state.tasks.withRecord($0) { $0.awaitsSteps } } ?? false
    }

    /// Checks whether an unfinished task from a backup can safely run. Returns nil if so, or else the error with which
    /// the task must fail.
    func failureForRestoredTask(_ task: TaskRecord, at now: Instant, timestamp: Timestamp)
        -> TaskFailure?
    {
        if let other = otherTaskHoldingIdempotencyKey(of: task, at: now, timestamp: timestamp) {
            return TaskFailure(
                type: "replaced",
                message: "the task was restored from a backup, but its idempotency key now belongs to task \(other)",
                isRetryable: false)
        }
        // An at-most-once task must fail, because it may have run since the backup was made. The exception is a task
        // whose start time is still in the future.
        guard task.spec.delivery == .atMostOnce, task.spec.kind != .reservation, task.due.map({ $0 <= now }) ?? true
        else {
            return nil
        }
        return TaskFailure(
            type: "interrupted",
            message: "this at-most-once task was restored from a backup and may already have run", isRetryable: false)
    }

    /// Returns the ID of a different task that holds the idempotency key of `task`, or nil if there is no conflict. Two
    /// tasks conflict only if the periods for which they reserve the key overlap, because a key may be reused after it
    /// expires.
    func otherTaskHoldingIdempotencyKey(of task: TaskRecord, at now: Instant, timestamp: Timestamp) -> TaskID? {
        guard let name = task.spec.keyName, let window = task.spec.idempotency?.window,
            let bound = primary.state.keys[name], bound.task != task.id
        else { return nil }
        let end =
            task.id.createdAt + .milliseconds(Int64(clamping: (task.spec.isFIFOMessage ? 0 : task.spec.delay) + window))
        return bound.task.createdAt < end && task.id.createdAt < timestamp + (bound.expiresAt - now) ? bound.task : nil
    }

    /// Records that a restore is in progress, so that restored tasks keep waiting for dependencies (parent tasks) that
    /// are not restored yet. The record is stored like an idempotency key, so it survives a failover.
    mutating func recordThatParentsMayBeRestored(at now: Instant) {
        let mark = KeyBinding(
            name: OrphanedCopy.restoreInProgressMarkerKey(of: primary.id), body: BodyDigest(high: 0, low: 0),
            task: TaskID(high: 0, low: 0), expiresAt: now + Limits.restoreGracePeriod)
        bindKeys([mark])
    }
}
