public import ApusPrimitives
public import ApusTaskLedger

/// A summary of a workflow for list views: its step counts, and the tasks that block it.
public struct WorkflowProgress: Sendable, Hashable {
    public var id: TaskID
    public var steps: StepCounts
    /// The tasks that may be blocking the workflow, most serious first. The workflow's owner does not know all workers,
    /// so the node that serves the request marks the ready tasks that no worker can run.
    public var blockers: [WorkflowBlocker]

    public init(id: TaskID, steps: StepCounts, blockers: [WorkflowBlocker]) {
        self.id = id
        self.steps = steps
        self.blockers = blockers
    }
}

/// The number of workflow steps in each state.
public struct StepCounts: Sendable, Hashable {
    public var completed = 0
    public var running = 0
    public var waiting = 0
    /// The number of steps that failed or expired.
    public var failed = 0
    public var cancelled = 0

    public init() {}

    public var total: Int { completed + running + waiting + failed + cancelled }

    public mutating func add(_ group: GroupCounts) {
        completed += group.completed
        running += group.running
        waiting += group.waiting
        failed += group.failed
        cancelled += group.cancelled
    }

    /// Whether all steps have finished, and at least one failed or was cancelled.
    public var isStuck: Bool { running + waiting == 0 && failed + cancelled > 0 }

    public mutating func addStep(withStatus status: TaskStatus) {
        switch status {
        case .completed: completed += 1
        case .processing: running += 1
        case .blocked, .scheduled, .pending: waiting += 1
        case .failed, .expired: failed += 1
        case .cancelled: cancelled += 1
        }
    }
}

/// A task that keeps its workflow from progressing, and the reason why.
public struct WorkflowBlocker: Sendable, Hashable {
    /// The reasons why a task can block its workflow, most serious first. The raw values are part of the peer protocol,
    /// and the case names are part of the HTTP API.
    public enum Reason: UInt8, Sendable, CaseIterable {
        case failed = 1
        case retrying, unserved, paused, breaker, limit, moving, running, free, delayed, others
    }

    public var reason: Reason
    public var task: TaskID
    /// The task's name within its workflow.
    public var name: String
    public var taskType: String
    public var queue: String
    /// A one-line, human-readable description of the reason, at most `Limits.workflowBlockerBytes` long.
    public var text: String

    public init(_ reason: Reason, task: TaskID, name: String, taskType: String, queue: String, text: String) {
        self.reason = reason
        self.task = task
        self.name = name
        self.taskType = taskType
        self.queue = queue
        self.text = text.truncatedPrefix(maxBytes: Limits.workflowBlockerBytes)
    }

    /// Formats a state and its last error, such as `failed, PaymentError: card expired`.
    public static func formatState(_ state: String, lastFailure failure: TaskFailure?) -> String {
        guard let failure else { return state }
        let cause = ErrorCause(of: failure).cause
        return "\(state), \(failure.type)" + (cause.isEmpty ? "" : ": \(cause)")
    }
}

extension Limits {
    public static let workflowBlockerBytes = 512
}
