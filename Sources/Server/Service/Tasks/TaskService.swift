public import ApusPrimitives
public import ApusTaskLedger

/// Looks up, lists, cancels and changes tasks, whichever node owns them.
public protocol TaskService: Sendable {
    /// Looks up a task anywhere in the cluster. If `wait` is set, returns once the task has finished or that time has
    /// elapsed.
    ///
    /// - Parameter hasCapacityForBytes: called with the size before a large result is fetched to this node. If it
    ///   returns false, the task is reported as unavailable.
    func task(_ id: TaskID, wait: Duration?, hasCapacityForBytes: @Sendable (Int) async -> Bool) async -> TaskLookup

    /// Returns the state of a task at an earlier time.
    func task(_ id: TaskID, at time: Timestamp) async throws(TaskLookupError) -> HistoricalLookup

    /// Returns one page of the matching tasks in the whole cluster, newest first.
    func tasks(matching query: TaskQuery) async -> TaskPage

    /// Cancels a waiting task, or instructs the executor of a running task to stop it.
    func cancel(_ id: TaskID) async throws(TaskLookupError) -> CancelOutcome

    /// Cancels all unfinished tasks that match `query`, except workflows. A dry run only counts them. The query's
    /// `limit` is ignored.
    func cancelAll(_ query: TaskQuery, isDryRun: Bool) async -> CancelledDocument

    /// Changes a waiting task, retries a finished task, or purges a dead letter.
    func applyChange(_ change: TaskChange, to id: TaskID) async throws(TaskLookupError) -> TaskChangeOutcome

    /// Finishes a task that waits for external completion by a client. Only the first completion is recorded.
    func completeExternally(_ id: TaskID, with completion: ExternalCompletionRequest) async throws(TaskLookupError)
        -> ExternalCompletionOutcome

    /// Returns a task's history, and an explanation of why the task is not running.
    func diagnosis(of id: TaskID) async throws(TaskLookupError) -> TaskDiagnosis
}

extension TaskService {
    public func task(_ id: TaskID, wait: Duration?) async -> TaskLookup { await task(id, wait: wait) { _ in true } }
}
