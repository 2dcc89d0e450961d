public import ApusEventLoop
public import ApusPrimitives

/// The durable memory of a node: records in the order in which they were appended, in segments on a volume.
///
/// **Group commit.** What is appended gathers in a group; one group at a time is written (and synced, with the policy
/// `always`); all that came meanwhile is the next one. A group takes what was appended in one turn of the loop, or
/// while another was on its way, up to `Limits.journalGroupBytes`.
///
/// **One step at a time.** The journal does one of these, waits until the volume is done, and chooses again, in this
/// order of preference:
/// 1. *cut* what was written of a group that did not fit;
/// 2. *remove* one superseded segment (between groups, not before each);
/// 3. *prepare* the next segment: create it with its room reserved, write its header, sync it and the folder;
/// 4. *rotate*, if the group that is next needs a new segment: cut the present one's zeros, sync it, go on in the prepared one;
/// 5. write the next *group*;
/// 6. *sync*, if the policy's interval is over;
/// 7. *close*, if asked to.
///
/// **Padding.** With the policy `always` the present segment has zeros behind its end (`FileOperation.pad`). No other segment has any,
/// and none of a closed journal. So every version opens what a kill leaves: those that know no padding cut it as a torn tail.
///
/// **Errors.** ENOSPC and EDQUOT: see below. Any other error of any step stops the journal for ever: after a failed
/// sync nobody knows what the disk holds, and a second one may succeed without having written it (Rebello et al., "Can
/// Applications Recover from fsync Failures?", ATC'20). All that wait are told so, the observer is told once, and the
/// process should end. A sync that fails for lack of room is survived if all that was not synced is the group in
/// memory, which is cut and written anew.
///
/// **Disk full.** The next segment is prepared when the present one is half full. When there is no room for it,
/// `isFull` becomes true while about half a segment is still reserved: enough for the outcomes of running work, if
/// nothing new is taken. If that is used up as well, a group fails in part: it is cut off and stays in memory, nothing
/// is acknowledged, appending goes on until the buffer is full. Every second all is tried again, and goes on by itself.
///
/// **Snapshots** keep the disk in proportion to what lives: see `beginSnapshot`, `wantsSnapshot` and `JournalCheck`.
///
/// What is on the disk is specified by `SegmentHeader`, `GroupCodec` and `JournalCheck`.
///
/// All functions only on the loop, where callbacks arrive, never from within a call of this type. `@unchecked`: after
/// `init` only touched there.
public final class Journal: @unchecked Sendable {
    /// Whether it is durable.
    public typealias Completion = @Sendable (Bool) -> Void

    /// Between two attempts when there is no room.
    static let retryDelay = Duration.seconds(1)
    /// After this time without a group, the last one is named: see `JournalCheck`.
    static let watermarkDelay = Duration.seconds(1)

    let volume: any Volume
    let scheduler: any Scheduler
    let settings: JournalSettings
    let observe: @Sendable (JournalEvent) -> Void

    var disk: DiskState
    private var clock: JournalClock
    private var clockCorrections: ClockCorrections
    /// Where this process goes on.
    private let startPosition: JournalPosition
    /// The first is being written if `isFirstSealed`.
    var queue: [PendingGroup] = []
    var isFirstFinalized = false
    var bufferedBytes = 0
    var waiters = 0

    var isBusy = false
    var isFlushScheduled = false
    var wasLastStepRemoval = false
    var deferredSteps: DeferredSteps = []
    var retryTimer: (any ScheduledAction)?
    var syncTimer: (any ScheduledAction)?
    var isSyncDue = false
    var watermarkTimer: (any ScheduledAction)?

    var snapshots: SnapshotState
    var shortage = Shortage()
    var counters = Counters()
    var failure: SystemError?
    var lifecycle = Lifecycle.open
    var closeCompletions: [Completion] = []

    enum Lifecycle {
        case open
        /// Everything that waits is still written.
        case closing
        case closed
    }

    /// What is not tried before the next retry.
    struct DeferredSteps: OptionSet {
        let rawValue: UInt8
        static let write = DeferredSteps(rawValue: 1)
        static let reserve = DeferredSteps(rawValue: 2)
        static let remove = DeferredSteps(rawValue: 4)
    }

    /// Opens what `recover` returned, and soon makes sure of the next segment's room. Before the loop runs, or on it.
    /// - Parameters:
    ///   - volume: the one that was recovered.
    ///   - observe: see `JournalEvent`; called on the loop, never from within a call.
    public init(
        _ recovered: RecoveredJournal, on volume: any Volume, scheduler: any Scheduler, settings: JournalSettings,
        observe: @escaping @Sendable (JournalEvent) -> Void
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
        scheduleFlush()
    }

    // MARK: - Records

