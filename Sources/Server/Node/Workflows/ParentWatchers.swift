import ApusPrimitives

/// Nodes whose tasks wait for tasks of this one: they are told when those end.
///
/// They stand by the ledger of what they wait for, and leave with it: a view need not go through all of them.
struct ParentWatchers: Sendable {
    private var ledgers: [LedgerID: [TaskID: Set<NodeName>]] = [:]  // Bound: `Limits.watchedTasks`.

    func isWatched(_ id: TaskID) -> Bool { !ledgers.isEmpty && ledgers.values.contains { $0[id] != nil } }

    /// Beyond the bound somebody new is not noted, and has to ask again.
    mutating func add(_ watcher: NodeName, of id: TaskID, in ledger: LedgerID, limit: Int = Limits.watchedTasks) {
        guard ledgers[ledger]?[id] != nil || ledgers.values.reduce(0, { $0 + $1.count }) < limit else { return }
        ledgers[ledger, default: [:]][id, default: []].insert(watcher)
    }

    /// Ascending.
    mutating func takeWatchers(of id: TaskID) -> [NodeName] {
        for ledger in ledgers.keys.sorted() {
            guard let names = ledgers[ledger]?.removeValue(forKey: id) else { continue }
            if ledgers[ledger]?.isEmpty == true { ledgers[ledger] = nil }
            return names.sorted()
        }
        return []
    }

    /// Who owns the other ledgers now is asked by those who wait for them.
    ///
    /// - Returns: what was noted of those, which may be much.
    mutating func retain(only owned: [LedgerID]) -> (any Sendable)? {
        let others = ledgers.filter { !owned.contains($0.key) }
        guard !others.isEmpty else { return nil }
        ledgers = ledgers.filter { owned.contains($0.key) }
        return others
    }
}

extension Limits {
    /// Tasks that other nodes have asked to be told of; beyond, they have to ask again.
    static let watchedTasks = 1_000_000
}
