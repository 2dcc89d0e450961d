import ApusTaskLedger

/// Where a task is defined, as far as that affects its `ordering_key` and `unique`. Lists all combinations that are
/// rejected because they could deadlock or have no meaning.
struct KeyContext {
    enum Source { case submission, schedule, step, followUp }
    typealias Conflict = (pointer: String, detail: String)

    var source = Source.submission
    var hasDependencies = false
    var hasCompensation = false
    /// Whether the task is part of a subscription, where placeholders refer to a message that is not known yet.
    var isInSubscription = false
    /// Whether an enclosing `apus.workflow` task has an ordering key.
    var isInOrderedWorkflow = false
    /// Whether an enclosing `apus.workflow` task has an ordering or deduplication key.
    var isInKeyedWorkflow = false

    /// Returns the context of the tasks inside an `apus.workflow` task that has this context and the given keys.
    func nested(hasOrderingKey: Bool, hasUniqueKey: Bool) -> KeyContext {
        KeyContext(
            isInSubscription: isInSubscription, isInOrderedWorkflow: isInOrderedWorkflow || hasOrderingKey,
            isInKeyedWorkflow: isInKeyedWorkflow || hasOrderingKey || hasUniqueKey)
    }

    /// Returns why a task cannot have these keys here, or nil if it can.
    func conflict(taskType: String, hasOrderingKey: Bool, unique: Uniqueness?) -> Conflict? {
        guard hasOrderingKey || unique != nil else { return nil }
        let nested = TaskSpec.nestedType
        let mergesPayloads = unique.map { $0.onRepeat != .keep } ?? false
        var pointer = unique == nil ? "/ordering_key" : "/unique"
        let detail: String
        if taskType == TaskSpec.waitType {
            detail =
                "is not allowed for a task of type \(taskType), because it never runs; set it on a task that depends on this one"
        } else if taskType == nested, isInKeyedWorkflow {
            detail =
                "is not allowed on an \(nested) task inside another that has \"ordering_key\" or \"unique\", because they could deadlock; remove one of the keys"
        } else if unique == nil {
            guard isInOrderedWorkflow else { return nil }
            detail =
                "is not allowed inside an \(nested) task that has an ordering key, because they could deadlock; remove one of the keys"
        } else if hasOrderingKey {
            detail =
                "cannot be combined with \"ordering_key\", because a merged task would lose its place in the order; remove one of them"
        } else if source == .followUp {
            detail =
                "is not allowed in a compensation or an on_success, on_failure or always task, because each workflow must run its own; use \"ordering_key\""
        } else if hasCompensation {
            detail =
                "cannot be combined with \"compensate\", because one workflow could undo work that another relies on; remove one of them"
        } else if source == .step, taskType == TaskSpec.forEachType {
            detail =
                "is not allowed on a \(taskType) step, because a duplicate would add no steps to its own workflow; remove it"
        } else {
            pointer += "/on_repeat"
            if mergesPayloads, source == .schedule {
                detail = "must be \"keep\" in a schedule, because every run has the same payload"
            } else if mergesPayloads, hasDependencies {
                detail =
                    "must be \"keep\" for a task with dependencies, because it would run with one task's payload and another's dependencies"
            } else if unique?.onRepeat == .append, taskType == nested {
                detail =
                    "must be \"keep\" or \"replace\" for an \(nested) task, because its payload must be one workflow"
            } else {
                return nil
            }
        }
        return (pointer, detail)
    }

    /// Returns why a parsed task cannot claim its key here, or nil if it can or has no key.
    func conflict(withClaimOf spec: TaskSpec) -> Conflict? {
        guard let claim = spec.keyClaim else { return nil }
        return conflict(taskType: spec.type, hasOrderingKey: claim.unique == nil, unique: claim.unique)
    }
}
