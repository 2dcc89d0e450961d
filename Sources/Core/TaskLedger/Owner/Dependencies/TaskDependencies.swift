public import ApusPrimitives

/// The parent tasks that a task waits for, and its policy for parents that do not complete.
public struct TaskDependencies: Hashable, Sendable {
    public enum FailurePolicy: UInt8, Sendable, CaseIterable {
        /// The task fails and becomes a dead letter as soon as the required number of parents can no longer complete.
        case fail = 1
        /// The task runs when all parents have finished, regardless of their outcomes.
        case run
        /// The task is cancelled as soon as the required number of parents can no longer complete.
        case cancel

        /// The policy's name in the API.
        public var name: String {
            switch self {
            case .fail: "fail"
            case .run: "run"
            case .cancel: "cancel"
            }
        }
    }

    /// The parent tasks: at most `Limits.dependencies`, without duplicates.
    public var parents: [TaskID]
    public var onFailure: FailurePolicy
    /// The number of parents that must complete before the task runs. Nil means all.
    public var needed: UInt16?

    public init(parents: [TaskID] = [], onFailure: FailurePolicy = .fail, needed: UInt16? = nil) {
        self.parents = parents
        self.onFailure = onFailure
        self.needed = needed
    }

    public static let none = TaskDependencies()
    public var isEmpty: Bool { parents.isEmpty }

    /// Removes repeated parents and their outcomes, keeping the first occurrence.
    ///
    /// - Parameter outcomes: The parents' outcomes in the same order. Left unchanged if the counts differ.
    public mutating func removeDuplicateParents(andTheirOutcomes outcomes: inout [ParentOutcome?]) {
        guard Set(parents).count < parents.count else { return }
        let areKnown = outcomes.count == parents.count
        var seen: Set<TaskID> = []
        for index in parents.indices.filter({ !seen.insert(parents[$0]).inserted }).reversed() {
            parents.remove(at: index)
            if areKnown { outcomes.remove(at: index) }
        }
    }
}

/// The outcome of a parent task, as stored in the task that waited for it.
public struct ParentOutcome: Hashable, Sendable {
    public enum End: UInt8, Sendable, CaseIterable {
        case completed = 1
        case failed
        case cancelled
        case expired
        /// The parent's outcome is unknown, because the parent's `result_ttl` expired before the owner of the waiting
        /// task received the outcome.
        case lost

        /// The outcome's name in the API.
        public var name: String {
            switch self {
            case .completed: "completed"
            case .failed: "failed"
            case .cancelled: "cancelled"
            case .expired: "expired"
            case .lost: "lost"
            }
        }
    }

    public var end: End
    /// The result as JSON. Nil if there is none, or if it is too large to pass on and must be fetched.
    public var result: [UInt8]?
    /// The size of the result in bytes, even if `result` omits it. Zero if there is no result.
    public var resultBytes: UInt32
    public var failure: TaskFailure?

    public init(end: End, result: [UInt8]? = nil, resultBytes: UInt32? = nil, failure: TaskFailure? = nil) {
        self.end = end
        self.result = result
        self.resultBytes = resultBytes ?? UInt32(clamping: result?.count ?? 0)
        self.failure = failure
    }

    /// Creates the outcome of a finished task. Returns nil if `status` is not final.
    public init?(_ status: TaskStatus, result: TaskResult?, failure: TaskFailure?) {
        switch status {
        case .completed: end = .completed
        case .failed: end = .failed
        case .cancelled: end = .cancelled
        case .expired: end = .expired
        case .scheduled, .blocked, .pending, .processing: return nil
        }
        resultBytes = UInt32(clamping: result?.byteCount ?? 0)
        self.result = result?.inline.flatMap { $0.count <= Limits.parentResultBytes ? $0 : nil }
        self.failure = end == .failed ? failure?.truncated : nil
    }

    /// A copy without the result bytes.
    var withoutResult: ParentOutcome { ParentOutcome(end: end, resultBytes: resultBytes, failure: failure) }

    public var cost: Int { 64 + (result?.count ?? 0) + (failure?.cost ?? 0) }
}

extension Limits {
    /// The largest parent result that is passed to its children, in bytes. Children must fetch a larger result.
    public static let parentResultBytes = 64 << 10
    /// The maximum total size of the parent results that are passed to one task, in bytes.
    public static let parentResultsBytes = 256 << 10
}
