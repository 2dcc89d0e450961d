public import ApusPrimitives

/// A request for the entries of one ledger that follow a backup position.
public struct ExportRequest: Hashable, Sendable {
    public var ledger: LedgerID
    /// The number of the cluster view that every ledger must be in when it exports this page of the backup. Using a
    /// single view ensures that each key shard is exported by exactly one ledger.
    public var view: UInt64
    public var after: BackupPosition
    /// The last position to export. If another ledger has already stopped early for this page of the backup, the page
    /// must not extend beyond that ledger's position.
    public var upTo: BackupPosition
    /// The highest task ID that the backup includes. Without this limit, an export might never finish while new tasks
    /// arrive.
    public var newest: TaskID

    public init(ledger: LedgerID, view: UInt64, after: BackupPosition, upTo: BackupPosition, newest: TaskID) {
        self.ledger = ledger
        self.view = view
        self.after = after
        self.upTo = upTo
        self.newest = newest
    }
}

public struct ExportPart: Hashable, Sendable {
    /// The entries, sorted by position.
    public var entries: [BackupEntry]
    /// The position at which the ledger stopped because the response was full. Nil if the ledger has exported the whole
    /// requested range.
    public var stoppedAt: BackupPosition?
    /// An upper bound on the IDs of all tasks that the ledger has accepted so far.
    public var newest: TaskID

    public init(entries: [BackupEntry] = [], stoppedAt: BackupPosition? = nil, newest: TaskID) {
        self.entries = entries
        self.stoppedAt = stoppedAt
        self.newest = newest
    }
}

/// Exports the content of a ledger for a backup, page by page.
///
/// A backup contains every task that was committed before its first page and not purged before its last. The pages are
/// read at different times, so each page must be consistent on its own:
///
/// - For each page, all ledgers of one view return the entries after the cursor: first keys, ordered by shard, then
///   tasks, ordered by ID. The page ends at the lowest position that any ledger reached.
/// - Each primary needs a permit, and returns only committed state. If one primary cannot respond, the page fails.
/// - Nodes keep no state between pages, so a new primary can continue, and a failover costs only one page.
/// - The first page fixes the last task ID of the backup.
/// - A key precedes its task, and a task precedes the tasks that depend on it.
/// - A workflow is written as a header, its steps (including those added during the backup) and a trailer.
/// - A task's files (including those added during the backup) directly precede the task, or are among its workflow's steps.
extension TaskOwner {
    /// Returns one ledger's part of a backup page.
    ///
    /// - Parameter requestID: Identifies the `accepted` effect that is emitted once the exported state is committed.
    /// - Returns: Nil if this node is not the ledger's primary, or is still scanning the ledger after a failover.
    public mutating func exportBackupPart(
        _ request: ExportRequest, requestID: UInt64, at now: Instant, timestamp: Timestamp
    ) -> ExportPart? {
        guard let index = ledgerIndex(of: request.ledger), !ledgers[index].recovery.isScanning else { return nil }
        // Compute the highest task ID that is possible at the current time. The newest stored task is not a sufficient
        // upper bound, because a newer task may have been evicted while its idempotency key still exists.
        let clock = TaskID(high: UInt64(clamping: timestamp.milliseconds) << 16 | 0xFFFF, low: .max)
        var builder = ExportPartBuilder(
            request: request, budget: Bound.backupPart.limited(toCount: settings.tasksPerSlice).budget,
            part: ExportPart(newest: max(clock, ledgers[index].primary.state.tasks.newest ?? clock)),
            position: request.after)
        if builder.addKeysWhileTheyFit(of: ledgers[index], at: now) { builder.addTasks(of: ledgers[index]) }
        ledgers[index].deferUntilVisibleToClients(.accepted(request: requestID))
        return builder.part
    }
}

/// Builds one `ExportPart`. Methods that return a Boolean return false when the export must stop for this page.
private struct ExportPartBuilder {
    let request: ExportRequest
    var budget: Bound.Budget
    var part: ExportPart
    /// The position of the last entry that was examined.
    var position: BackupPosition

    mutating func addKeysWhileTheyFit(of ledger: OwnedLedger, at now: Instant) -> Bool {
        guard case .key(let first, let name) = request.after else { return true }
        for shard in ledger.shards.sorted() where shard >= first {
            guard !request.upTo.precedes(.key(shard, nil)) else { return false }
            let from = shard == first ? name : nil
            let keys = ledger.primary.state.keys.nextBindings(of: shard, after: from, budget: &budget)
            for binding in keys.bindings where binding.expiresAt > now && binding.task <= request.newest {
                if !Self.isClusterSpecific(binding.name) { part.entries.append(.key(binding)) }
            }
            position = .key(shard, keys.bindings.last?.name ?? from)
            guard keys.isLast else {
                part.stoppedAt = position
                return false
            }
        }
        return true
    }

    /// Returns whether a key is meaningful only in this cluster, and so must not be exported. This applies to a
    /// ledger's internal bookkeeping keys and to the keys of schedule firings, because they contain ledger and view
    /// numbers.
    private static func isClusterSpecific(_ name: KeyName) -> Bool {
        OrphanedCopy.isMarkerKey(name)
            || name.orderingKey?.hasPrefix(TaskSpec.scheduleOrderingKey(forSchedule: "")) == true
    }

