import ApusPrimitives

/// A unit that the journal writes at once, and that is queued or being written. It holds either a batch of records or
/// one marker, such as the beginning or end of a snapshot.
struct PendingGroup {
    let kind: GroupCodec.Kind
    /// The snapshot number if this group is a snapshot marker, otherwise 0.
    let snapshot: UInt64
    /// When the group was created. The group's timestamp on disk refers to this time even if the write is delayed, and
    /// the times in its records are relative to it.
    let begunAt: Instant
    /// Placeholder bytes for the header, followed by the encoded records.
    private(set) var bytes = [UInt8](repeating: 0, count: GroupCodec.headerBytes)
    private(set) var count = 0
    var completions: [Journal.Completion] = []
    /// The callers that need to know where their records are written, with the records' offsets in `bytes`.
    var recordObservers: [(offset: Int, onWritten: (JournalPosition) -> Void)] = []

    init(_ kind: GroupCodec.Kind, begunAt: Instant, snapshot: UInt64 = 0) {
        self.kind = kind
        self.begunAt = begunAt
        self.snapshot = snapshot
    }

    /// Returns whether `record` can be added to this group. Always false for a marker group. An oversized record needs
    /// a group of its own.
    func canAppend(_ record: [UInt8]) -> Bool {
        kind == .records
            && bytes.count + GroupCodec.recordHeaderBytes + record.count
                <= GroupCodec.headerBytes + Limits.journalGroupBytes
    }

    mutating func append(_ record: [UInt8]) {
        GroupCodec.appendRecord(record, to: &bytes)
        count += 1
    }

    mutating func fillInHeader(
        syncedUpTo: JournalPosition, writtenAt: UInt64, store: StoreID, at position: JournalPosition
    ) {
        GroupCodec.fillInHeader(
            of: &bytes, kind: kind, recordCount: count, durablePosition: syncedUpTo, writtenAt: writtenAt,
            snapshotNumber: snapshot,
            location: GroupCodec.Location(store: store, segment: position.segment), offset: position.offset)
    }
}
