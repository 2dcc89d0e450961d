public import ApusEventLoop
public import ApusPrimitives

/// Determines when a journal record counts as durable.
public enum SyncPolicy: Hashable, Sendable {
    /// A record is durable once it has been synced to disk (fdatasync), so it survives a power loss.
    case always
    /// A record counts as durable once it has been written to the file, so it survives a process crash. The file is
    /// synced within the given positive interval, which bounds the data lost in a power failure.
    case interval(Duration)
    /// A record counts as durable once it has been written to the file. The journal syncs only at the end of a segment
    /// or snapshot, and when it closes.
    case never
}

public struct JournalSettings: Hashable, Sendable {
    public var sync: SyncPolicy
    /// The size at which a new segment starts, which is also the disk space reserved for each segment. Must be within
    /// `Limits.journalSegmentBytes`.
    public var segmentBytes: Int

    public init(sync: SyncPolicy = .always, segmentBytes: Int = 64 << 20) {
        self.sync = sync
        self.segmentBytes = segmentBytes
    }
}

/// A position in the journal: a byte offset in a segment file.
public struct JournalPosition: Hashable, Comparable, Sendable, CustomStringConvertible {
    /// The segment number, starting at 1.
    public var segment: UInt64
    public var offset: Int

    public init(segment: UInt64, offset: Int) {
        self.segment = segment
        self.offset = offset
    }

    public static func < (a: JournalPosition, b: JournalPosition) -> Bool {
        (a.segment, a.offset) < (b.segment, b.offset)
    }
    public var description: String { "\(SegmentName.fileName(for: segment)) offset \(offset)" }
}

/// An event that the journal reports to its observer, on the loop.
public enum JournalEvent: Sendable {
    /// The journal has stopped permanently. Reported once. Records that were not yet confirmed as durable never will
    /// be, although recovery may still find them. The process must exit, because the disk's content is unknown after a
    /// failed sync and a retry would only hide the problem.
    case failed(SystemError)
    /// Disk space for the next segment could not be reserved, or a group of records did not fit on the disk. `isFull`
    /// is now true.
    case full(SystemError)
    /// Disk space is available again. `isFull` is now false.
    case spaceAvailable
    /// A wall-clock correction could not be saved. After a restart, ages are computed from uncorrected timestamps.
    case clockCorrectionFailed(SystemError)
    /// Scrubbing has found damage, as described. The caller must write a snapshot to replace the damaged segment.
    case damaged(String)
    /// A snapshot has become durable. `superseded` is the number of earlier segments that are now being removed.
    case snapshotEnded(superseded: Int)
}

/// The state and statistics of a journal. Counters start when this process opens the journal.
public struct JournalStatus: Hashable, Sendable {
    /// The position before which all data is durable.
    public var durable: JournalPosition
    /// The position at which the next group of records will be written.
    public var written: JournalPosition
    /// The total size of all segments, including data from earlier processes. Excludes reserved but unused space.
    public var bytesOnDisk: Int
    public var segments: Int
    /// The number of bytes that are queued or being written.
    public var bufferedBytes: Int
    public var bytesWritten: UInt64 = 0
    /// The number of record groups (batches of records) written. Groups that only mark a snapshot or a synced position
    /// are not counted.
    public var groups: UInt64 = 0
    public var records: UInt64 = 0
    public var syncs: UInt64 = 0
    public var snapshots: UInt64 = 0
    /// The number of writes and reservations that failed because the disk was full.
    public var outOfSpaceErrors: UInt64 = 0
    /// When the last sync completed. Nil before the first sync.
    public var lastSync: Instant?
    /// The longest time that a synced write took, from its submission until the data was durable. Zero before the first
    /// sync.
    public var maxSyncTime: Duration = .zero
    /// The moving average of recent sync times.
    public var averageSyncTime: Duration = .zero
    /// The duration of the latest sync.
    public var lastSyncTime: Duration = .zero
    public var isFull: Bool
    /// The error that stopped the journal. Nil while the journal is healthy.
    public var failure: SystemError?
    /// When the disk operation in progress started. Nil if there is none.
    public var pendingSince: Instant?
}
