public import ApusPrimitives
public import ApusTaskLedger

/// How far a workflow is, and what holds it up: what a list tells of it, without its tasks.
public struct WorkflowProgress: Sendable, Hashable {
    public var id: TaskID
    public var steps: StepCounts
    /// What may hold it up, the worst first. Only who knows all workers can tell whether a task that is free to run is served.
    public var blockers: [WorkflowBlocker]

    public init(id: TaskID, steps: StepCounts, blockers: [WorkflowBlocker]) {
        self.id = id
        self.steps = steps
        self.blockers = blockers
    }
}

/// Steps by what has become of them.
public struct StepCounts: Sendable, Hashable {
    public var completed = 0
    public var running = 0
    public var waiting = 0
    /// Failed or expired.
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

    /// All have ended, and not all with success.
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

/// A task of a workflow, and why the workflow does not get past it.
public struct WorkflowBlocker: Sendable, Hashable {
    /// The worst first. Nodes tell each other these numbers; clients are told the names.
    public enum Reason: UInt8, Sendable, CaseIterable {
        case failed = 1
        case retrying, unserved, paused, breaker, limit, moving, running, free, delayed, others
    }

    public var reason: Reason
    public var task: TaskID
    /// What its workflow calls it.
    public var name: String
    public var taskType: String
    public var queue: String
    /// For people: one line of at most `Limits.holdBytes`.
    public var text: String

    public init(_ reason: Reason, task: TaskID, name: String, taskType: String, queue: String, text: String) {
        self.reason = reason
        self.task = task
        self.name = name
        self.taskType = taskType
        self.queue = queue
        self.text = text.truncatedPrefix(maxBytes: Limits.workflowBlockerBytes)
    }

    /// `failed, PaymentError: card expired`
    public static func text(_ state: String, after failure: TaskFailure?) -> String {
        guard let failure else { return state }
        let cause = ErrorCause(of: failure).cause
        return "\(state), \(failure.type)" + (cause.isEmpty ? "" : ": \(cause)")
    }
}

extension Limits {
    public static let workflowBlockerBytes = 512
}
