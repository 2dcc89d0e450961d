import ApusPrimitives

/// One ledger for which this node is the primary: its replicated log and task records, and the in-memory state that is
/// derived from them.
///
/// Each new term creates a new value, and the recovery scan rebuilds the derived state. Task entries must be appended
/// through `TaskOwner.appendEvent`, which also updates the state that all ledgers share.
///
/// The value holds dozens of buffers, so always mutate it in place: while a copy exists, the next change duplicates the
/// buffer that it touches. Read-only methods on the per-task path are `@inline(__always)`, because a call on an array
/// element would otherwise retain and release every buffer.
struct OwnedLedger: Sendable {
    var primary: LedgerPrimary<CommitAction>
    var recovery: LedgerRecovery
    var retention = RetentionIndex()
    var workflows = WorkflowTable()
    /// See `TaskOwner+TaskFiles.swift`.
    var taskFiles: [TaskID: SortedChunks<TaskID>] = [:]  // Bound: two entries per file.
    var keyLimiter = KeyLimiter()
    var unreportedKeys = UnreportedKeys()
    /// The last task that was checked since limits per key were added or removed. Nil once all tasks have been.
    var keyLimitScanPosition: TaskID?
    var claims = ClaimTracker()
    /// When to ask for the status of the task of each reservation that is next in its lane.
    var reservationChecks = Deadlines<TaskID>()
    var awaitsRestoredClaimantsUntil = Instant.zero
    private(set) var shards: LedgerShards
    /// Whether outcomes are written to a registry.
    let hasRegistry: Bool
    /// Whether the ledger receives this node's tasks without keys.
    private(set) var isHome: Bool
    /// The time until which none of the ledger's tasks may start, because the previous primary may still start them
    /// (rule R3). Nil if the tasks may start now.
    private(set) var fencedUntil: Instant?
    /// Whether `fencedUntil` is set for a handover to another node, during which nothing is withheld from clients.
    private var isQuiescing = false
    /// Actions whose effects clients could observe. They are held back until the safety wait after a failover ends at
    /// `fencedUntil`.
    private(set) var withheldActions: [CommitAction] = []
    /// The timers of the ledger's tasks. See `TaskOwner.fireDueTimers`.
    private(set) var timers = SortedChunks<TaskTimer>()  // Bound: one entry per unfinished task.
    /// The number of the ledger's tasks in the ready queue, by queue name. Includes tasks that cannot start before
    /// `fencedUntil`.
    private(set) var readyCountByQueue: [String: Int] = [:]  // Bound: one entry per queue with unfinished tasks.
    /// The attempts that reported a second outcome for an already finished task. The set ensures that each such
    /// duplicate is counted only once.
    private var countedDuplicates: Set<AttemptID> = []  // Bound: at most `Limits.rememberedEvictions` entries.
    /// The number of the view in which the ledger was last reported as empty and ready for deletion. Nil if it has not
    /// been reported.
    private var drainedInView: UInt64?

    /// Makes this node's copy of a ledger the primary in the role's term, and prepares the recovery scan.
    init(
        _ copy: LedgerCopy, role: LedgerRole, viewNumber: UInt64, settings: TaskOwner.Settings, at now: Instant,
        formerHolderDeadline: @escaping @Sendable (NodeName) -> Instant?
    ) {
        primary = LedgerPrimary(copy, term: role.term, viewNumber: viewNumber, tasksPerPart: settings.tasksPerSlice)
        primary.install(viewNumber: viewNumber, secondaries: role.secondaries)
        primary.whenCommitted(.inherited)
        recovery = LedgerRecovery(upTo: primary.state.tasks.newest, at: now, formerHolderDeadline: formerHolderDeadline)
        shards = LedgerShards(role, termStart: now)
        hasRegistry = settings.hasRegistry
        isHome = role.isHome
        fencedUntil = role.fencedUntil.flatMap { $0 > now ? $0 : nil }
    }

    // MARK: Views and maintenance

    /// Applies a later view in which the ledger keeps its term.
    mutating func install(_ role: LedgerRole, viewNumber: UInt64) {
        shards.install(role, isNextView: viewNumber == primary.viewNumber + 1)
        primary.install(viewNumber: viewNumber, secondaries: role.secondaries)
        isHome = role.isHome
    }

    mutating func advanceRecoveryScan() -> RecoveryScan.Progress { recovery.advanceScan(in: primary.state) }

    /// Whether the ledger was reported as empty in the current view. The next view may then delete the ledger, so it
    /// must accept nothing more.
    var mayBeDeleted: Bool { drainedInView == primary.viewNumber }

    /// Emits the `drained` effect if the ledger can be deleted: it was taken over from another node, and has no tasks
    /// or key shards left.
    mutating func reportIfDrained(into effects: inout [OwnerEffect]) {
        guard !isHome, primary.state.tasks.isEmpty, shards.isEmpty else { return }
        drainedInView = primary.viewNumber
        effects.append(.drained(primary.id, primary.term, view: primary.viewNumber))
    }

    /// Returns whether the ledger needs no maintenance.
    func isIdle(isLinked: (NodeName) -> Bool) -> Bool {
        shards.isIdle && retention.unwrittenCount == 0 && !recovery.hasPostponedTails
            && !retention.hasReleasedSteps && primary.state.usage.unfinishedCount == 0
            && primary.isIdle(isConnected: isLinked)
    }

    // MARK: Shard handover

    /// Starts handing key shards over to other ledgers if the view requires that, or continues the handover in
    /// progress.
    mutating func advanceShardHandover(at now: Instant, into effects: inout [OwnerEffect]) {
        shards.advanceHandover(primary: &primary, at: now, into: &effects)
    }

