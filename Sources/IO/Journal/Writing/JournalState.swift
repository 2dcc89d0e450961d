import ApusEventLoop
import ApusPrimitives

/// What a journal knows of its files.
struct DiskState {
    typealias Segment = RecoveredJournal.Segment

    let owner: StoreHolder
    /// Those that count and have begun, ascending; the last is the present one. What is written of a group that is not
    /// acknowledged is not in its bytes.
    var segments: [Segment]
    /// Superseded, still to be removed, ascending.
    var obsolete: [Segment] = []
    /// The next one, with its room reserved and its header synced.
    var prepared: UInt64?
    /// A file of the next one's name may be there, in part.
    var isNextDirty = false
    /// Whether the present one's room is reserved as far as a segment goes.
    var isReserved = false
    /// The present one is not to be used any more.
    var isExhausted = false
    /// Bytes of a group that failed may follow the present one's end.
    var needsTruncation = false
    /// Zeros may follow it.
    var isPadded = false
    /// Whether the present one has groups that are not synced.
    var isUnsynced = false

    var durable: JournalPosition
    /// The durable end that the last group written names.
    var watermark: JournalPosition
    /// After the last group that is no note.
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
        // Recovery has synced it all. Whether room is left over from the last process is not known.
        let begin = JournalPosition(segment: 1, offset: SegmentHeader.bytes)
        durable = recovered.last.map { JournalPosition(segment: $0.number, offset: $0.bytes) } ?? begin
        contentEnd = durable
        watermark = recovered.highestWatermark ?? begin
    }

    /// Begins the prepared segment.
    mutating func rotate() {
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

    /// Everything before `segment` counts no longer.
    mutating func supersedeSegments(before segment: UInt64) {
        let first = segments.firstIndex { $0.number >= segment } ?? segments.endIndex
        obsolete += segments[..<first]
        segments.removeSubrange(..<first)
    }
}

/// What is lacking on the disk.
struct Shortage {
    /// Of the next segment.
    var blocksNextSegment = false
    /// Of the next group.
    var blocksNextGroup = false

    var isFull: Bool { blocksNextSegment || blocksNextGroup }
}

/// Snapshots of a journal: at most one is open or ending.
struct SnapshotState {
    struct Current {
        var number: UInt64
        /// Where its begin mark is, once that is written, and what had been written before it.
        var begin: (segment: UInt64, written: Int)?
        /// Its end mark is appended.
        var isEnding = false
    }

    var current: Current?
    /// The number of the last one.
    var last: UInt64
    /// Bytes that the last complete one took.
    var lastBytes: Int
    /// Bytes written since its end; without one ever.
    var bytesSinceLast: Int

    init(_ recovered: RecoveredJournal) {
        last = recovered.snapshot
        lastBytes = recovered.snapshotBytes
        bytesSinceLast = recovered.bytesSinceSnapshot
    }
}

/// See `JournalStatus`.
struct Counters {
    var bytes: UInt64 = 0
    var groups: UInt64 = 0
    var records: UInt64 = 0
    var syncs: UInt64 = 0
    var snapshots: UInt64 = 0
    var outOfSpaceErrors: UInt64 = 0
    var lastSync: Instant?
    var maxSyncTime: Duration = .zero
    /// A mean in which the last ones count most.
    var averageSyncTime: Duration = .zero
    var syncTimes = Histogram(bounds: [0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5])
}
