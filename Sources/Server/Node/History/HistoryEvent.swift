import ApusHistory
import ApusPrimitives
import ApusTaskLedger

/// A task event that `TaskMeter` extracted from a ledger entry, for the metrics history.
struct HistoryEvent: Sendable {
    enum Kind: Sendable {
        case accepted
        /// An attempt started. `wait` is how long the task was ready before it started, or nil if that is unknown.
        case started(wait: Duration?)
        /// An attempt ended. `run` is its run time, or nil if the attempt was interrupted or its start time is unknown.
        case attemptEnded(TaskMeter.AttemptEnd, run: Duration?, TaskFailure?)
        case ended(TaskStatus)
    }

    let subject: HistoryRow.Subject
    let kind: Kind

    init(_ kind: Kind, of spec: TaskSpec) {
        subject = HistoryRow.Subject(taskType: spec.type, queue: spec.queue)
        self.kind = kind
    }
}

extension HistoryStats {
    mutating func recordEvent(_ event: HistoryEvent.Kind) {
        switch event {
        case .accepted: accepted += 1
        case .started(let wait):
            started += 1
            guard let wait else { return }
            waits.add(wait)
            longestWait = max(longestWait, wait)
        case .attemptEnded(let end, let run, _):
            if let run { runs.add(run) }
            if end == .failed || end == .timedOut { failedAttempts += 1 }
            if end == .timedOut { timedOut += 1 }
            if end == .interrupted { interrupted += 1 }
        case .ended(.completed): completed += 1
        case .ended(.failed): failed += 1
        case .ended(.cancelled): cancelled += 1
        case .ended: expired += 1
        }
    }
}

extension ErrorCause {
    /// The cause on one line, such as `PaymentError: card expired`.
    var summaryLine: String { cause.isEmpty ? type : "\(type): \(cause)" }
}

extension ArchiveEntry {
    /// Creates the archive entry of a finished task. Returns nil for an unfinished task or a workflow.
    init?(_ record: TaskRecord) {
        guard record.status.isFinal, let end = record.finishedAt, record.spec.kind.isCounted else { return nil }
        self.init(
            Key(finishedAt: end, id: record.id), status: record.status.rawValue, taskType: record.spec.type,
            queue: record.spec.queue)
        run = record.run
        startedAt = record.startedAt
        workflow = record.spec.workflow?.workflow
        worker = record.displayedWorker?.rawValue ?? ""
        idempotencyKey = record.spec.idempotency?.key ?? ""
        orderingKey = record.spec.displayedUnique?.key ?? record.spec.displayedOrderingKey ?? ""
        submittedBy = record.spec.submittedBy ?? ""
        metadata = record.spec.metadata.map { Label(key: $0.key, value: $0.value) }
        guard let failure = record.failure else { return }
        errorType = failure.type
        cause = ErrorCause(of: failure).cause
    }
}
