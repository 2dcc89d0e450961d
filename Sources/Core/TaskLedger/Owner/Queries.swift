public import ApusPrimitives

/// Reading what this node owns.
extension TaskOwner {
    public func task(_ id: TaskID) -> TaskRecord? { find(id) { $0 }?.value }

    /// See `LedgerState`.
    public func begun(by holder: NodeID) -> [TaskSpec] { ledgers.flatMap { $0.primary.state.begun(by: holder) } }

    /// Whether a ledger of this node had the task, with an outcome, and was let go of it not long ago.
    public func hasForgotten(_ id: TaskID) -> Bool { ledgers.contains { $0.primary.state.forgotten[id] != nil } }

    /// Which ledger of this node has the task.
    public func ledger(of id: TaskID) -> LedgerID? { index(of: id).map { ledgers[$0].primary.id } }

    /// Whether what is known of the task may be told: an outcome only once it is committed (rule R5).
    public func isTellable(_ record: TaskRecord) -> Bool {
        !record.status.isFinal || !uncommittedEnds.contains(record.id) && !isAhead(record)
    }

    /// The term in which this node serves a ledger; nil if it does not.
    public func term(of ledger: LedgerID) -> Term? { index(of: ledger).map { ledgers[$0].primary.term } }

    public var ownedLedgers: [LedgerID] { ledgers.map(\.primary.id) }

    /// What this node serves, and in which term.
    public var terms: [LedgerID: Term] {
        Dictionary(uniqueKeysWithValues: ledgers.map { ($0.primary.id, $0.primary.term) })
    }

    public func openCount(of ledger: LedgerID) -> Int? {
        index(of: ledger).map { ledgers[$0].primary.state.openCount }
    }

    /// About how many bytes the tasks take.
    public var liveCost: Int { ledgers.reduce(0) { $0 + $1.primary.state.liveCost } }

    /// The copy of a ledger that this node serves.
    public func copy(of ledger: LedgerID) -> LedgerCopy? { index(of: ledger).map { ledgers[$0].primary.copy } }

    /// A ledger that this node serves, for checkers.
    public func served(_ ledger: LedgerID) -> ServedLedger? {
        index(of: ledger).map { index in
            let primary = ledgers[index].primary
            var served = ServedLedger(copy: primary.copy, term: primary.term, committed: primary.committed)
            served.archivedCount = ledgers[index].archived.count
            return served
        }
    }

    public var openCount: Int { ledgers.reduce(0) { $0 + $1.primary.state.openCount } }

    /// Whether the task has ended by this very attempt, and nobody may know it yet.
    public func isEndUncommitted(_ attempt: AttemptID) -> Bool {
        uncommittedEnds.contains(attempt.id) && task(attempt.id)?.finalToken == attempt.token
    }

    /// Outcomes that the registry lacks.
    public var unwrittenCount: Int { ledgers.reduce(0) { $0 + $1.unwrittenCount } }

    /// How many tasks of each queue are in each status.
    public func depth() -> [(queue: String, counts: [Int])] {
        var total: [String: [Int]] = [:]
        for owned in ledgers {
            for (queue, counts) in owned.primary.state.depth {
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
    public var archivedCount = 0

    public init(copy: LedgerCopy, term: Term, committed: UInt64) {
        self.copy = copy
        self.term = term
        self.committed = committed
    }
}
