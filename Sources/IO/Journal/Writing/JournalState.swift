import ApusPrimitives

/// The journal's in-memory model of its segment files.
struct DiskState {
    typealias Segment = RecoveredJournal.Segment

    let owner: StoreHolder
    /// The segments in use, in ascending order. New records go to the last segment. The sizes exclude partly written
    /// record groups.
    var segments: [Segment]
    /// The segments that a snapshot has replaced and whose files have not been removed yet, in ascending order.
    var obsolete: [Segment] = []
    /// The number of the next segment. Nil until that segment's space is reserved and its header is synced.
    var prepared: UInt64?
    /// Whether a failed attempt to create the next segment may have left a partial file.
    var isNextDirty = false
    /// Whether the active segment's full size is reserved on disk.
    var isReserved = false
    /// Whether the active segment is closed to further writes, so that the next record group must go to a new segment.
    var isExhausted = false
    /// Whether a failed write may have left stray bytes after the end of the active segment.
    var needsTruncation = false
    /// Whether zero padding may follow the end of the active segment.
    var isPadded = false
    /// Whether the active segment contains written data that has not been synced to disk.
    var isUnsynced = false

    var durable: JournalPosition
    /// The synced position stored in the header of the most recently written record group. All data before this
    /// position was on disk when that group was written.
    var watermark: JournalPosition
    /// The position after the last group that has content. Empty groups that only record the synced position do not
    /// count.
    var contentEnd: JournalPosition

    var activeSegment: Segment? { segments.last }
    private(set) var activeSegmentName: String
    var nextNumber: UInt64 { (activeSegment?.number ?? 0) + 1 }
    var bytes: Int { (segments + obsolete).reduce(0) { $0 + $1.bytes } }
    var end: JournalPosition {
        activeSegment.map { JournalPosition(segment: $0.number, offset: $0.bytes) }
            ?? JournalPosition(segment: 1, offset: SegmentHeader.bytes)
    }

    init(_ recovered: RecoveredJournal) {
        owner = recovered.identity
        segments = recovered.segments.filter { $0.number != recovered.prepared }
        activeSegmentName = SegmentName.fileName(for: segments.last?.number ?? 0)
        prepared = recovered.prepared
        isExhausted = recovered.isLastOutdated
        // Recovery has synced all data, so the whole journal is durable. `isReserved` stays false, because the disk
        // space that the previous process reserved may no longer be reserved.
        let begin = JournalPosition(segment: 1, offset: SegmentHeader.bytes)
        durable = recovered.last.map { JournalPosition(segment: $0.number, offset: $0.bytes) } ?? begin
        contentEnd = durable
        watermark = recovered.highestWatermark ?? begin
    }

    /// Makes the prepared segment the active one.
    mutating func activatePreparedSegment() {
        guard let next = prepared else { preconditionFailure("A segment must be prepared before it is used.") }
        precondition(
            !isUnsynced && !needsTruncation, "A segment must be synced and complete before the next one starts.")
        segments.append(Segment(number: next, bytes: SegmentHeader.bytes))
        activeSegmentName = SegmentName.fileName(for: next)
        prepared = nil
        isReserved = true
        isExhausted = false
    }

    mutating func growActiveSegment(by bytes: Int) { segments[segments.count - 1].bytes += bytes }

    /// Marks all segments before `segment` for removal.
    mutating func supersedeSegments(before segment: UInt64) {
        let first = segments.firstIndex { $0.number >= segment } ?? segments.endIndex
        obsolete += segments[..<first]
        segments.removeSubrange(..<first)
    }
}

/// Tracks which operations are blocked by a lack of disk space.
struct Shortage {
    /// Whether the disk had too little space to reserve the next segment.
    var blocksNextSegment = false
    /// Whether the disk had too little space to write the next record group.
    var blocksNextGroup = false

    var isFull: Bool { blocksNextSegment || blocksNextGroup }
}

/// The snapshot state of a journal. At most one snapshot is in progress.
struct SnapshotState {
    struct Current {
        var number: UInt64
        /// Where the snapshot starts: the segment that holds its begin marker, and the number of bytes that the journal
        /// had written before that marker. Nil until the marker is written.
        var begin: (segment: UInt64, written: Int)?
        /// Whether the end marker has been queued.
        var isEnding = false
    }

    var current: Current?
    /// The number of the most recently started snapshot.
    var last: UInt64
    /// The size of the last complete snapshot in bytes, or 0 if there is none.
    var lastBytes: Int
    /// The bytes written since the last complete snapshot, or in total if there is none.
    var bytesSinceLast: Int

    init(_ recovered: RecoveredJournal) {
        last = recovered.snapshot
        lastBytes = recovered.snapshotBytes
        bytesSinceLast = recovered.bytesSinceSnapshot
    }
}

/// The counters that `JournalStatus` reports.
struct Counters {
    var bytes: UInt64 = 0
    var groups: UInt64 = 0
    var records: UInt64 = 0
    var syncs: UInt64 = 0
    var snapshots: UInt64 = 0
    var outOfSpaceErrors: UInt64 = 0
    var lastSync: Instant?
    var maxSyncTime: Duration = .zero
    /// The exponential moving average of sync times.
    var averageSyncTime: Duration = .zero
    var lastSyncTime: Duration = .zero
    var syncTimes = Histogram(bounds: [0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5])
}
