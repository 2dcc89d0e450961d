import ApusPrimitives

/// The nodes to notify when an owned task finishes, because their tasks depend on it.
///
/// Entries are grouped by the parent's ledger, so that a view change can drop a ledger's entries without visiting each
/// one.
struct ParentWatchers: Sendable {
    private var ledgers: [LedgerID: [TaskID: Set<NodeName>]] = [:]  // Bound: at most `Limits.watchedTasks` tasks.

    func isWatched(_ id: TaskID) -> Bool { !ledgers.isEmpty && ledgers.values.contains { $0[id] != nil } }

    /// Registers a node to notify when task `id` finishes. If `limit` other tasks are already watched, the node is not
    /// registered and must poll instead.
    mutating func add(_ watcher: NodeName, of id: TaskID, in ledger: LedgerID, limit: Int = Limits.watchedTasks) {
        guard ledgers[ledger]?[id] != nil || ledgers.values.reduce(0, { $0 + $1.count }) < limit else { return }
        ledgers[ledger, default: [:]][id, default: []].insert(watcher)
    }

    /// Removes and returns the task's watchers, sorted by name.
    mutating func takeWatchers(of id: TaskID) -> [NodeName] {
        for ledger in ledgers.keys.indexSorted() {
            guard let names = ledgers[ledger]?.removeValue(forKey: id) else { continue }
            if ledgers[ledger]?.isEmpty == true { ledgers[ledger] = nil }
            return names.indexSorted()
        }
        return []
    }

    /// Removes the watchers of the ledgers that this node no longer owns. The watching nodes then query the new owner.
    ///
    /// - Returns: The removed entries, so that the caller can deallocate them off the event loop. Nil if nothing was
    ///   removed.
    mutating func takeWatchers(exceptOfLedgers owned: [LedgerID]) -> (any Sendable)? {
        let others = ledgers.filter { !owned.contains($0.key) }
        guard !others.isEmpty else { return nil }
        ledgers = ledgers.filter { owned.contains($0.key) }
        return others
    }
}

extension Limits {
    /// The maximum number of a node's tasks that other nodes can watch for completion. Beyond this limit, those nodes
    /// must poll.
    static let watchedTasks = 1_000_000
}
