public import ApusEventLoop
public import ApusPrimitives

/// A node's write-ahead log: an ordered sequence of records, stored in segment files on a volume.
///
/// **Group commit.** Appended records are collected into a group. One group at a time is written and, with the policy
/// `always`, synced. A group contains the records appended during one turn of the loop or during the previous write, up
/// to `Limits.journalGroupBytes`.
///
/// **One action at a time.** The journal performs one action, waits for the volume to complete it, and chooses the
/// next, in this order of priority:
/// 1. *Truncate* the partial data of a group that did not fit on the disk.
/// 2. *Remove* one superseded segment. Removals alternate with pending groups.
/// 3. *Prepare* the next segment: create it with reserved space, write its header, and sync the file and the directory.
/// 4. *Rotate* if the next group needs a new segment: truncate the active segment's padding, sync it, and switch to the
///    prepared segment.
/// 5. *Write* the next group.
/// 6. *Sync* if the policy's interval has elapsed.
/// 7. *Close* if requested.
///
/// **Padding.** With the policy `always`, the active segment is padded with zeros (`FileOperation.pad`). Other segments
/// and cleanly closed journals have no padding. Every version can therefore open the journal of a killed process,
/// because versions without padding support truncate the zeros as a torn tail.
///
/// **Errors.** Any error other than ENOSPC and EDQUOT stops the journal permanently. After a failed sync the disk's
/// content is unknown, and a second sync may succeed without writing the data (Rebello et al., "Can Applications
/// Recover from fsync Failures?", ATC'20). All waiters are notified, the observer is notified once, and the process
/// should exit. A sync that fails for lack of space is recoverable if the only unsynced data is the group in memory,
/// which is truncated and written again.
///
/// **Disk full.** The next segment is prepared when the active segment is half full. If there is no space for it,
/// `isFull` becomes true while about half a segment is still reserved. That is enough for the outcomes of running
/// tasks, provided that no new work is accepted. If the reserve also runs out, a group's write fails partway. The
/// partial data is truncated, the group stays in memory unacknowledged, and appends are accepted until the buffer is
/// full. The journal retries every second and resumes automatically.
///
/// **Snapshots** keep disk usage proportional to the live state. See `beginSnapshot`, `needsSnapshot` and
/// `JournalCheck`.
///
/// `SegmentHeader`, `GroupCodec` and `JournalCheck` specify the on-disk format.
///
/// All methods must be called on the loop. Callbacks run on the loop, and never from within a call to this type.
///
/// Group commit, segment preparation, snapshots and disk-full recovery form one state machine. They share the
/// buffer and the active segment, and durability depends on the order of their actions.
public final class Journal {
    /// Receives whether the appended records are durable.
    public typealias Completion = (Bool) -> Void

    /// The delay between attempts when the disk is full.
    static let retryDelay = Duration.seconds(1)
    /// How long the journal must be idle before it writes an empty record group. That group's header records that all
    /// earlier data was synced to disk (see `JournalCheck`).
    static let watermarkDelay = Duration.seconds(1)

    let volume: any Volume
    let scheduler: any Scheduler
    let settings: JournalSettings
    let observe: (JournalEvent) -> Void

    var disk: DiskState
    private var clock: JournalClock
    private var clockCorrections: ClockCorrections
    /// The position at which this process started appending.
    private let startPosition: JournalPosition
    /// The record groups that have not been completely written yet. If `isFirstFinalized` is true, the write of the
    /// first group has started.
    var queue: [PendingGroup] = []
    var isFirstFinalized = false
    var bufferedBytes = 0
    var waiters = 0

    /// When the action in progress started. Nil while the journal waits for no action.
    var actionStartedAt: Instant?
    var isBusy: Bool { actionStartedAt != nil }
    var isFlushScheduled = false
    var wasLastActionRemoval = false
    var deferredActions: DeferredActions = []
    var retryTimer: (any ScheduledAction)?
    var syncTimer: (any ScheduledAction)?
    var isSyncDue = false
    var watermarkTimer: (any ScheduledAction)?

    var snapshots: SnapshotState
    var scrub = ScrubState()
    var shortage = Shortage()
    var counters = Counters()
    var failure: SystemError?
    var lifecycle = Lifecycle.open
    var closeCompletions: [Completion] = []

