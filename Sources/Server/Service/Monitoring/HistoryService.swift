public import ApusHistory

/// Queries the metrics history and the archive of finished tasks.
public protocol HistoryService: Sendable {
    /// Returns the metrics history for `query`, which may span at most `Limits.historyQueryIntervals` time intervals.
    func metricsHistory(matching query: HistoryQuery) async -> HistoryReport

    /// Returns one page of the archive of finished tasks.
    func archivedTasks(matching query: ArchiveQuery) async -> ArchiveReport
}
