public import ApusPrimitives
public import ApusTaskLedger

/// Groups errors and dead letters, retries or purges dead letters in bulk, and counts the outcomes of retries.
public protocol DeadLetterService: Sendable {
    /// Retries or purges the matching dead letters in the whole cluster.
    func changeDeadLetters(_ change: DeadLetterChange) async -> DeadLetterChangeDocument

    /// Returns the matching dead letters, grouped by similarity.
    func deadLetterGroups(matching query: TaskQuery) async -> ClusterResult<DeadLetterGroups>

    /// Returns errors grouped by cause, limited to the query's queue and task type if these are set.
    func errorGroups(matching query: TaskQuery) async -> ClusterResult<ErrorGroups>

    /// Assigns one retry ID to tasks that were just retried individually, so that `outcome(of:)` can count their
    /// outcomes. Returns nil if `ids` is empty.
    func trackRetry(of ids: [TaskID]) async -> RetryID?

    /// Counts the tasks of a bulk retry by their current status. Unfinished tasks count as pending, and tasks that
    /// have changed owners since the retry are not counted.
    func outcome(of retry: RetryID) async -> ClusterResult<TaskCounts>
}

extension DeadLetterService {
    public func trackRetry(of ids: [TaskID]) async -> RetryID? { nil }
}
