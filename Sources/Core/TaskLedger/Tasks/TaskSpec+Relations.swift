public import ApusPrimitives

/// A signal that a task depends on, and the task that currently represents the signal.
public struct SignalParent: Hashable, Sendable {
    public var name: String
    public var task: TaskID

    public init(name: String, task: TaskID) {
        self.name = name
        self.task = task
    }
}

/// The task that a file belongs to. See `TaskOwner+TaskFiles.swift`.
public struct OwningTask: Hashable, Sendable {
    public var id: TaskID
    /// The task's workflow, or nil if it has none.
    public var workflow: TaskID?
    /// The shard that selects the task's ledger in a restore, so that the file goes to the same ledger.
    public var shard: KeyShard

    public init(id: TaskID, workflow: TaskID?, shard: KeyShard) {
        self.id = id
        self.workflow = workflow
        self.shard = shard
    }
}

/// The stored links from a task to related signals, steps and workflows. The owner needs these links when it retries or
/// cancels the task.
extension TaskSpec {
    /// The status that a task has right after its owner accepts it. The value is derived from the spec alone, so it
    /// ignores whether earlier tasks with the same ordering key block the task.
    public var initialStatus: TaskStatus {
        !dependencies.isEmpty || startsBlocked && kind != .workflow ? .blocked : delay > 0 ? .scheduled : .pending
    }

    /// Indicates which workflow has compensation tasks that may undo a step: the step's own workflow or an outer one.
    /// Retrying such a step on its own is unsafe.
    public enum Saga: UInt8, Sendable, CaseIterable {
        case ownWorkflow = 1
        /// The step's workflow is nested in another workflow that has compensations.
        case outerWorkflow
    }

    /// A task's links to other steps, workflows and signals. Earlier releases preserve these fields without reading
    /// them.
    struct Relations: Boxable {
        var addedBy: TaskID?
        var saga: Saga?
        var signalParents: [SignalParent] = []
        var owningTask: OwningTask?

        var cost: Int { signalParents.reduce(64) { $0 + 32 + $1.name.utf8.count } }
    }

    /// The accepted task on whose behalf this one exists. For a step, that is the step that added it to the running workflow.
    /// For other tasks, it is set only if needed to pass a limit (see `isContinuation`).
    public var addedBy: TaskID? {
        get { relations.addedBy }
        set { relations.addedBy = newValue }
    }

    /// Which workflow has compensation tasks that may undo this step, or nil if none has. The value is stored in each
    /// step, because a failed step can outlive its workflow's record.
    public var saga: Saga? {
        get { relations.saga }
        set { relations.saga = newValue }
    }

    /// The dependencies that are signals. See `TaskOwner+Signals.swift`.
    public var signalParents: [SignalParent] {
        get { relations.signalParents }
        set { relations.signalParents = newValue }
    }

    /// For a file, the task that it belongs to. Nil if the file has its own lifetime.
    public var owningTask: OwningTask? {
        get { relations.owningTask }
        set { relations.owningTask = newValue }
    }

    /// Returns the idempotency key under which a run of an `apus.workflow` task submits its workflow.
    public static func nestedWorkflowIdempotencyKey(of task: TaskID, run: UInt32) -> String {
        "\(nestedType)/\(task)/\(run)"
    }

    /// The `apus.workflow` task that started this nested workflow, or nil if the task is not a nested workflow.
    public var startingTask: TaskID? { kind == .workflow ? idempotency?.startingTask : nil }
}

extension TaskSpec.Idempotency {
    /// The task that the key names, if it is that of a nested workflow.
    public var startingTask: TaskID? {
        let parts = key.split(separator: "/")
        return parts.count == 3 && parts[0] == TaskSpec.nestedType ? TaskID(String(parts[1])) : nil
    }
}
