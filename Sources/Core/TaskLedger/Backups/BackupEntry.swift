public import ApusPrimitives

/// One item of a ledger in a backup file.
///
/// A workflow can exceed the maximum message size, so it is exported as a header, its steps and a trailer.
public enum BackupEntry: Hashable, Sendable {
    case key(KeyBinding)
    /// A task that belongs to no workflow, or whose workflow was evicted. Also a file of such a task.
    case task(TaskRecord)
    case workflowHeader(TaskRecord)
    /// A task of a workflow, or a file of such a task.
    case step(TaskRecord)
    /// Ends a workflow in the backup file, with the workflow's record as it was after the last step was exported. The
    /// record is nil if the workflow finished and was evicted during the export.
    case workflowTrailer(TaskID, TaskRecord?)

    public var record: TaskRecord? {
        switch self {
        case .key: nil
        case .task(let record), .workflowHeader(let record), .step(let record): record
        case .workflowTrailer(_, let record): record
        }
    }

    public var position: BackupPosition {
        switch self {
        case .key(let binding): .key(binding.name.shard, binding.name)
        case .task(let record): record.spec.owningTask.map { .task($0.id, step: record.id) } ?? .afterTask(record.id)
        case .workflowHeader(let record): .task(record.id, step: TaskID(high: 0, low: 0))
        case .step(let record):
            .task(record.spec.workflow?.workflow ?? record.spec.owningTask?.workflow ?? record.id, step: record.id)
        case .workflowTrailer(let id, _): .afterTask(id)
        }
    }

    /// The key shard that determines which ledger restores the entry. All entries of a workflow go to the same ledger
    /// as its first entry (the header), so the shard is nil for the workflow's other entries.
    public var shard: KeyShard? {
        switch self {
        case .key(let binding): binding.name.shard
        case .task(let record), .workflowHeader(let record):
            OrphanedCopy.adoptingShard(for: record.id, spec: record.spec)
        case .step, .workflowTrailer: nil
        }
    }

    /// The approximate encoded size in bytes.
    public var cost: Int {
        if case .key(let binding) = self { binding.cost } else { record?.cost ?? 64 }
    }
}

/// A cursor in the export of a backup, shared by all ledgers. The export visits first the idempotency keys, ordered by
/// shard, and then the tasks, ordered by ID.
///
/// A key is therefore exported before its task, unless that task was evicted. Task IDs increase with time, so a task is
/// exported after the tasks that it depends on. A workflow's steps are sorted by the workflow's ID, and a task's files by the
/// ID of the task or its workflow.
public enum BackupPosition: Hashable, Sendable {
    /// The position of an idempotency key within its shard. A nil name is the position before the shard's first key.
    case key(KeyShard, KeyName?)
    case task(TaskID, step: TaskID)

    public static let start = BackupPosition.key(KeyShard(rawValue: 0), nil)

    /// Returns the position after a task, or after all entries of a workflow.
    public static func afterTask(_ id: TaskID) -> BackupPosition { .task(id, step: TaskID(high: .max, low: .max)) }

    /// The ID of the task or workflow at this position, or nil at a key.
    public var id: TaskID? { if case .task(let id, _) = self { id } else { nil } }

    /// The workflow, or the task with files, whose export has started but not finished at this position. Nil if there is
    /// none.
    public var incompleteWorkflow: TaskID? { id.flatMap { self == .afterTask($0) ? nil : $0 } }

    /// Returns whether this position comes before `other`. Two key positions in the same shard count as unordered,
    /// because a single ledger exports all keys of a shard in its own order.
    public func precedes(_ other: BackupPosition) -> Bool {
        switch (self, other) {
        case (.key(let shard, _), .key(let later, _)): shard < later
        case (.key, .task): true
        case (.task, .key): false
        case (.task(let id, let step), .task(let later, let laterStep)): (id, step) < (later, laterStep)
        }
    }
}

extension Bound {
    /// The limit on backup entries in one message between nodes.
    public static let backupPart = Bound(count: Limits.tasksPerSlice, bytes: 1 << 20)
}