    enum Lifecycle {
        case open
        /// Queued groups are still written, but new appends are rejected.
        case closing
        case closed
    }

    /// The kinds of action that are postponed until the next retry.
    struct DeferredActions: OptionSet {
        let rawValue: UInt8
        static let write = DeferredActions(rawValue: 1)
        static let reserve = DeferredActions(rawValue: 2)
        static let remove = DeferredActions(rawValue: 4)
    }

    /// Opens the journal that `recover` returned. Can be called before the loop runs.
    ///
    /// - Parameters:
    ///   - volume: The volume that was recovered.
    ///   - observe: Receives journal events on the loop, never from within a call to the journal.
    public init(
        _ recovered: RecoveredJournal, on volume: any Volume, scheduler: any Scheduler, settings: JournalSettings,
        observe: @escaping (JournalEvent) -> Void
    ) {
        precondition(Limits.journalSegmentBytes.contains(settings.segmentBytes), "The segment size is out of range.")
        if case .interval(let interval) = settings.sync {
            precondition(interval > .zero, "The sync interval must be positive.")
        }
        self.volume = volume
        self.scheduler = scheduler
        self.settings = settings
        self.observe = observe
        disk = DiskState(recovered)
        startPosition = disk.end
        clockCorrections = recovered.clockCorrections
        clock = JournalClock(boottime: scheduler.boottime, microseconds: scheduler.microsecondsSince1970)
        snapshots = SnapshotState(recovered)
    }

    /// Schedules the preparation of the next segment, so that the first record does not have to wait for it.
    public func start() { scheduleNextAction() }

    // MARK: - Records

    /// Appends a record. It is written together with the other records appended during this turn or during the previous
    /// write. Order is preserved.
    ///
    /// - Parameter onWritten: Receives the position of the record's first byte, once `read` can return the record.
    /// - Returns: False if the record was rejected and will never be written: it exceeds `Limits.journalRecordBytes`,
    ///   the buffer is full (see `canAppend`), or the journal has failed or is closed.
    public func append(_ record: [UInt8], onWritten: ((JournalPosition) -> Void)? = nil) -> Bool {
        guard record.count <= Limits.journalRecordBytes, canAppend(bytes: record.count) else { return false }
        let begunAt = epoch
        if openGroup?.canAppend(record) != true { enqueue(PendingGroup(.records, begunAt: begunAt)) }
        let index = queue.count - 1
        bufferedBytes -= queue[index].bytes.count
        queue[index].append(record)
        if let onWritten { queue[index].recordObservers.append((queue[index].bytes.count - record.count, onWritten)) }
        bufferedBytes += queue[index].bytes.count
        scheduleNextAction()
        return true
    }

    /// The last queued group if records can still be added to it, and otherwise nil.
    private var openGroup: PendingGroup? {
        queue.count > (isFirstFinalized ? 1 : 0) && queue[queue.count - 1].kind == .records ? queue.last : nil
    }

    /// The reference time for the next appended record. A record stores each of its instants as an age relative to this
    /// time. Recovery reports this time as `writtenAt` in `JournalItem.record`.
    public var epoch: Instant { openGroup?.begunAt ?? scheduler.now }

    /// Returns whether `append` would currently accept `records` records with a total size of `bytes`. Call this before
    /// changing the state that the records describe.
    public func canAppend(bytes: Int, records: Int = 1) -> Bool {
        let frames = records * (GroupCodec.headerBytes + GroupCodec.recordHeaderBytes)
        return failure == nil && lifecycle == .open && bufferedBytes + bytes + frames <= Limits.journalBufferBytes
    }

    /// Calls `completion` with true once all records appended so far are durable under the sync policy, or with false
    /// if the journal fails or closes first. Completions run once, on the loop, in registration order, and never from
    /// within this call.
    public func whenDurable(_ completion: @escaping Completion) {
        if failure != nil || lifecycle == .closed {
            scheduler.executeLater { completion(false) }
        } else if queue.isEmpty {
            scheduler.executeLater { completion(true) }
        } else {
            queue[queue.count - 1].completions.append(completion)
            waiters += 1
        }
    }

