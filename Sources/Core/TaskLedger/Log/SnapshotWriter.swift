public import ApusPrimitives

/// Writes a node's ledgers anew, a part at a time, while they change (a fuzzy snapshot): the other half of
/// `StoredLedgers`, where it says how the parts are read back.
///
/// Before each part everything that has happened has to be in the journal, since the records hold its effects. A ledger that
/// comes while the snapshot is being written is written too. One that is dropped is forgotten, and written from its
/// beginning if it comes back.
public struct SnapshotWriter: Sendable {
    private var startedLedgers: Set<LedgerID> = []  // Bound: ledgers of the journal.
    private var current: (ledger: LedgerID, walk: LedgerScan)?

    public init() {}

    /// The node keeps nothing of this ledger any more.
    public mutating func handleLedgerDropped(_ id: LedgerID) {
        startedLedgers.remove(id)
        if current?.ledger == id { current = nil }
    }

    /// The next part; nil: everything has been written.
    ///
    /// - Parameters:
    ///   - ledgers: those that the node holds now, ascending.
    ///   - copy: the copy of one of them.
    public mutating func nextRecords(
        ledgers: [LedgerID], within bound: Bound, copy: (LedgerID) -> LedgerCopy?
    ) -> [JournalRecord]? {
        var records: [JournalRecord] = []
        if current == nil {
            guard let id = ledgers.first(where: { !startedLedgers.contains($0) }), let copy = copy(id) else {
                return nil
            }
            startedLedgers.insert(id)
            current = (id, LedgerScan(copy.state))
            records.append(.copyBegins(id, .snapshot, position: copy.last, seen: copy.highestTerm))
            records.append(.copyTail(id, .snapshot, copy.uncommitted))
        }
        guard let (id, begun) = current, let copy = copy(id) else { return records }
        var walk = begun
        let part = walk.nextPart(of: copy.state, within: bound)
        if !part.records.isEmpty { records.append(.copyRecords(id, .snapshot, part.records)) }
        if !part.keys.isEmpty { records.append(.copyKeys(id, .snapshot, part.keys)) }
        if walk.isDone {
            records.append(
                .copyEnds(
                    id, .snapshot, committed: copy.committed, evictedUpTo: copy.state.evictedUpTo,
                    counts: copy.state.evictedCounts))
            current = nil
        } else {
            current = (id, walk)
        }
        return records
    }
}
