import ApusPrimitives

/// How an attempt ended, as its executor reports it.
public enum AttemptOutcome: Hashable, Sendable {
    case completed(TaskResult)
    case failed(TaskFailure)
    /// The attempt was stopped at the owner's request.
    case stopped
    /// The executor gave the task back without starting it, because the executor is draining or has lost its permit to
    /// start tasks.
    case released
    /// The attempt suspended the task, and a later attempt continues it. See `TaskOwner+Suspension.swift`.
    indirect case suspended(Suspension)

    /// Returns the outcome to record for an attempt that was told to stop at its timeout. A late success still counts,
    /// because no other attempt of the task has started yet.
    public func afterTimeout(of spec: TaskSpec) -> AttemptOutcome {
        switch self {
        case .completed: self
        case .failed(let failure): .failed(spec.timeoutFailure(logs: failure.logs))
        case .stopped, .released, .suspended: .failed(spec.timeoutFailure())
        }
    }

    /// Whether the task did nothing wrong, as far as is known: its process died while it ran other tasks too.
    public var isSharedCrash: Bool {
        if case .failed(let failure) = self { failure.type == TaskFailure.sharedProcessEnded } else { false }
    }
}

/// The outcome of an attempt. The executor resends the report until the task's owner confirms that the report is no
/// longer needed.
public struct AttemptReport: Hashable, Sendable {
    public var attempt: AttemptID
    public var outcome: AttemptOutcome
    /// For a lease that a worker releases, whether the attempt is known not to have started. A node needs no such flag,
    /// because it releases only unstarted attempts.
    public var isUnstarted = false

    public init(attempt: AttemptID, outcome: AttemptOutcome) {
        self.attempt = attempt
        self.outcome = outcome
    }

    /// The approximate size in bytes.
    public var cost: Int {
        switch outcome {
        case .completed(let result): 128 + result.cost
        case .failed(let failure): 128 + failure.cost
        case .suspended(let suspension): 128 + suspension.cost
        case .stopped, .released: 128
        }
    }
}