    /// Reads a part of a record that has been written, without verifying it. See `Volume.readRange` for the result.
    public func read(
        _ count: Int, at position: JournalPosition,
        completion: @escaping (Result<[UInt8]?, SystemError>) -> Void
    ) {
        volume.readRange(
            of: SegmentName.fileName(for: position.segment), from: position.offset, count: count, completion: completion
        )
    }

    /// The number of the oldest segment that no snapshot has replaced.
    public var firstSegment: UInt64 { disk.segments.first?.number ?? 0 }

    /// Makes the next write durable, whatever the sync setting. Call this while no write is in progress.
    public func syncNextWrite() { isSyncDue = true }

    /// Whether more than half of `Limits.journalBufferBytes` is buffered, or `Limits.journalWaiters` completions are
    /// waiting. Callers should reject new work while this is true.
    public var isCongested: Bool {
        bufferedBytes > Limits.journalBufferBytes / 2 || waiters >= Limits.journalWaiters
    }

    /// Whether the disk has no space for the next segment or the next group. Callers must reject new work while this is
    /// true. When it first becomes true, about half a segment is normally still reserved for the outcomes of running
    /// tasks. The journal checks for space again every second.
    public var isFull: Bool { shortage.isFull }

    // MARK: - Clock, status and closing

    /// Returns the timestamp, in microseconds since 1970, for a record group that was created `age` ago.
    func timestampOfGroup(withAge age: Duration) -> UInt64 {
        clock.microsecondsSince1970(at: scheduler.boottime) &- UInt64(max(0, age.nanoseconds) / 1000)
    }

    /// Persists a correction if the wall clock has been adjusted. Must be called every second.
    public func recordWallClockAdjustmentIfNeeded() {
        guard failure == nil, lifecycle == .open,
            let difference = clock.takeNewWallClockOffset(
                wallClockMicroseconds: scheduler.microsecondsSince1970, at: scheduler.boottime)
        else { return }
        clockCorrections.addCorrection(microseconds: difference, from: startPosition)
        // Failing to save the clock corrections is not fatal. The journal's timestamps just stay uncorrected.
        volume.replace(ClockCorrections.file, with: clockCorrections.bytes) { [observe] result in
            if case .failure(let error) = result { observe(.clockCorrectionFailed(error)) }
        }
    }

    /// A histogram of the time that each synced write took, from its submission to the volume until the data was
    /// durable.
    public var syncTimes: Histogram { counters.syncTimes }

    public var status: JournalStatus {
        JournalStatus(
            durable: disk.durable, written: disk.end, bytesOnDisk: disk.bytes,
            segments: disk.segments.count + disk.obsolete.count, bufferedBytes: bufferedBytes,
            bytesWritten: counters.bytes, groups: counters.groups, records: counters.records, syncs: counters.syncs,
            snapshots: counters.snapshots, outOfSpaceErrors: counters.outOfSpaceErrors, lastSync: counters.lastSync,
            maxSyncTime: counters.maxSyncTime, averageSyncTime: counters.averageSyncTime,
            lastSyncTime: counters.lastSyncTime, isFull: isFull,
            failure: failure, pendingSince: actionStartedAt)
    }

    /// The number of additional bytes that the journal is guaranteed to be able to write, because disk space is already
    /// reserved for them.
    public var reservedBytesLeft: Int {
        let inActiveSegment =
            disk.isReserved ? settings.segmentBytes - (disk.activeSegment?.bytes ?? settings.segmentBytes) : 0
        let inNextSegment = disk.prepared == nil ? 0 : settings.segmentBytes - SegmentHeader.bytes
        return max(0, max(0, inActiveSegment) + inNextSegment - bufferedBytes)
    }

    /// Writes and syncs all appended records, then closes the journal. Later appends are rejected.
    ///
    /// `completion` runs once on the loop, never from within this call. It receives true if all records are durable,
    /// and false if the journal has failed or the disk is full.
    public func close(_ completion: @escaping Completion) {
        guard failure == nil, lifecycle != .closed else {
            let isDurable = failure == nil && queue.isEmpty
            return scheduler.executeLater { completion(isDurable) }
        }
        closeCompletions.append(completion)
        lifecycle = .closing
        deferredActions = []  // Retry the deferred actions one last time.
        scheduleNextAction()
    }
}
