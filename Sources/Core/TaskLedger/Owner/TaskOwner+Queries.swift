public import ApusPrimitives

/// Read-only queries about the tasks and ledgers that this node owns.
extension TaskOwner {
    /// A read-only view for searches and statistics over all ledgers. Do not store the value, because the owner's next
    /// change would then have to copy the ledgers' buffers.
    public var inspector: LedgerInspector {
        LedgerInspector(
            ledgers: ledgers, settings: settings, counters: meters.counters, uncommittedOutcomes: uncommittedOutcomes)
    }

    public func task(_ id: TaskID) -> TaskRecord? { ledgers.findTask(id) { $0 }?.value }

    /// Returns the record that a client's request names. To clients, a hidden record does not exist.
    public func clientTask(_ id: TaskID) -> TaskRecord? {
        task(id).flatMap { $0.spec.kind.isVisibleToClients ? $0 : nil }
    }

    /// Returns whether one of this node's ledgers has recently evicted the task.
    public func hasEvicted(_ id: TaskID) -> Bool { ledgers.contains { $0.primary.state.evictions.contains(id) } }

    /// Returns the ledger of this node that contains the task, if any.
    public func ledger(containing id: TaskID) -> LedgerID? { ledgerIndex(of: id).map { ledgers[$0].primary.id } }

    /// Returns whether the record may be shown to clients. An outcome is visible only once it is committed (rule R5).
    public func isVisible(_ record: TaskRecord) -> Bool {
        !record.status.isFinal || !uncommittedOutcomes.contains(record.id) && !ledgers.awaitsRecoveryScan(record)
    }

    /// Returns the term in which this node is a ledger's primary, or nil if it is not the primary.
    public func term(of ledger: LedgerID) -> Term? { ledgerIndex(of: ledger).map { ledgers[$0].primary.term } }

    /// The ledger into which this node accepts new tasks, or nil if the current view gives this node no ledger of its
    /// own.
    public var home: LedgerID? { ledgers.firstIndex(where: \.isHome).map { ledgers[$0].primary.id } }

    /// Returns the nodes that hold replicas of one of this node's ledgers, starting with this node.
    public func replicaNodes(of ledger: LedgerID) -> [NodeName] {
        guard let index = ledgerIndex(of: ledger) else { return [] }
        return [me.name] + ledgers[index].primary.secondaries.map(\.name)
    }

    /// Returns the nodes that hold replicas of the ledger into which this node accepts new tasks. Empty if this node
    /// has no such ledger.
    public func homeLedgerReplicaNodes() -> [NodeName] { home.map { replicaNodes(of: $0) } ?? [] }

    public var ownedLedgers: [LedgerID] { ledgers.map(\.primary.id) }

    /// The current term of each ledger for which this node is the primary.
    public var terms: [LedgerID: Term] {
        Dictionary(uniqueKeysWithValues: ledgers.map { ($0.primary.id, $0.primary.term) })
    }

    /// Returns the number of a ledger's unfinished tasks, excluding reservations.
    public func unfinishedCount(of ledger: LedgerID) -> Int? {
        ledgerIndex(of: ledger).map { ledgers[$0].primary.state.unfinishedTaskCount }
    }

    /// Returns this node's copy of a ledger, or nil if this node is not the ledger's primary.
    public func ledgerCopy(of ledger: LedgerID) -> LedgerCopy? {
        ledgerIndex(of: ledger).map { ledgers[$0].primary.copy }
    }

    public func committedSequence(of ledger: LedgerID) -> UInt64? {
        ledgerIndex(of: ledger).map { ledgers[$0].primary.copy.committed }
    }

    /// Returns a ledger's state for invariant checks, or nil if this node is not the ledger's primary.
    public func primaryState(of ledger: LedgerID) -> ServedLedger? {
        ledgerIndex(of: ledger).map { index in
            let primary = ledgers[index].primary
            var served = ServedLedger(copy: primary.copy, term: primary.term, committed: primary.committed)
            served.evictableCount = ledgers[index].retention.evictableCount
            return served
        }
    }

    /// The number of unfinished tasks that users see.
    public var unfinishedTaskCount: Int { ledgers.reduce(0) { $0 + $1.primary.state.unfinishedTaskCount } }

    /// The number of unfinished records, including reservations.
    public var unfinishedCount: Int { ledgers.reduce(0) { $0 + $1.primary.state.usage.unfinishedCount } }

    /// Returns whether `attempt` produced its task's final outcome and that outcome is not committed yet, so that
    /// clients cannot see it.
    public func isOutcomeUncommitted(_ attempt: AttemptID) -> Bool {
        uncommittedOutcomes.contains(attempt.id) && task(attempt.id)?.finalToken == attempt.token
    }

    /// The number of outcomes that are not written to the Redis registry yet.
    public var unwrittenCount: Int { ledgers.reduce(0) { $0 + $1.retention.unwrittenCount } }

    /// Returns any step of a workflow, or nil if none remains.
    public func anyStep(of workflow: TaskID) -> TaskRecord? {
        guard let index = ledgerIndex(of: workflow),
            let member = ledgers[index].workflows[workflow]?.members.first(where: { $0 != workflow })
                ?? ledgers[index].workflows[workflow]?.groups.first?.members.first
        else { return nil }
        return task(member)
    }

    // MARK: Ready tasks

    /// The number of tasks that are ready to start on some executor, excluding tasks in queues that are paused or
    /// throttled.
    public var readyCount: Int { scheduler.readyCount }

    /// The approximate number of ready tasks that could start on this node.
    public var ownReadyCount: Int {
        guard !settings.queues.isEmpty else { return max(0, readyCount - scheduler.ready.nonLocalCount) }
        return scheduler.ready.head == nil
            ? 0 : min(readyCount, max(1, settings.queues.reduce(0) { $0 + (scheduler.readyCountByQueue[$1] ?? 0) }))
    }

    /// The priority of the task that would start next on this node, or nil if none is ready.
    public var headPriority: Priority? { scheduler.ready.head?.priority }

    /// The highest priority of the next ready task of any type, including types that only other nodes can run. Nil if
    /// no task is ready.
    public var bestPriority: Priority? { scheduler.ready.bestPriority }

    /// Returns the queues that have ready tasks of these types.
    public func queuesWithReadyTasks(ofTypes types: Set<String>) -> Set<String> {
        Set(types.flatMap(scheduler.ready.queues(containingType:)))
    }

    /// Returns how long the task that would start next has been waiting, or zero if no task is ready.
    public func nextReadyTaskWaitTime(at now: Instant) -> Duration {
        scheduler.ready.head.map { now - $0.enqueuedAt } ?? .zero
    }
}

/// A snapshot of a ledger's state on its primary, for invariant checks.
public struct ServedLedger: Sendable {
    public var copy: LedgerCopy
    public var term: Term
    /// The sequence number up to which entries are committed.
    public var committed: UInt64
    /// The number of finished tasks that the ledger may evict to free memory. Dead letters are not counted.
    public var evictableCount = 0

    public init(copy: LedgerCopy, term: Term, committed: UInt64) {
        self.copy = copy
        self.term = term
        self.committed = committed
    }
}
