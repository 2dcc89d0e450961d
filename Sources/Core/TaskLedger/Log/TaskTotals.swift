import ApusPrimitives

/// The contribution of one task to its ledger's counters and indexes.
struct TaskTotals: Equatable {
    enum Kind {
        case unfinished
        case deadLetter
        case storedValue
        case outcome
    }

    let kind: Kind
    let status: TaskStatus
    let cost: Int
    /// The bytes that count against the task's queue. Zero once the task has finished.
    let waitingCost: Int
    /// Whether tasks with the same ordering key may still have to wait for this task.
    let isOrdered: Bool
    /// The size of the task's detached result in bytes, or 0 if it has none.
    let fileBytes: Int
    let urgency: UrgentTaskKey?
    let isRetrying: Bool
    let isFailedReplacement: Bool

    init(_ record: borrowing TaskRecord) {
        status = record.status
        kind =
            !status.isFinal
            ? .unfinished : record.isDeadLetter ? .deadLetter : record.isStoredValue ? .storedValue : .outcome
        cost = record.cost
        waitingCost = kind == .unfinished ? record.spec.cost : 0
        isOrdered = record.spec.orderingKey != nil && status != .completed
        fileBytes = record.result?.detached.map { max(1, Int($0.byteCount)) } ?? 0
        urgency = UrgentTaskKey(record)
        isRetrying = record.isRetrying
        isFailedReplacement = status.isFinal && status != .completed && record.spec.unique?.onRepeat == .replace
    }
}

/// The attributes by which a task is grouped in its ledger's counters.
struct TaskGrouping {
    let queue: String
    let orderingKey: String?
    let isWorkflow: Bool

    init(_ record: borrowing TaskRecord) {
        queue = record.spec.queue
        orderingKey = record.spec.orderingKey
        isWorkflow = record.spec.isWorkflow
    }
}
