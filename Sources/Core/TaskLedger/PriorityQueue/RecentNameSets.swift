import ApusPrimitives

/// The sets of type or queue names that consumers have used recently, each with a number that the caller assigns.
struct RecentNameSets: Sendable {
    private struct Entry: Sendable {
        let number: Int
        /// The value of `uses` at the last use, or `Int.max` if the set is never removed.
        var lastUse: Int
    }

    private var entries: [NameSet: Entry] = [:]  // Bound: `ReadyQueue.Bounds.typeSets` or `queueSets`.
    private var uses = 0
    private var usesAtLastSweep = 0

    var count: Int { entries.count }

    func number(of names: NameSet) -> Int? { entries[names]?.number }

    /// Returns the number of a known set, and records that the set is in use.
    ///
    /// - Parameter isPermanent: Whether the set is never removed from now on. Nil leaves that unchanged.
    mutating func use(_ names: NameSet, isPermanent: Bool? = nil) -> Int? {
        // Replace the key too. Only copies of the stored instance compare in constant time, and the caller's instance
        // is the one that will be used again.
        guard let entry = entries.removeValue(forKey: names) else { return nil }
        insert(names, number: entry.number, isPermanent: isPermanent ?? (entry.lastUse == .max))
        return entry.number
    }

    mutating func insert(_ names: NameSet, number: Int, isPermanent: Bool) {
        uses += 1
        entries[names] = Entry(number: number, lastUse: isPermanent ? .max : uses)
    }

    /// Removes the least recently used set, and returns its number. Returns nil if all sets are permanent.
    mutating func removeLeastRecentlyUsed() -> Int? {
        guard let oldest = entries.min(by: { $0.value.lastUse < $1.value.lastUse }), oldest.value.lastUse < .max else {
            return nil
        }
        return entries.removeValue(forKey: oldest.key)?.number
    }

    /// Removes the sets that were not used since the previous call, and returns them in the order of their numbers.
    mutating func removeUnused() -> [(names: NameSet, number: Int)] {
        let unused = entries.filter { $0.value.lastUse <= usesAtLastSweep }
        for names in unused.keys { entries[names] = nil }
        usesAtLastSweep = uses
        return unused.map { (names: $0.key, number: $0.value.number) }.indexSorted { $0.number < $1.number }
    }
}
