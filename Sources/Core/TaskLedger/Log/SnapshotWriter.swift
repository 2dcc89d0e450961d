public import ApusPrimitives

/// Writes a fuzzy snapshot of a node's ledgers, one part at a time, while they change. `StoredLedgers` reads the
/// snapshot back.
///
/// All entries must be in the journal before each part is written, because the part's records reflect them. A ledger
/// that is added during the snapshot is written too. A ledger that is dropped and added again is written from its
/// beginning.
public struct SnapshotWriter: Sendable {
    private var startedLedgers: Set<LedgerID> = []  // Bound: one entry per ledger in the journal.
    private var current: (ledger: LedgerID, walk: LedgerScan)?

    public init() {}

    /// Discards the progress for a ledger whose replica the node has deleted.
    public mutating func discardProgress(ofDroppedLedger id: LedgerID) {
        startedLedgers.remove(id)
        if current?.ledger == id { current = nil }
    }

    /// Returns the journal records of the snapshot's next part, or nil if the snapshot is complete.
    ///
    /// - Parameters:
    ///   - ledgers: The ledgers that the node currently holds, in ascending order.
    ///   - replicaOfLedger: Returns the node's replica of a ledger.
    public mutating func nextRecords(
        ledgers: [LedgerID], within bound: Bound, replicaOfLedger: (LedgerID) -> LedgerCopy?
    ) -> [JournalRecord]? {
        var records: [JournalRecord] = []
        if current == nil {
            guard let id = ledgers.first(where: { !startedLedgers.contains($0) }), let copy = replicaOfLedger(id) else {
                return nil
            }
            startedLedgers.insert(id)
            current = (id, LedgerScan(copy.state))
            records.append(.copyBegins(id, .snapshot, position: copy.last, seen: copy.highestTerm))
            records.append(.copyTail(id, .snapshot, copy.uncommitted))
        }
        guard let (id, begun) = current, let copy = replicaOfLedger(id) else { return records }
        var walk = begun
        let part = walk.nextPart(of: copy.state, within: bound)
        if !part.records.isEmpty { records.append(.copyRecords(id, .snapshot, part.records)) }
        if !part.keys.isEmpty { records.append(.copyKeys(id, .snapshot, part.keys)) }
        if walk.isDone {
            records.append(
                .copyEnds(
                    id, .snapshot, committed: copy.committed, evictedUpTo: copy.state.evictions.highestID,
                    counts: copy.state.evictions.counts))
            current = nil
        } else {
            current = (id, walk)
        }
        return records
    }
}
