import ApusEventLoop
import ApusHistory
import ApusPrimitives
import ApusTaskLedger
import DequeModule
import Synchronization

/// Records this node's metrics history and task archive. See the manual's `MonitoringReference.md`.
///
/// Data derived from ledger entries is buffered until the entries commit, and is discarded if the replica is replaced
/// first.
/// - The history counts an entry only in the process that created it, so a failover counts nothing twice.
/// - The owner and each secondary archive a finished task. Queries remove the duplicates.
///
/// Files are read and written in lanes off the event loop. I/O errors lose history rows and archive entries, but never
/// stop the node.
actor HistoryRecorder: NodeActor {
    /// The history events and archive entries derived from uncommitted entries of one ledger.
    private struct Uncommitted {
        var last: UInt64
        var events: [HistoryEvent]
        var archiveBatch = ArchiveBatch()

        /// Returns nil if there is nothing to record.
        init?(
            _ entries: [LedgerEntry], events: [HistoryEvent], archives: Bool, isPurging: Bool,
            lookUpTask: (TaskID) -> TaskRecord?
        ) {
            guard let last = entries.last?.position.sequence else { return nil }
            (self.last, self.events) = (last, events)
            for entry in entries where archives || isPurging {
                switch entry.event {
                case .completed(let id, _, _, _, _), .failed(let id, _, _, _, _), .cancelled(let id, _),
                    .expired(let id, _), .dependencyEnded(let id, _, _, _):
                    if let archivedTask = lookUpTask(id).flatMap(ArchiveEntry.init) { archiveBatch.add(archivedTask) }
                case .retried(let id, let run, _, _, _):
                    archiveBatch.hidden.entries.append(.init(id, upTo: max(run, 1) - 1))
                case .evicted(let id) where isPurging: archiveBatch.hidden.entries.append(.init(id))
                default: break
                }
            }
            if events.isEmpty, archiveBatch.isEmpty { return nil }
        }
    }

    nonisolated let node: NodeContext
    /// Identifies this process in its history segments.
    let process: UInt64
    let store: Mutex<HistoryStore>
    let search: ArchiveSearch
    private let writer: Mutex<ArchiveWriter>
    private let platform: HistoryPlatform

    /// Bound: at most `Limits.uncommittedEntries` per ledger.
    private var uncommitted: [LedgerID: Deque<Uncommitted>] = [:]
    /// Whether a purge of dead letters is in progress. Tasks that are removed while this is true are also hidden from
    /// the archive.
    var isPurging = false
    /// The history row of the current minute.
    private var row: HistoryRow
    private var archiveBatch = ArchiveBatch()
    /// The number of queued file jobs, indexed by the raw value of `HistoryPlatform.Lane`.
    private var pendingJobs = [Int](repeating: 0, count: HistoryPlatform.Lane.allCases.count)
    private var minuteTimer: (any ScheduledAction)?
    private var archiveFlushTimer: (any ScheduledAction)?
    private(set) var isStopped = false
    private(set) var types = TypeSeries()
    /// The worker versions for which a deploy annotation was added in the current minute. Accessed from any thread.
    private let versions = Mutex<Set<[String]>>([])  // Bound: at most `Limits.historyAnnotations` entries.
    var replication = ReplicationState()

    /// Creates the recorder.
    ///
    /// - Parameter recovered: The ledger replicas that were loaded from the journal at startup. The previous process
    ///   did not archive their uncommitted entries, so this recorder archives those entries once they commit.
    init(_ node: NodeContext, on platform: HistoryPlatform, recovered: [LedgerCopy]) {
        self.node = node
        self.platform = platform
        process = node.identity.generation.rawValue ^ node.profile.store.rawValue
        store = Mutex(HistoryStore(in: platform.directory, node: node.name, process: process))
        search = ArchiveSearch(in: platform.directory)
        writer = Mutex(ArchiveWriter(in: platform.directory, capacity: node.configuration.archiveBytes))
        row = HistoryRow(at: HistoryResolution.minute.start(of: node.timestamp))
        for copy in recovered {
            let pending = Uncommitted(
                copy.uncommitted, events: [], archives: node.configuration.archiveBytes > 0, isPurging: false,
                lookUpTask: { copy.state[$0] })
            if let pending { uncommitted[copy.id] = [pending] }
        }
    }

    func start() {
        setMinuteTimer()
        writeArchive(ArchiveBatch())
    }

    /// Writes all buffered data and stops recording. Returns once the writes have reached the operating system.
    func close() async {
        guard !isStopped else { return }
        writeRowAndStartNext()
        flushArchive()
        isStopped = true
        minuteTimer?.cancel()
        for lane in [HistoryPlatform.Lane.history, .writing] {
            await withCheckedContinuation { continuation in platform.run(lane) { continuation.resume() } }
        }
    }

    // MARK: Ledger entries

    /// Buffers the history events and archive entries of a journal record until the record commits.
    ///
    /// - Parameters:
    ///   - events: The events that the ledger's primary counted for the record. Empty on a secondary.
    ///   - lookUpTask: Returns a task's state after the record. It reads the calling actor's state, which is why this
    ///     method is not isolated.
    nonisolated func bufferUntilCommitted(
        _ record: JournalRecord, events: [HistoryEvent] = [], lookUpTask: (TaskID) -> TaskRecord?
    ) {
        switch record {
        case .entries(let ledger, .held, let entries, _):
            let pending = Uncommitted(
                entries, events: events, archives: node.configuration.archiveBytes > 0,
                isPurging: onLoop { $0.isPurging }, lookUpTask: lookUpTask)
            if let pending { onLoop { $0.uncommitted[ledger, default: []].append(pending) } }
        case .copyEnds(let ledger, _, _, _, _), .dropped(let ledger): onLoop { $0.uncommitted[ledger] = nil }
        case .entries, .seen, .copyBegins, .copyTail, .copyRecords, .copyKeys, .opened: break
        }
    }

    var ledgersWithUncommittedEntries: [LedgerID] { uncommitted.compactMap { $1.isEmpty ? nil : $0 }.indexSorted() }

    /// Moves the buffered data of a ledger's committed entries into the history and the archive.
    func applyCommittedEntries(of ledger: LedgerID, upTo committed: UInt64) {
        while let pending = uncommitted[ledger]?.first, pending.last <= committed {
            uncommitted[ledger]?.removeFirst()
            for event in pending.events { countEvent(event) }
            if !pending.archiveBatch.isEmpty { addToArchive(pending.archiveBatch) }
            // Notify all peers of purged tasks, so that they hide those tasks in their archives. The ledger entry is
            // not enough: a secondary cannot distinguish a purge from an ordinary eviction, and a former secondary
            // may also have archived the task.
            let purged = pending.archiveBatch.hidden.entries.filter { $0.run == .max }
            if !purged.isEmpty { broadcastPurge(HiddenRuns(purged)) }
        }
    }

    func handleViewChange() {
        uncommitted = uncommitted.filter { !$0.value.isEmpty }
        scheduleReplication()
    }

    // MARK: History

    private func countEvent(_ event: HistoryEvent) {
        row.updateStats(for: event.subject) { $0.recordEvent(event.kind) }
        guard case .attemptEnded(let end, let run, let failure) = event.kind else { return }
        types.recordAttemptEnd(end, runTime: run, ofType: event.subject.taskType)
        guard let failure else { return }
        let cause = ErrorCause(of: failure)
        row.errors.add(
            HistoryErrorCount(
                group: cause.errorGroupID(forTaskType: event.subject.taskType).rawValue, subject: event.subject,
                cause: cause.summaryLine,
                at: node.timestamp))
    }

    private func setMinuteTimer() {
        let remaining =
            HistoryResolution.minute.milliseconds - max(0, node.timestamp.milliseconds)
            % HistoryResolution.minute.milliseconds
        minuteTimer = node.scheduler.schedule(after: .milliseconds(remaining)) { [self] in
            // Check that the minute is really over, because the timer may fire slightly early.
            if HistoryResolution.minute.start(of: node.timestamp) != row.at {
                writeRowAndStartNext(completedRow: currentRow())
                versions.withLock { $0 = [] }
                scheduleReplication()
            }
            setMinuteTimer()
        }
    }

    /// Returns the row of the current minute so far, with the current queue depths.
    func currentRow() -> HistoryRow { node.queue.onLoop { [row] in $0.addingQueueDepths(to: row) } }

    /// Writes the current row of the metrics history and starts a new row.
    ///
    /// - Parameter completedRow: The row of a finished minute, including queue depths. If nil, the current minute is
    ///   written as it is so far, without queue depths.
    func writeRowAndStartNext(completedRow: HistoryRow? = nil) {
        let written = completedRow ?? row
        row = HistoryRow(at: HistoryResolution.minute.start(of: node.timestamp))
        guard completedRow != nil || !written.stats.isEmpty else { return }
        runWriteJob(in: .history, failureEffect: "one minute of metrics is missing from the history") { [self] in
            try store.withLock { try $0.write(written) }
        }
    }

    func addAnnotations(_ annotations: [HistoryAnnotation]) {
        runWriteJob(in: .history, failureEffect: "a deploy or failover is missing from the history") { [self] in
            try store.withLock { try $0.addAnnotations(annotations) }
        }
    }

    /// Adds a failover annotation. All ledgers taken over from one node in one view count as one failover.
    func addFailoverAnnotation(from previousOwner: NodeName, inView view: UInt64) {
        // Do not reword the annotation text below. The text is part of the annotation's stored key, and annotations
        // from different nodes and releases are merged by that key.
        let text = "\(node.name) took over tasks of \(previousOwner)"
        addAnnotations([HistoryAnnotation(.failover, key: "\(view) \(text)", text: text, at: node.timestamp)])
    }

    /// Adds a deploy annotation for the version of a worker that requests tasks. Callable from any thread.
    nonisolated func addDeployAnnotation(workerVersion: String, taskTypes types: [String]) {
        let key = [workerVersion] + types.prefix(1)
        guard versions.withLock({ $0.count < Limits.historyAnnotations && $0.insert(key).inserted }) else { return }
        let deploy = HistoryAnnotation(
            .deploy, key: workerVersion, text: workerVersion, at: node.timestamp, taskTypes: types)
        node.scheduler.execute { [self] in onLoop { $0.addAnnotations([deploy]) } }
    }

    // MARK: Archive

    func addToArchive(_ additions: ArchiveBatch) {
        guard node.configuration.archiveBytes > 0 else { return }
        archiveBatch.add(additions)
        if archiveBatch.cost >= Limits.archiveBatchBytes {
            flushArchive()
        } else if archiveFlushTimer == nil {
            archiveFlushTimer = node.scheduler.schedule(after: Limits.archiveFlushDelay) { [self] in flushArchive() }
        }
    }

    func flushArchive() {
        archiveFlushTimer?.cancel()
        archiveFlushTimer = nil
        if !archiveBatch.isEmpty { writeArchive(exchange(&archiveBatch, with: ArchiveBatch())) }
    }

    private func writeArchive(_ batch: ArchiveBatch) {
        runWriteJob(in: .writing, failureEffect: "some tasks are missing from the task archive") { [self] in
            try writer.withLock { try $0.write(batch) }
        }
    }

    // MARK: Background file jobs

    /// Runs a job that writes files. The job is skipped if the disk is full, because the remaining space is reserved
    /// for the outcomes of running tasks.
    private func runWriteJob(
        in lane: HistoryPlatform.Lane, failureEffect: String, _ job: @escaping @Sendable () throws -> Void
    ) {
        guard !node.isDiskFull else {
            return node.ignore("the disk is full", at: .history, effect: failureEffect, raisesWarning: false)
        }
        // Dropped: the job's error, which `runJob` has logged.
        runJob(in: lane, maxQueuedJobs: Limits.pendingHistoryWrites, failureEffect: failureEffect, job) { _ in }
    }

    /// Runs `job` on a serial background queue, and passes its result to `completion` on the event loop. The result is
    /// nil if the job threw, the queue is full or the recorder has stopped.
    func runJob<Value: Sendable>(
        in lane: HistoryPlatform.Lane, maxQueuedJobs: Int = Limits.pendingHistoryReads, failureEffect: String,
        _ job: @escaping @Sendable () throws -> Value, completion: @escaping (Value?) -> Void
    ) {
        guard !isStopped else { return completion(nil) }
        guard pendingJobs[lane.rawValue] < maxQueuedJobs else {
            node.ignore(
                "too many history and archive operations are queued on \(node.name)", at: .history,
                effect: failureEffect)
            return completion(nil)
        }
        pendingJobs[lane.rawValue] += 1
        let finish = node.scheduler.bind { [self] (result: Result<Value, any Error>) in
            pendingJobs[lane.rawValue] -= 1
            completion(node.valueOrLogError(result, at: .history, effect: failureEffect))
        }
        platform.run(lane) { [node] in
            let result = Result(catching: job)
            node.scheduler.execute { finish(result) }
        }
    }
}

extension Limits {
    /// The size in bytes at which buffered archive entries are written without waiting for `archiveFlushDelay`.
    fileprivate static let archiveBatchBytes = 64 << 10
    fileprivate static let archiveFlushDelay = Duration.seconds(1)
    /// The maximum number of jobs that may be queued for one background thread before further history reads are
    /// rejected. `pendingHistoryWrites` is the limit for writes.
    static let pendingHistoryReads = 64
    fileprivate static let pendingHistoryWrites = 256
}
