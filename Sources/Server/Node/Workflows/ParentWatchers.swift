import ApusPrimitives

/// The nodes to notify when an owned task finishes, because their tasks depend on it.
///
/// Entries are grouped by the parent's ledger, so that a view change can drop a ledger's entries without visiting each
/// one.
struct ParentWatchers: Sendable {
    private var ledgers: [LedgerID: [TaskID: Set<NodeName>]] = [:]  // Bound: `Limits.watchedTasks`.

    func isWatched(_ id: TaskID) -> Bool { !ledgers.isEmpty && ledgers.values.contains { $0[id] != nil } }

    /// Registers a watcher. At the limit, new tasks are not watched, and the watcher must poll.
    mutating func add(_ watcher: NodeName, of id: TaskID, in ledger: LedgerID, limit: Int = Limits.watchedTasks) {
        guard ledgers[ledger]?[id] != nil || ledgers.values.reduce(0, { $0 + $1.count }) < limit else { return }
        ledgers[ledger, default: [:]][id, default: []].insert(watcher)
    }

    /// Removes and returns the task's watchers, sorted by name.
    mutating func takeWatchers(of id: TaskID) -> [NodeName] {
        for ledger in ledgers.keys.sorted() {
            guard let names = ledgers[ledger]?.removeValue(forKey: id) else { continue }
            if ledgers[ledger]?.isEmpty == true { ledgers[ledger] = nil }
            return names.sorted()
        }
        return []
    }

    /// Drops the watchers of ledgers that this node no longer owns. Those watchers query the new owner.
    ///
    /// - Returns: The removed entries, which may be large, or nil if there are none.
    mutating func retainWatchers(ofLedgers owned: [LedgerID]) -> (any Sendable)? {
        let others = ledgers.filter { !owned.contains($0.key) }
        guard !others.isEmpty else { return nil }
        ledgers = ledgers.filter { owned.contains($0.key) }
        return others
    }
}

extension Limits {
    /// The maximum number of tasks that other nodes can watch. Beyond this limit, they must poll.
    static let watchedTasks = 1_000_000
}
