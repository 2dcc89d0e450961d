import ApusPrimitives

/// At most one deadline per name, such as that of a queue, type or task. Finding the earliest deadline, or those that
/// are due, does not visit the others.
struct Deadlines<Name: Hashable & Comparable & Sendable>: Sendable {
    private struct Entry: Ordered, Comparable {
        let at: Instant
        let name: Name
        var key: Entry { self }

        static func < (a: Entry, b: Entry) -> Bool { (a.at, a.name) < (b.at, b.name) }
    }

    private var byName: [Name: Instant] = [:]  // Bound: stated by the property that holds this table.
    /// The chunks are small, because deadlines are often removed from the middle.
    private var byTime = SortedChunks<Entry>(capacity: 64)  // Bound: one entry per element of `byName`.

    var earliest: Instant? { byTime.first?.at }
    /// All names that have a deadline, sorted.
    var names: [Name] { byName.keys.indexSorted() }

    subscript(name: Name) -> Instant? {
        get { byName[name] }
        set {
            let old = byName[name]
            guard old != newValue else { return }
            byName[name] = newValue
            if let old { byTime.remove(Entry(at: old, name: name)) }
            if let newValue { byTime.insert(Entry(at: newValue, name: name)) }
        }
    }

    /// Removes the deadlines that are due, and returns their names, sorted.
    mutating func takeDueNames(at now: Instant, upTo limit: Int = .max) -> [Name] {
        var due: [Name] = []
        while due.count < limit, let first = byTime.first, first.at <= now {
            self[first.name] = nil
            due.append(first.name)
        }
        due.sort()
        return due
    }
}
