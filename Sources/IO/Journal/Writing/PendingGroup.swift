import ApusPrimitives

/// A group that is queued or being written.
struct PendingGroup {
    let kind: GroupCodec.Kind
    /// The snapshot number of a snapshot marker, otherwise 0.
    let snapshot: UInt64
    /// When the group was started. This is the group's timestamp and the epoch of its records, however long the write
    /// is delayed.
    let begunAt: Instant
    /// Placeholder bytes for the header, followed by the encoded records.
    private(set) var bytes = [UInt8](repeating: 0, count: GroupCodec.headerBytes)
    private(set) var count = 0
    var completions: [Journal.Completion] = []

    init(_ kind: GroupCodec.Kind, begunAt: Instant, snapshot: UInt64 = 0) {
        self.kind = kind
        self.begunAt = begunAt
        self.snapshot = snapshot
    }

    /// Returns whether `record` fits into this group. Markers and oversized records each have a group of their own.
    func canAppend(_ record: [UInt8]) -> Bool {
        kind == .records
            && bytes.count + GroupCodec.recordHeaderBytes + record.count
                <= GroupCodec.headerBytes + Limits.journalGroupBytes
    }

    mutating func append(_ record: [UInt8]) {
        GroupCodec.appendRecord(record, to: &bytes)
        count += 1
    }

    mutating func finalize(durable: JournalPosition, writtenAt: UInt64, store: StoreID, at position: JournalPosition) {
        GroupCodec.finalize(
            &bytes, kind: kind, count: count, durable: durable, writtenAt: writtenAt, snapshot: snapshot,
            location: GroupCodec.Location(store: store, segment: position.segment), offset: position.offset)
    }
}