    mutating func addTasks(of ledger: OwnedLedger) {
        if case .task(let id, let step) = request.after, request.after.incompleteWorkflow != nil,
            let record = ledger.primary.state[id]
        {
            guard
                record.spec.kind == .workflow
                    ? addStepsWhileTheyFit(ofWorkflow: record, after: step, in: ledger)
                    : addTaskWhileItFits(record, withFilesAfter: step, in: ledger)
            else { return }
        }
        var last = request.after.id
        while var record = ledger.primary.state.tasks.firstRecord(after: last) {
            last = record.id
            if record.spec.kind == .workflow {
                guard addEntryIfItFits(.workflowHeader(record)),
                    addStepsWhileTheyFit(ofWorkflow: record, after: nil, in: ledger)
                else { return }
            } else if isExportedElsewhere(record, in: ledger) {
                guard addEntryIfItFits(nil, at: .afterTask(record.id)) else { return }
            } else {
                // A file that is incomplete, or separated from its task, becomes an ordinary file.
                if record.spec.kind.isCompletedExternally { record.spec.owningTask = nil }
                guard addTaskWhileItFits(record, withFilesAfter: nil, in: ledger) else { return }
            }
        }
    }

    /// Returns whether the record is exported with its workflow, or is a file that shares the fate of its task.
    private func isExportedElsewhere(_ record: TaskRecord, in ledger: OwnedLedger) -> Bool {
        let state = ledger.primary.state
        if let root = record.spec.workflow?.workflow { return state.contains(root) }
        guard record.isStoredValue, let owner = record.spec.owningTask?.id else { return false }
        return state.contains(owner) || state.evictions.contains(owner)
    }

    /// Adds a task's files and then the task. Returns false if they do not all fit.
    private mutating func addTaskWhileItFits(_ task: TaskRecord, withFilesAfter file: TaskID?, in ledger: OwnedLedger)
        -> Bool
    {
        var last = file
        while let files = ledger.taskFiles[task.id], let id = files.position(after: last).map({ files[$0] }) {
            last = id
            guard addEntryIfItFits(ledger.primary.state[id].map { .task($0) }, at: .task(task.id, step: id)) else {
                return false
            }
        }
        return addEntryIfItFits(.task(exportedRecord(task)))
    }

    /// Adds a workflow's steps and its closing entry (the trailer) to the page. Returns false if they do not all fit.
    ///
    /// Steps that were created after the export started are included too, because a step that is exported as completed
    /// may have created them.
    private mutating func addStepsWhileTheyFit(ofWorkflow root: TaskRecord, after step: TaskID?, in ledger: OwnedLedger)
        -> Bool
    {
        var members = SortedChunks<TaskID>()
        for id in ledger.workflows[root.id]?.members.indexSorted() ?? [] { members.insert(id) }
        let groups: [SortedChunks<TaskID>] = ledger.workflows[root.id]?.groups.map(\.members) ?? []
        let lists = [members, ledger.taskFiles[root.id] ?? SortedChunks()] + groups
        var last = step
        while let id = lists.compactMap({ ids in ids.position(after: last).map { ids[$0] } }).min() {
            last = id
            let entry: BackupEntry? = ledger.primary.state[id].map { .step(exportedRecord($0)) }
            guard addEntryIfItFits(entry, at: .task(root.id, step: id)) else { return false }
        }
        return addEntryIfItFits(.workflowTrailer(root.id, exportedRecord(root)))
    }

    /// Returns the task record as it is written to the backup. Removes references to tasks that were created after the
    /// export started, because the backup does not contain those tasks.
    ///
    /// A removed reference is to a webhook delivery task or to an awaited task. After a restore, the delivery is
    /// created again, or the wait starts again.
    private func exportedRecord(_ record: TaskRecord) -> TaskRecord {
        var record = record
        let newest = request.newest
        if record.hasCallbackDelivery, let delivery = record.deliveryID, delivery > newest {
            record.hasCallbackDelivery = false
        }
        if record.isSuspended, record.awaited.contains(where: { $0.isOpen && $0.id > newest }) {
            record.awaited = record.awaited.filter { !$0.isOpen }
            record.awaitsAny = false
            record.due = nil
            if !record.lacksClaimedKey { record.status = .pending }
        }
        // The backup may lack the duplicate, or the payload that a new step has merged into it.
        if !record.status.isFinal, let other = record.mergedInto, max(other, record.id) > newest {
            record.claimState = .waiting
        }
        return record
    }

    private mutating func addEntryIfItFits(_ entry: BackupEntry) -> Bool { addEntryIfItFits(entry, at: entry.position) }

    /// Adds an entry and advances to `entryPosition`. Returns false if the position is beyond the requested range, or
    /// the page is full.
    ///
    /// - Parameter entry: Nil if there is nothing to export at the position. The position still counts against the
    ///   page's budget.
    private mutating func addEntryIfItFits(_ entry: BackupEntry?, at entryPosition: BackupPosition) -> Bool {
        guard !request.upTo.precedes(entryPosition) else { return false }
        guard budget.tryReserve(bytes: entry?.cost ?? 0) else {
            part.stoppedAt = position
            return false
        }
        if let entry { part.entries.append(entry) }
        position = entryPosition
        return true
    }
}
