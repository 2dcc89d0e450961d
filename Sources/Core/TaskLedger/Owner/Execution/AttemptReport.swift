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