    /// Takes one record over, to be written with what else is appended in this turn of the loop, or while the group
    /// before it is on its way. Order is kept.
    /// - Returns: false if it was not taken, and never will be part of the journal: it is longer than
    ///   `Limits.journalRecordBytes`, the buffer is at its limit (see `canAppend`), or the journal has failed or is closed.
    public func append(_ record: [UInt8]) -> Bool {
        guard record.count <= Limits.journalRecordBytes, canAppend(bytes: record.count) else { return false }
        let begunAt = epoch
        if openGroup?.canAppend(record) != true { enqueue(PendingGroup(.records, begunAt: begunAt)) }
        let index = queue.count - 1
        bufferedBytes -= queue[index].bytes.count
        queue[index].append(record)
        bufferedBytes += queue[index].bytes.count
        scheduleFlush()
        return true
    }

    /// The last group, while records may join it.
    private var openGroup: PendingGroup? {
        queue.count > (isFirstFinalized ? 1 : 0) && queue[queue.count - 1].kind == .records ? queue.last : nil
    }

    /// What the next record counts its ages from: `JournalItem.record` tells it as `writtenAt`.
    public var epoch: Instant { openGroup?.begunAt ?? scheduler.now }

    /// Whether `append` would take that many records with together that many bytes now. Ask before changing what the
    /// records describe.
    public func canAppend(bytes: Int, records: Int = 1) -> Bool {
        let frames = records * (GroupCodec.headerBytes + GroupCodec.recordHeaderBytes)
        return failure == nil && lifecycle == .open && bufferedBytes + bytes + frames <= Limits.journalBufferBytes
    }

    /// `completion` is called once, on the loop, never from within this call: with true as soon as everything appended
    /// so far is durable as the policy says; with false if that will never be: the journal failed, or was closed before
    /// it could be written. Completions are called in the order of the calls.
    public func whenDurable(_ completion: @escaping Completion) {
        if failure != nil || lifecycle == .closed {
            scheduler.execute { completion(false) }
        } else if queue.isEmpty {
            scheduler.execute { completion(true) }
        } else {
            queue[queue.count - 1].completions.append(completion)
            waiters += 1
        }
    }

    /// More than a half of `Limits.journalBufferBytes` waits, or `Limits.journalWaiters` completions do: the one that makes
    /// new work should be refused until it is false.
    public var isCongested: Bool {
        bufferedBytes > Limits.journalBufferBytes / 2 || waiters >= Limits.journalWaiters
    }

    /// There is no room to be reserved for the next segment, or none for the next group. As long as it is true refuse
    /// new work: at first about half a segment is left for the outcomes of work that is running. Tried again every
    /// second.
    public var isFull: Bool { shortage.isFull }

    // MARK: - The rest

    /// When a group is dated that was begun so long ago.
    func timestamp(before age: Duration) -> UInt64 {
        clock.microseconds(at: scheduler.boottime) &- UInt64(max(0, age.nanoseconds) / 1000)
    }

    /// Notes if the wall clock was set. To be called each second.
    public func checkWallClock() {
        guard failure == nil, lifecycle == .open,
            let difference = clock.offsetToRecord(from: scheduler.microsecondsSince1970, at: scheduler.boottime)
        else { return }
        clockCorrections.add(difference, from: startPosition)
        // Without it ages are as the clock had them: no reason to stop.
        volume.replace(ClockCorrections.file, with: clockCorrections.bytes) { [observe] result in
            if case .failure(let error) = result { observe(.clockCorrectionFailed(error)) }
        }
    }

    /// From handing groups and their sync to the volume until they were durable.
    public var syncTimes: Histogram { counters.syncTimes }

    public var status: JournalStatus {
        JournalStatus(
            durable: disk.durable, written: disk.end, bytesOnDisk: disk.bytes,
            segments: disk.segments.count + disk.obsolete.count, bufferedBytes: bufferedBytes,
            reservedBytesLeft: reservedBytesLeft,
            bytesWritten: counters.bytes, groups: counters.groups, records: counters.records, syncs: counters.syncs,
            snapshots: counters.snapshots, outOfSpaceErrors: counters.outOfSpaceErrors, lastSync: counters.lastSync,
            maxSyncTime: counters.maxSyncTime, averageSyncTime: counters.averageSyncTime, isFull: isFull,
            isSnapshotOpen: isSnapshotOpen, failure: failure)
    }

    /// Bytes that are sure to fit, since their room is reserved.
    public var reservedBytesLeft: Int {
        let inActiveSegment =
            disk.isReserved ? settings.segmentBytes - (disk.activeSegment?.bytes ?? settings.segmentBytes) : 0
        let inNextSegment = disk.prepared == nil ? 0 : settings.segmentBytes - SegmentHeader.bytes
        return max(0, max(0, inActiveSegment) + inNextSegment - bufferedBytes)
    }

    /// Writes and syncs what was appended, then closes; what is appended later is refused. `completion` is called once,
    /// on the loop, never from within this call: with true if all is durable, with false if the journal failed or there
    /// is no room.
    public func close(_ completion: @escaping Completion) {
        guard failure == nil, lifecycle != .closed else {
            let isDurable = failure == nil && queue.isEmpty
            return scheduler.execute { completion(isDurable) }
        }
        closeCompletions.append(completion)
        lifecycle = .closing
        deferredSteps = []  // A last attempt.
        scheduleFlush()
    }
}