    mutating func sendCommittedKeys(viewNumber: UInt64, into effects: inout [OwnerEffect]) {
        shards.sendCommittedKeys(viewNumber: viewNumber, primary: &primary, into: &effects)
    }

    mutating func finishKeyShipment(wasStored: Bool, viewNumber: UInt64, into effects: inout [OwnerEffect]) {
        shards.finishShipment(wasStored: wasStored, viewNumber: viewNumber, primary: &primary, into: &effects)
    }

    mutating func removeKeysOfOtherShards(upTo limit: Int) {
        shards.removeKeysOfOtherShards(from: &primary, upTo: limit)
    }

    // MARK: Fencing delay

    /// Queues an action until all current entries are committed. If clients or the Redis registry can observe the
    /// action, it also waits until `fencedUntil`, the end of the safety wait after a failover.
    ///
    /// Actions for state inherited from the previous primary skip that safety wait, because clients may already have
    /// seen that state.
    mutating func deferUntilVisibleToClients(_ action: CommitAction) {
        switch action {
        case .ended, .accepted, .markDirty:
            guard fencedUntil == nil || isQuiescing else { return withheldActions.append(action) }
        case .start, .grant, .settle, .shipKeys, .resultSettled, .inherited, .cancelWorkflow, .claimKey: break
        }
        primary.whenCommitted(action)
    }

    /// Moves `fencedUntil`, the time before which the ledger's tasks must not start, to `until` if that is earlier.
    /// Never starts or extends a delay.
    mutating func shortenFencingDelay(to until: Instant) {
        if !isQuiescing { fencedUntil = fencedUntil.map { min($0, until) } }
    }

    mutating func quiesce(until deadline: Instant) { (fencedUntil, isQuiescing) = (deadline, true) }

    /// Clears `fencedUntil` if that time has passed, and queues the actions that were held back until then. Returns
    /// whether the delay ended in this call.
    mutating func endFencingDelayIfElapsed(at now: Instant) -> Bool {
        guard let until = fencedUntil, until <= now else { return false }
        fencedUntil = nil
        isQuiescing = false
        for action in withheldActions { primary.whenCommitted(action) }
        withheldActions = []
        return true
    }

    // MARK: Timers

    /// Sets a timer for a task, unless the task already has a timer at that time.
    mutating func setTimer(at time: Instant, for id: TaskID) {
        let timer = TaskTimer(at: time, id: id)
        if timers.position(of: timer) == nil { timers.insert(timer) }
    }

    mutating func removeTimer(at time: Instant, for id: TaskID) { timers.remove(TaskTimer(at: time, id: id)) }

    mutating func popDueTimer(at now: Instant) -> TaskTimer? {
        guard let timer = timers.first, timer.at <= now else { return nil }
        return timers.popFirst()
    }

    // MARK: Attempts

    mutating func adjustReadyCount(by change: Int, ofQueue queue: String) {
        let count = (readyCountByQueue[queue] ?? 0) + change
        invariant(count >= 0, "a ledger's ready count is never negative")
        readyCountByQueue[queue] = count == 0 ? nil : count
    }

    @inline(__always)
    func makeAssignment(forNextAttemptOf record: TaskRecord) -> Assignment {
        Assignment(nextAttemptOf: record, ledger: primary.id, term: primary.term)
    }

    /// Remembers a report for an already finished task. Returns true if the report is a second outcome of the task and
    /// has not been counted yet.
    ///
    /// Returns false for a resent copy of the report that finished the task. Also returns false if the attempt was
    /// stopped, released or suspended.
    mutating func recordIfNewDuplicateOutcome(_ report: AttemptReport, finalToken final: FencingToken?) -> Bool {
        switch report.outcome {
        case .stopped, .released, .suspended: return false
        case .completed, .failed:
            guard final != report.attempt.token else { return false }
            if countedDuplicates.count >= Limits.rememberedEvictions {
                countedDuplicates.removeAll()
            }
            return countedDuplicates.insert(report.attempt).inserted
        }
    }
}

/// A time at which the owner must check one of a task's deadlines.
struct TaskTimer: Ordered, Comparable {
    var at: Instant
    var id: TaskID

    var key: TaskTimer { self }
    static func < (a: TaskTimer, b: TaskTimer) -> Bool { (a.at, a.id) < (b.at, b.id) }
}

/// Lookups across all ledgers of a node.
extension [OwnedLedger] {
    var isRecovering: Bool { contains { $0.recovery.isScanning } }

    /// Searches all ledgers for a task. Returns the index of the task's ledger and the value that `read` extracts from
    /// its record, or nil if no ledger has the task.
    @inline(__always)
    func findTask<Value>(_ id: TaskID, extracting read: (TaskRecord) -> Value) -> (index: Int, value: Value)? {
        let tag = id.ledgerTag
        let guess = firstIndex { TaskID.tag(of: $0.primary.id) == tag }
        if let guess, let value = self[guess].primary.state.tasks.withRecord(id, read) { return (guess, value) }
        for index in indices where index != guess {
            if let value = self[index].primary.state.tasks.withRecord(id, read) { return (index, value) }
        }
        return nil
    }

    /// Returns whether the task was inherited in a failover, and the scan that rebuilds its in-memory state has not
    /// reached it yet.
    func awaitsRecoveryScan(_ record: TaskRecord) -> Bool {
        isRecovering
            && findTask(record.id, extracting: { _ in () }).map { self[$0.index].recovery.awaitsScan(record) } ?? false
    }
}
