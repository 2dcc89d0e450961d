import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews
import ApusWire

/// The state of one backup schedule, for alerts and metrics.
struct BackupHealth: Sendable {
    var schedule: String
    var outcomes: BackupOutcomes?
    /// The time since the last successful backup, or since the schedule was created if there is none.
    var age: Duration
    /// The error of the most recent failed backup. Nil if no backup has failed since the last successful one, or if the
    /// failed backup task is no longer stored.
    var lastFailure: String?

    /// Returns the health of each backup schedule that this node runs. Paused schedules are omitted, because they are
    /// not expected to make backups.
    static func forLocalSchedules(on queue: isolated OwnedQueue) -> [BackupHealth] {
        guard let view = queue.view else { return [] }
        let owned = queue.owner.ownedLedgers
        return view.settings.schedules.compactMap { schedule in
            guard !schedule.isPaused, let home = view.homeLedger(ofSchedule: schedule.name), owned.contains(home.id),
                schedule.makesBackups
            else { return nil }
            let outcomes = queue.owner.backupOutcomes(
                ofSchedule: schedule.name, createdAt: schedule.createdAt, in: home.id)
            let age = queue.node.timestamp - (outcomes?.lastSuccess ?? schedule.createdAt)
            return BackupHealth(
                schedule: schedule.name, outcomes: outcomes, age: max(age, .zero),
                lastFailure: outcomes.flatMap {
                    $0.failures > 0 ? queue.owner.task($0.lastTask).map(failureReason) : nil
                })
        }
    }

    /// Returns the start of a backup task's error message, or its status if it has no error.
    static func failureReason(of task: TaskRecord) -> String {
        task.failure.map { String(String.UnicodeScalarView($0.message.unicodeScalars.prefix(200))) } ?? task.status.name
    }

    /// A warning for operators if the last backup failed, otherwise nil.
    var warning: String? {
        guard let outcomes, outcomes.failures > 0 else { return nil }
        let count = outcomes.failures == 1 ? "backup" : "\(outcomes.failures) backups"
        let reason = lastFailure.map { " (\($0))" } ?? ""
        let success = outcomes.lastSuccess.map { "the last successful backup finished at \($0.rfc3339)" }
        return "the last \(count) of schedule \(schedule) failed\(reason), and "
            + "\(success ?? "no successful backup is known"); fix the cause, then run "
            + "`apus retry \(outcomes.lastTask)` or wait for the next backup"
    }
}

extension [BackupHealth] {
    var metrics: [Metric] {
        func perScheduleGauge(name: String, help: String, value: (BackupHealth) -> Double) -> Metric {
            .labeledMetric(name, .gauge, help, labelName: "schedule", valuesByLabel: map { ($0.schedule, value($0)) })
        }
        return [
            perScheduleGauge(
                name: "apus_backup_failures", help: "Scheduled backups that have failed since the last successful one."
            ) {
                Double($0.outcomes?.failures ?? 0)
            },
            perScheduleGauge(
                name: "apus_backup_age_seconds",
                help: "Time since the last successful backup, or since the schedule was created."
            ) {
                $0.age.secondsValue
            },
            perScheduleGauge(
                name: "apus_backup_last_success_timestamp_seconds",
                help: "Unix time when the last successful backup finished, or 0 if there is none."
            ) {
                Double(($0.outcomes?.lastSuccess?.milliseconds ?? 0) / 1000)
            },
        ]
    }
}

extension ScheduleSettings {
    // Dropped: the error from decoding the task, because the schedule's status report already shows it.
    var makesBackups: Bool { (try? TaskSpec(encoded: task))?.type == TaskSpec.backupType }
}
