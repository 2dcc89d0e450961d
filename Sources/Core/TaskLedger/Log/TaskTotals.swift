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
    /// The approximate memory that the task takes on its owner, in bytes.
    let memoryCost: Int
    /// The size of the payload if it is only on disk, and otherwise 0.
    let diskPayloadBytes: Int
    /// The bytes that the task adds to its queue's size. Zero once the task has finished.
    let waitingCost: Int
    /// Whether the task has a `homeKey` and has not completed, so that it may still run or be retried.
    let isOrdered: Bool
    /// The size in bytes of the task's result file, or 0 if the result is not stored as a file.
    let fileBytes: Int
    let urgency: UrgentTaskKey?
    let isRetrying: Bool
    let isFailedReplacement: Bool
    let message: MessageTotals.State?

    init(_ record: borrowing TaskRecord) {
        status = record.status
        kind =
            !status.isFinal
            ? .unfinished : record.isDeadLetter ? .deadLetter : record.isStoredValue ? .storedValue : .outcome
        cost = record.cost
        diskPayloadBytes = record.spec.payloadReference?.byteCount ?? 0
        memoryCost =
            cost + record.spec.memoryOverhead
            + (diskPayloadBytes > 0 ? 96 - diskPayloadBytes : 0)
        waitingCost = kind == .unfinished ? record.spec.cost : 0
        isOrdered = status != .completed && (record.spec.orderingKey != nil || record.spec.isRoutedByFairnessKey)
        fileBytes = record.result?.detached.map { max(1, Int($0.byteCount)) } ?? 0
        urgency = UrgentTaskKey(record)
        isRetrying = record.isRetrying
        message = MessageTotals.State(record)
        isFailedReplacement = status.isFinal && status != .completed && record.spec.unique?.onRepeat == .replace
    }
}

/// The attributes by which a task is grouped in its ledger's counters.
struct TaskGrouping {
    let queue: String
    let homeKey: String?
    let kind: RecordKind

    init(_ record: borrowing TaskRecord) {
        queue = record.spec.queue
        homeKey = record.spec.homeKey
        kind = record.spec.kind
    }
}
