public import ApusPrimitives

/// The recent outcomes of one backup schedule.
public struct BackupOutcomes: Hashable, Sendable {
    /// When a backup last completed; nil if none is known.
    public var lastSuccess: Timestamp?
    /// The number of backups that have finished unsuccessfully since `lastSuccess`.
    public var failures: UInt64
    /// The newest backup task that has ended.
    public var lastTask: TaskID

    /// Returns `known` updated with the outcome of one backup task, or nil if that outcome is already covered. Outcomes
    /// are reported again after a failover.
    static func addingOutcome(_ id: TaskID, isSuccess: Bool, at end: Timestamp, after known: Self?) -> Self? {
        if let success = known?.lastSuccess, end <= success { return nil }
        if isSuccess { return Self(lastSuccess: end, failures: 0, lastTask: max(id, known?.lastTask ?? id)) }
        if let known, id <= known.lastTask { return nil }
        return Self(lastSuccess: known?.lastSuccess, failures: (known?.failures ?? 0) &+ 1, lastTask: id)
    }
}

/// A busy ledger evicts completed tasks within minutes, so backup outcomes are stored as a reserved key under the
/// schedule's ordering key, like the markers of `Firing`. The key is replicated, moves with the schedule's shard, and
/// is not exported.
extension OwnedLedger {
    /// Returns the outcomes that were recorded since the schedule was created, or nil if there are none.
    func backupOutcomes(of schedule: String, created: Timestamp) -> BackupOutcomes? {
        guard let binding = primary.state.keys[Self.outcomesKey(of: schedule)],
            binding.task.createdAt >= created
        else { return nil }
        let success = Int64(bitPattern: binding.body.high)
        return BackupOutcomes(
            lastSuccess: success == 0 ? nil : Timestamp(milliseconds: success), failures: binding.body.low,
            lastTask: binding.task)
    }

    /// Records the outcome of a schedule's backup task, and returns whether the outcome was new.
    mutating func recordBackupOutcome(
        _ task: TaskRecord, of schedule: String, created: Timestamp, at now: Instant
    ) -> Bool {
        let name = Self.outcomesKey(of: schedule)
        guard shards.acceptsKeys(of: name.shard), let end = task.finishedAt,
            task.id.createdAt >= created,
            let outcomes = BackupOutcomes.addingOutcome(
                task.id, isSuccess: task.status == .completed, at: end,
                after: backupOutcomes(of: schedule, created: created))
        else { return false }
        // A binding replaces another one only if it expires later.
        let previous = primary.state.keys[name]?.expiresAt ?? now
        let until = max(now + Limits.backupOutcomeRetention, previous + .milliseconds(10))
        let body = BodyDigest(high: UInt64(bitPattern: outcomes.lastSuccess?.milliseconds ?? 0), low: outcomes.failures)
        bindKeys([KeyBinding(name: name, body: body, task: outcomes.lastTask, expiresAt: until)])
        return true
    }

    private static func outcomesKey(of schedule: String) -> KeyName {
        KeyName(
            key: TaskSpec.reservedKeyPrefix + "backup/outcomes",
            orderingKey: TaskSpec.scheduleOrderingKey(for: schedule))
    }
}

extension Limits {
    /// How long the outcomes are kept after a schedule's last backup. It covers monthly schedules.
    fileprivate static let backupOutcomeRetention = Duration.seconds(45 * 86_400)
}
