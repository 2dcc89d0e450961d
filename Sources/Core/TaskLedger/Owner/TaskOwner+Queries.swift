public import ApusPrimitives

/// Reading what this node owns.
extension TaskOwner {
    public func task(_ id: TaskID) -> TaskRecord? { find(id) { $0 }?.value }

    /// See `LedgerState`.
    public func startedTasks(by holder: NodeID) -> [TaskSpec] {
        ledgers.flatMap { $0.primary.state.startedTasks(by: holder) }
    }

    /// Whether a ledger of this node had the task, with an outcome, and was let go of it not long ago.
    public func hasEvicted(_ id: TaskID) -> Bool { ledgers.contains { $0.primary.state.recentlyEvicted[id] != nil } }

    /// Which ledger of this node has the task.
    public func ledger(of id: TaskID) -> LedgerID? { index(of: id).map { ledgers[$0].primary.id } }

    /// Whether what is known of the task may be told: an outcome only once it is committed (rule R5).
    public func isVisible(_ record: TaskRecord) -> Bool {
        !record.status.isFinal || !uncommittedOutcomes.contains(record.id) && !awaitsRecoveryScan(record)
    }

    /// The term in which this node serves a ledger; nil if it does not.
    public func term(of ledger: LedgerID) -> Term? { index(of: ledger).map { ledgers[$0].primary.term } }

    public var ownedLedgers: [LedgerID] { ledgers.map(\.primary.id) }

    /// What this node serves, and in which term.
    public var terms: [LedgerID: Term] {
        Dictionary(uniqueKeysWithValues: ledgers.map { ($0.primary.id, $0.primary.term) })
    }

    public func unfinishedCount(of ledger: LedgerID) -> Int? {
        index(of: ledger).map { ledgers[$0].primary.state.unfinishedCount }
    }

    /// About how many bytes the tasks take.
    public var liveCost: Int { ledgers.reduce(0) { $0 + $1.primary.state.liveCost } }

    /// The copy of a ledger that this node serves.
    public func copy(of ledger: LedgerID) -> LedgerCopy? { index(of: ledger).map { ledgers[$0].primary.copy } }

    /// A ledger that this node serves, for checkers.
    public func servedLedger(_ ledger: LedgerID) -> ServedLedger? {
        index(of: ledger).map { index in
            let primary = ledgers[index].primary
            var served = ServedLedger(copy: primary.copy, term: primary.term, committed: primary.committed)
            served.evictableCount = ledgers[index].evictable.count
            return served
        }
    }

    public var unfinishedCount: Int { ledgers.reduce(0) { $0 + $1.primary.state.unfinishedCount } }

    /// Whether the task has ended by this very attempt, and nobody may know it yet.
    public func isOutcomeUncommitted(_ attempt: AttemptID) -> Bool {
        uncommittedOutcomes.contains(attempt.id) && task(attempt.id)?.finalToken == attempt.token
    }

    /// Outcomes that the registry lacks.
    public var unwrittenCount: Int { ledgers.reduce(0) { $0 + $1.unwrittenCount } }

    /// How many tasks of each queue are in each status.
    public func statusCountsByQueue() -> [(queue: String, counts: [Int])] {
        var total: [String: [Int]] = [:]
        for owned in ledgers {
            for (queue, counts) in owned.primary.state.statusCountsByQueue {
                total[queue] = total[queue].map { zip($0, counts).map(+) } ?? counts
            }
        }
        return total.sorted { $0.key < $1.key }.map { ($0.key, $0.value) }
    }

    /// The backups of a ledger and whether they are as many as wanted.
    public func backups(of ledger: LedgerID) -> [StoreHolder] {
        index(of: ledger).map { ledgers[$0].primary.backups } ?? []
    }
}

/// A ledger as its primary sees it.
public struct ServedLedger: Sendable {
    public var copy: LedgerCopy
    public var term: Term
    /// Up to here everything is committed.
    public var committed: UInt64
    /// Outcomes that may be forgotten in their turn, but for dead letters.
    public var evictableCount = 0

    public init(copy: LedgerCopy, term: Term, committed: UInt64) {
        self.copy = copy
        self.term = term
        self.committed = committed
    }
}
