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

/// Durable links from a task to the signals, steps and workflows that a retry or cancellation must consider.
extension TaskSpec {
    /// Identifies the workflow whose compensations may undo a step, which makes it unsafe to retry that step on its
    /// own.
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

        var cost: Int { signalParents.reduce(64) { $0 + 32 + $1.name.utf8.count } }
    }

    /// The step that added this step to the workflow, or nil if no step added it.
    public var addedBy: TaskID? {
        get { relations.addedBy }
        set { relations.addedBy = newValue }
    }

    /// The workflow whose compensations affect this step, or nil if there is none. Stored in each step, because a
    /// failed step can outlive its workflow's record.
    public var saga: Saga? {
        get { relations.saga }
        set { relations.saga = newValue }
    }

    /// The dependencies that are signals. See `TaskOwner+Signals.swift`.
    public var signalParents: [SignalParent] {
        get { relations.signalParents }
        set { relations.signalParents = newValue }
    }

    /// Returns the idempotency key under which a run of an `apus.workflow` task submits its workflow.
    public static func nestedWorkflowIdempotencyKey(of task: TaskID, run: UInt32) -> String {
        "\(nestedType)/\(task)/\(run)"
    }

    /// The `apus.workflow` task that started this nested workflow, or nil if the task is not a nested workflow.
    public var startingTask: TaskID? {
        guard isWorkflow, let parts = idempotency?.key.split(separator: "/"), parts.count == 3,
            parts[0] == Self.nestedType
        else { return nil }
        return TaskID(String(parts[1]))
    }
}
