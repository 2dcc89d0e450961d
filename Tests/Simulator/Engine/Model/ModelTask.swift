/// A time in the reference model. Every short timer has the same length, and they only fire together, in `advanceTime`.
enum ModelTimer: Equatable {
    case none
    /// A few seconds. The value orders the timers by their start.
    case short(Int)
    case elapsed
    /// A day, which never passes.
    case long
}

enum ModelStatus: String {
    case waiting, running, completed, failed, cancelled, expired

    var isFinal: Bool { self != .waiting && self != .running }
    var isUnsuccessful: Bool { isFinal && self != .completed }
}

/// A task in the reference model. Workflows own their steps, and the references back are unowned.
final class ModelTask {
    enum Kind: Equatable {
        /// The test's worker runs it.
        case work
        /// The same, and the worker adds steps before it completes the task.
        case adder
        /// A node completes it at once with the number of its run.
        case automatic
        case approval
        /// It starts a chain of so many steps.
        case nested(steps: Int, hasCompensation: Bool)
        case compensation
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
    /// For an approval: it expires a short time after its turn has come.
    var hasResponseWindow = false
    weak var workflow: ModelWorkflow?
    weak var addedBy: ModelTask?
    /// For a compensation, the step that it undoes.
    weak var undoes: ModelTask?

    var run = 1
    var hasStarted = false
    var isCancelRequested = false
    var result: String?
    /// Orders the ends of tasks.
    var endedAt = 0
    var isUndone = false
    var nestedWorkflow: ModelWorkflow?
    /// This run has submitted or retried its nested workflow.
    var hasStartedWorkflow = false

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
    /// Those of the current run.
    var compensations: [ModelTask] = []
    var status = ModelStatus.running
    var isFailing = false
    var isCancelRequested = false
    /// For a nested workflow.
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
