/// The response body of `POST /api/import`.
public struct ImportSummaryDocument: ResponseDocument {
    @Field("settings", "The number of settings that changed.") public var settings: Int
    @Field("keys") public var keys: Int
    @Field("tasks") public var tasks: Int
    @Field("workflows") public var workflows: Int
    @Field(
        "known",
        "Tasks and workflows that were skipped because the cluster already has them, or has already finished them.")
    public var known: Int
    /// These tasks are included in `tasks`.
    @Field(
        "failed",
        "The number of unfinished tasks that were imported as failed because a second run is unsafe, such as at-most-once tasks."
    )
    public var failed: Int
    @Field("paused", "The queues that this import paused, because the request had the parameter `paused`.")
    public var paused: [String]
    @Field("changed", "The kind and name of each changed setting.", whenNil: .olderNode)
    public var changed: [String]?
    /// A restore never resumes a queue.
    @Field("still_paused", "Queues that remain paused even though the backup does not pause them.", whenNil: .olderNode)
    public var stillPaused: [String]?
    /// These schedules still write to the original cluster's backup destination.
    @Field("backup_schedules", "Imported schedules that create backups.", whenNil: .olderNode)
    public var backupSchedules: [String]?

    public init() {}

    /// The summary of an import that has restored nothing yet.
    public static var empty: Self {
        var summary = Self()
        (summary.settings, summary.keys, summary.tasks, summary.workflows) = (0, 0, 0, 0)
        (summary.known, summary.failed) = (0, 0)
        (summary.paused, summary.changed, summary.stillPaused, summary.backupSchedules) = ([], [], [], [])
        return summary
    }

    public mutating func add(_ other: ImportSummaryDocument) {
        settings += other.settings
        keys += other.keys
        tasks += other.tasks
        workflows += other.workflows
        known += other.known
        failed += other.failed
        paused = Set(paused + other.paused).indexSorted()
        for list in [\Self.changed, \.stillPaused, \.backupSchedules] {
            self[keyPath: list] = (self[keyPath: list] ?? []) + (other[keyPath: list] ?? [])
        }
    }
}
