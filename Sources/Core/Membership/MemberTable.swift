import ApusPrimitives

/// The other members, with one row per name, sorted by name. Dead and left members remain as tombstones.
///
/// Rows are large, so code that runs for every datagram looks up an index and reads the fields in place.
struct MemberTable: Hashable, Sendable {
    private(set) var rows: [MemberRecord] = []
    /// The indices in `rows` of the living members, in ascending order.
    private(set) var livingIndices: [Int] = []

    var livingCount: Int { livingIndices.count }

    /// Returns the index of the row for `name`, or the index at which that row would be inserted.
    private func insertionIndex(of name: NodeName) -> Int {
        var low = 0
        var high = rows.count
        while low < high {
            let middle = (low + high) / 2
            if rows[middle].id.name < name { low = middle + 1 } else { high = middle }
        }
        return low
    }

    func index(of name: NodeName) -> Int? {
        // A linear search is faster for small tables, because testing names for equality is cheaper than ordering them.
        guard rows.count > 12 else { return rows.firstIndex { $0.id.name == name } }
        let position = insertionIndex(of: name)
        return position < rows.count && rows[position].id.name == name ? position : nil
    }

    subscript(name: NodeName) -> MemberRecord? { index(of: name).map { rows[$0] } }

    /// Returns the member's record, or nil if the table has no row for exactly this generation.
    subscript(id: NodeID) -> MemberRecord? {
        guard let index = index(of: id.name), rows[index].id.generation == id.generation else { return nil }
        return rows[index]
    }

    var living: [MemberRecord] { livingIndices.map { rows[$0] } }

    /// Inserts `record`, or replaces the row that has the same name.
    mutating func insertOrReplace(_ record: MemberRecord) {
        let position = insertionIndex(of: record.id.name)
        if position < rows.count, rows[position].id.name == record.id.name {
            let wasLiving = rows[position].state.isLiving
            rows[position] = record
            if wasLiving == record.state.isLiving { return }
        } else {
            rows.insert(record, at: position)
        }
        rebuildLivingIndices()
        if rows.count - livingCount > GossipLimits.tombstones { removeOldestTombstone() }
    }

    /// Stores the load and view number that a member reported. Returns whether either value changed.
    mutating func storeLoadIfChanged(
        _ load: LoadDigest, viewNumber: UInt64, forMemberAt index: Int, reportedAt instant: Instant
    ) -> Bool {
        rows[index].reportedAt = instant
        guard rows[index].load != load || rows[index].viewNumber != viewNumber else { return false }
        rows[index].load = load
        rows[index].viewNumber = viewNumber
        return true
    }

    private mutating func rebuildLivingIndices() { livingIndices = rows.indices.filter { rows[$0].state.isLiving } }

    private mutating func removeOldestTombstone() {
        var oldest: Int?
        for (index, row) in rows.enumerated() where !row.state.isLiving {
            if let known = oldest, rows[known].since <= row.since { continue }
            oldest = index
        }
        guard let oldest else { return }
        rows.remove(at: oldest)
        rebuildLivingIndices()
    }

    mutating func removeTombstones(where shouldRemove: (MemberRecord) -> Bool) {
        let before = rows.count
        rows.removeAll { !$0.state.isLiving && shouldRemove($0) }
        if rows.count != before { rebuildLivingIndices() }
    }
}
