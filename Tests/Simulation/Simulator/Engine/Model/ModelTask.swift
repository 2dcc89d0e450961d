/// A timer in the reference model. All short timers have the same length, and fire together in
/// `ReferenceModel.fireShortTimers`.
enum ModelTimer: Equatable {
    case none
    /// A timer of a few seconds. The associated value is a sequence number that gives the order in which the timers
    /// started.
    case short(Int)
    case elapsed
    /// A timer of one day, which never fires during a test.
    case long
}

enum ModelStatus: String {
    case waiting, running, completed, failed, cancelled, expired

    var isFinal: Bool { self != .waiting && self != .running }
    var isUnsuccessful: Bool { isFinal && self != .completed }
}

/// A task in the reference model. A workflow owns its steps, and a step refers to its workflow weakly.
final class ModelTask {
    enum Kind: Equatable {
        /// A task that the test's worker runs.
        case work
        /// A worker task that adds steps to its workflow before it completes.
        case adder
        /// A task that a node completes immediately, with the run number as its result.
        case automatic
        case approval
        /// A task that starts a nested workflow with a chain of `steps` steps.
        case nested(steps: Int, hasCompensation: Bool)
        case compensation
    }

    /// The state that a retry discards.
    struct RunState {
        var hasStarted = false
        var isCancelRequested = false
        var result: String?
        var isUndone = false
        /// Whether the run has submitted or retried its nested workflow, or found it running.
        var hasStartedWorkflow = false
    }

    let name: String
    let kind: Kind
    var status = ModelStatus.waiting
    var payload: Int
    var parents: [ModelTask] = []
    var signal: String?
    var group: String?
    var afterGroup: String?
    var hasCompensation = false
    var hasUniqueKey = false
    var delay = ModelTimer.none
    var expiry = ModelTimer.none
    /// Whether this approval task, which waits for a client to complete it, expires a short time after it becomes
    /// ready.
    var hasResponseWindow = false
    weak var workflow: ModelWorkflow?
    weak var addedBy: ModelTask?
    /// The step that this compensation task undoes. Nil for other kinds of task.
    weak var undoes: ModelTask?

    var run = 1
    var currentRun = RunState()
    /// The sequence number at which the task finished, which orders the outcomes of tasks.
    var endedAt = 0
    var nestedWorkflow: ModelWorkflow?

    init(_ name: String, _ kind: Kind, payload: Int) {
        self.name = name
        self.kind = kind
        self.payload = payload
    }

    var isLeasable: Bool { kind == .work || kind == .adder || kind == .compensation }
}

final class ModelWorkflow {
    enum Policy: String, CaseIterable {
        case stop
        case `continue`
        case pause
    }

    let name: String
    let policy: Policy
    var steps: [ModelTask] = []
    /// The compensation tasks of the current run.
    var compensations: [ModelTask] = []
    var status = ModelStatus.running
    var isFailing = false
    var isCancelRequested = false
    /// The task that started this workflow. Nil unless the workflow is nested.
    weak var startingTask: ModelTask?
    var isInOuterSaga = false

    init(_ name: String, _ policy: Policy) {
        self.name = name
        self.policy = policy
    }

    var hasFailure: Bool { steps.contains(where: \.status.isUnsuccessful) }
    var hasCompensations: Bool { steps.contains(where: \.hasCompensation) }
    var acceptsSteps: Bool { !status.isFinal && !isFailing && !isCancelRequested }
}
