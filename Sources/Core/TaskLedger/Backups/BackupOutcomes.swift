public import ApusPrimitives

/// The recent outcomes of one backup schedule.
public struct BackupOutcomes: Hashable, Sendable {
    /// When a backup last completed; nil if none is known.
    public var lastSuccess: Timestamp?
    /// The number of backups that have finished unsuccessfully since `lastSuccess`.
    public var failures: UInt64
    /// The newest backup task that has ended.
    public var lastTask: TaskID

    /// Returns `known` updated with the outcome of one backup task. Returns nil if `known` already includes that
    /// outcome or a later one, which happens because outcomes are reported again after a failover.
    static func addingOutcome(ofTask id: TaskID, isSuccess: Bool, endedAt end: Timestamp, to known: Self?) -> Self? {
        if let success = known?.lastSuccess, end <= success { return nil }
        if isSuccess { return Self(lastSuccess: end, failures: 0, lastTask: max(id, known?.lastTask ?? id)) }
        if let known, id <= known.lastTask { return nil }
        return Self(lastSuccess: known?.lastSuccess, failures: (known?.failures ?? 0) &+ 1, lastTask: id)
    }
}

/// Stores the outcomes of a backup schedule in a reserved idempotency key, because a busy ledger evicts the completed
/// backup tasks within minutes. The key is scoped by the schedule's ordering key, so it is replicated and moves with
/// the schedule's shard. Backups do not include the key.
extension OwnedLedger {
    /// Returns the outcomes that were recorded since the schedule was created, or nil if there are none.
    func backupOutcomes(ofSchedule schedule: String, createdAt created: Timestamp) -> BackupOutcomes? {
        guard let binding = primary.state.keys[Self.outcomesKey(ofSchedule: schedule)],
            binding.task.createdAt >= created
        else { return nil }
        let success = Int64(bitPattern: binding.body.high)
        return BackupOutcomes(
            lastSuccess: success == 0 ? nil : Timestamp(milliseconds: success), failures: binding.body.low,
            lastTask: binding.task)
    }

    /// Records the outcome of a schedule's backup task, and returns whether the outcome was new.
    mutating func recordBackupOutcomeIfNew(
        of task: TaskRecord, schedule: String, scheduleCreatedAt: Timestamp, at now: Instant
    ) -> Bool {
        let name = Self.outcomesKey(ofSchedule: schedule)
        guard shards.acceptsKeys(of: name.shard), let end = task.finishedAt,
            task.id.createdAt >= scheduleCreatedAt,
            let outcomes = BackupOutcomes.addingOutcome(
                ofTask: task.id, isSuccess: task.status == .completed, endedAt: end,
                to: backupOutcomes(ofSchedule: schedule, createdAt: scheduleCreatedAt))
        else { return false }
        // The outcomes are stored as a key binding. Make the new binding expire after the previous one, because the
        // ledger keeps whichever binding expires later.
        let previous = primary.state.keys[name]?.expiresAt ?? now
        let until = max(now + Limits.backupOutcomeRetention, previous + .milliseconds(10))
        let body = BodyDigest(high: UInt64(bitPattern: outcomes.lastSuccess?.milliseconds ?? 0), low: outcomes.failures)
        bindKeys([KeyBinding(name: name, body: body, task: outcomes.lastTask, expiresAt: until)])
        return true
    }

    private static func outcomesKey(ofSchedule schedule: String) -> KeyName {
        KeyName(
            key: TaskSpec.reservedKeyPrefix + "backup/outcomes",
            orderingKey: TaskSpec.scheduleOrderingKey(forSchedule: schedule))
    }
}

extension Limits {
    /// How long a backup schedule's outcomes are kept after its last backup. The period is long enough for monthly
    /// schedules.
    fileprivate static let backupOutcomeRetention = Duration.seconds(45 * 86_400)
}
