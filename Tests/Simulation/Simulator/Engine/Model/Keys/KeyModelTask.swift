/// A task in `KeyModel`. A task is identified by its index in the model, and a workflow by that of its first step.
struct KeyModelTask: Hashable {
    enum Source: CaseIterable { case plain, dependent, step, addedStep, nestedStep, schedule, subscription }

    /// An ordering key, or a deduplication key with its policy.
    enum Key: String, CaseIterable {
        case ordering, otherOrdering, untilStart, untilEnd, shortPeriod, longPeriod, replace, append

        var isUnique: Bool { self != .ordering && self != .otherOrdering }
        var hasPeriod: Bool { self == .shortPeriod || self == .longPeriod }
        var mergesPayloads: Bool { self == .replace || self == .append }
    }

    /// A timer of `ModelTask.shortSeconds`.
    enum Timer { case unset, running, elapsed }

    /// The fields that `replace` and `append` merge.
    struct Request: Hashable {
        var payloads: [Int]
        var isDelayed = false
        var expiry = Timer.unset
    }

    enum KeyState: Hashable {
        case unclaimed, queued, granted
        case merged(into: Int)
        /// A possible successor that does not exist, and one that has its place but has not been created yet.
        case absent, promised
    }

    let source: Source
    var request: Request
    var key: Key?
    var tenant: Int?
    var parent: Int?
    var workflow: Int?

    var status = ModelStatus.waiting
    var keyState = KeyState.unclaimed
    /// Whether the task has yet to learn its parent's outcome.
    var awaitsParent = false
    var hasStarted = false
    /// Whether any run has ended with a result or error of its own.
    var hadOwnOutcome = false
    var hasUsedAutomaticRetry = false
    var isManualRetry = false
    var isCancelRequested = false
    /// The task whose attempt produced this task's result or error.
    var outcomeSource: Int?
    /// The payloads of other requests that would run if the task's workflow withdrew it.
    var otherPayloads: [Int] = []
    /// The task that would have those payloads, and for that task, the withdrawn one.
    var successor: Int?
    var predecessor: Int?

    /// Whether the task joins its key's queue only after its dependencies, and keeps its ID if it is a duplicate.
    var claimsKey: Bool { source == .dependent ? key?.isUnique == true : source != .plain && key != nil }
    /// The workflow that a retry of this task resumes. The tasks of a message are retried separately.
    var retriedWorkflow: Int? { source == .subscription ? nil : workflow }
    var mergedInto: Int? { if case .merged(let other) = keyState { other } else { nil } }
    /// False for a plain submission that was merged, because it has no task of its own.
    var exists: Bool { claimsKey || mergedInto == nil && keyState != .absent }
    var isWaiting: Bool { status == .waiting && exists }
    var isUnstarted: Bool { !hasStarted && !isManualRetry }
    /// Whether the task's request may still change, or has become part of another task's request.
    var isMergingPayload: Bool { claimsKey && key?.mergesPayloads == true && isUnstarted && keyState != .granted }

    var payloadJSON: String {
        let elements = request.payloads.map { "\($0)" }.joined(separator: ",")
        return key == .append ? "[\(elements)]" : elements
    }

    /// The submitted options, for a failure report.
    var summary: String {
        let parts: [String?] = [
            "\(source)", key?.rawValue, tenant.map { "tenant \($0)" }, parent.map { "depends on t\($0)" },
            workflow.map { "workflow of t\($0)" }, request.isDelayed ? "delayed" : nil,
            request.expiry == .unset ? nil : "expires",
        ]
        return parts.compactMap(\.self).joined(separator: ", ")
    }
}
