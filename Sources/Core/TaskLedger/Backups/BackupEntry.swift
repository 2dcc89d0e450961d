public import ApusPrimitives

/// One thing that a backup has of a ledger.
///
/// A workflow may be larger than any message, so it is told as its opening, its tasks and its closing.
public enum BackupEntry: Hashable, Sendable {
    case key(KeyBinding)
    /// A task of no workflow, or of one that is forgotten.
    case task(TaskRecord)
    case workflowHeader(TaskRecord)
    case step(TaskRecord)
    /// The workflow as it is after its last task was told; nil: it has ended, and was forgotten meanwhile.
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
        case .task(let record): .after(record.id)
        case .workflowHeader(let record): .task(record.id, step: TaskID(high: 0, low: 0))
        case .step(let record): .task(record.spec.workflow?.workflow ?? record.id, step: record.id)
        case .workflowTrailer(let id, _): .after(id)
        }
    }

    /// The shard whose home takes it in; nil: it goes where its workflow is.
    public var shard: KeyShard? {
        switch self {
        case .key(let binding): binding.name.shard
        case .task(let record), .workflowHeader(let record): OrphanedCopy.shard(of: record.id, record.spec)
        case .step, .workflowTrailer: nil
        }
    }

    /// About how many bytes it takes in a message.
    public var cost: Int {
        if case .key(let binding) = self { binding.cost } else { record?.cost ?? 64 }
    }
}

/// How far an export has come, in all ledgers at once: keys by their shards, then tasks by their ids.
///
/// Keys come first, so each one's task is still to come, unless that is forgotten. Ids ascend with time, so a task comes after those that it
/// waits for. The tasks of a workflow stand at the id of the workflow.
public enum BackupPosition: Hashable, Sendable {
    /// Nil: before the first key of the shard.
    case key(KeyShard, KeyName?)
    case task(TaskID, step: TaskID)

    public static let start = BackupPosition.key(KeyShard(rawValue: 0), nil)

    /// Behind a task, or behind all of a workflow.
    public static func after(_ id: TaskID) -> BackupPosition { .task(id, step: TaskID(high: .max, low: .max)) }

    /// The task or the workflow at which it stands.
    public var id: TaskID? { if case .task(let id, _) = self { id } else { nil } }

    /// The workflow of which more is to be told.
    public var incompleteWorkflow: TaskID? { id.flatMap { self == .after($0) ? nil : $0 } }

    /// Keys of one shard are not compared: one ledger tells them all, in its own order.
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
    /// Entries of a backup in one message between nodes.
    public static let backupPart = Bound(count: Limits.tasksPerStep, bytes: 1 << 20)
}
