public import ApusAPIModel
public import ApusService

/// The response body of `POST /api/import`.
public struct ImportSummaryDocument: ResponseDocument {
    @Field("settings", "The number of settings that changed.") var settings: Int
    @Field("keys") var keys: Int
    @Field("tasks") var tasks: Int
    @Field("workflows") var workflows: Int
    @Field(
        "known",
        "Tasks and workflows that were skipped because the cluster already has them, or has already finished them.")
    var known: Int
    @Field(
        "failed",
        "The number of unfinished tasks that were imported as failed because a second run is unsafe, such as at-most-once tasks."
    ) var failed: Int
    @Field("paused", "The queues that this import paused, because the request had the parameter `paused`.") var paused:
        [String]
    @Field("changed", "The kind and name of each changed setting.") var changed: [String]
    @Field("still_paused", "Queues that remain paused even though the backup does not pause them.") var stillPaused:
        [String]
    @Field("backup_schedules", "Imported schedules that create backups.") var backupSchedules: [String]

    public init() {}

    public init(report: RestoreReport) {
        settings = report.settings
        keys = report.keys
        tasks = report.tasks
        workflows = report.workflows
        known = report.known
        failed = report.failed
        paused = report.paused
        changed = report.changed ?? []
        stillPaused = report.stillPaused ?? []
        backupSchedules = report.backupSchedules ?? []
    }
}
