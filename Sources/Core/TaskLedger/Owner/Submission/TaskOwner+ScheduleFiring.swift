public import ApusPrimitives

/// One time at which a schedule fires.
///
/// The task of a firing has both an ordering key and an idempotency key, so each scheduled time creates only one task.
public struct Firing: Hashable, Sendable {
    public var schedule: String
    /// The schedule's version, which increases with every change.
    public var version: UInt64
    public var time: Timestamp

    public init(schedule: String, version: UInt64, time: Timestamp) {
        self.schedule = schedule
        self.version = version
        self.time = time
    }
}

/// Encodes a schedule firing in the keys of its task, so that the rules for keys also apply to schedules:
///
/// - The ordering key names the schedule. One node (the key's *home*) therefore decides all firings of the schedule,
///   and the schedule's tasks run one at a time.
/// - The idempotency key names the version and the time. A firing therefore creates one task, however often and on
///   whichever node it is evaluated. The key is bound for `Limits.firingKeyMilliseconds`.
/// - Each firing also updates a **marker**: a key that names only the version, and stores the time of the latest
///   decided firing. The marker lasts much longer than the firing keys. When the home changes, the new home resumes
///   after the stored time. A firing is therefore never decided twice, even if it was long ago or a node returns with a
///   changed clock.
///
/// These keys start with a character that clients may not use at the start of a key.
extension TaskSpec {
    /// The schedule firing that created this task, if any.
    public var firing: Firing? {
        guard let orderingKey, let key = idempotency?.key, orderingKey.hasPrefix(Self.scheduleKeyPrefix),
            key.hasPrefix(Self.reservedKeyPrefix)
        else { return nil }
        guard let (version, time) = Self.parseFiringKey(key), let time else { return nil }
        return Firing(
            schedule: String(orderingKey.dropFirst(Self.scheduleKeyPrefix.count)), version: version,
            time: Timestamp(milliseconds: time))
    }

    private static func parseFiringKey(_ key: String) -> (version: UInt64, time: Int64?)? {
        let parts = key.dropFirst().split(separator: "/", omittingEmptySubsequences: false)
        guard (1...2).contains(parts.count), let version = UInt64(parts[0]) else { return nil }
        guard parts.count == 2 else { return (version, nil) }
        return Int64(parts[1]).map { (version, $0) }
    }

    /// Returns the spec of the task that a schedule firing creates, using this spec as the template.
    ///
    /// - Parameter delayMilliseconds: The time after which the task may start.
    public func makeSpec(forFiring firing: Firing, delayMilliseconds: UInt64) -> TaskSpec {
        var spec = self
        spec.orderingKey = Self.scheduleOrderingKey(forSchedule: firing.schedule)
        spec.idempotency = Idempotency(
            key: "\(Self.reservedKeyPrefix)\(firing.version)/\(firing.time.milliseconds)", body: .fired,
            window: Limits.firingKeyMilliseconds)
        spec.delay = delayMilliseconds
        spec.expiry = expiry.map { min($0 + delayMilliseconds, Limits.horizonMilliseconds) }
        return spec
    }

    /// Returns the ordering key of a schedule's tasks.
    public static func scheduleOrderingKey(forSchedule schedule: String) -> String { scheduleKeyPrefix + schedule }

    /// Returns whether a key is reserved for internal use, so that clients may not submit it.
    public static func isReserved(key: String) -> Bool { key.hasPrefix(reservedKeyPrefix) }

    static let reservedKeyPrefix = "\u{0}"
    private static let scheduleKeyPrefix = reservedKeyPrefix + "schedule/"

    /// Returns a long-lived key record that stores when a schedule last fired. The time is read from `binding`, the
    /// idempotency key of one firing. Returns nil if `binding` does not belong to a schedule firing.
    static func lastFiringTimeBinding(for binding: KeyBinding) -> KeyBinding? {
        guard let lane = binding.name.orderingKey, lane.hasPrefix(scheduleKeyPrefix),
            let (version, time) = parseFiringKey(binding.name.key), let time
        else { return nil }
        return KeyBinding(
            name: lastFiringTimeKey(scheduleVersion: version, orderingKey: lane),
            body: BodyDigest(high: UInt64(bitPattern: time), low: 0),
            task: binding.task, expiresAt: binding.expiresAt + Limits.firingMarkerRetention)
    }

    static func lastFiringTimeKey(scheduleVersion version: UInt64, orderingKey lane: String) -> KeyName {
        KeyName(key: "\(reservedKeyPrefix)\(version)", orderingKey: lane)
    }
}

extension KeyBinding {
    /// The time at which a schedule last fired or was skipped, which the ledger stores under one reserved key per
    /// schedule version. Nil if this binding is for any other key.
    package var lastFiringTime: Timestamp? {
        guard name.orderingKey != nil, name.key.hasPrefix(TaskSpec.reservedKeyPrefix),
            !name.key.utf8.contains(UInt8(ascii: "/"))
        else { return nil }
        return Timestamp(milliseconds: Int64(bitPattern: body.high))
    }
}

extension BodyDigest {
    /// A sentinel digest that is stored with a schedule firing's idempotency key to record that the firing created a
    /// task.
    static let fired = BodyDigest(high: 0, low: 1)
    /// A sentinel digest that is stored with a schedule firing's idempotency key to record that the firing was skipped.
    /// The key then points to the unfinished task that caused the skip.
    static let skipped = BodyDigest(high: 0, low: 2)
}

/// The result of submitting a schedule firing.
public enum FiringDecision: Hashable, Sendable {
    case decided(FiringRecord.Outcome)
    /// The firing created no task and must be retried, because the task's queue is full on this node.
    case queueFull
}

/// Decides schedule firings on the node that is responsible for the schedule. Each firing has an idempotency key, which
/// is *bound* once the firing has been decided, and *free* before.
///
/// | Firing key | Unfinished earlier task, and overlap policy | Result |
/// | --- | --- | --- |
/// | bound | any | the earlier decision is returned |
/// | free | none, or `queue` | one entry accepts the task and binds the key |
/// | free | `skip` | the key is bound to the first unfinished task, so that no node fires it later |
/// | free | `replace` | the unfinished tasks are cancelled, then the task is accepted |
///
/// If the primary dies between the two steps of `replace`, the next primary finds the key free and fires.
extension TaskOwner {
    /// Returns the time of the last firing of this schedule version that was fired or skipped, or nil if none is known.
    public func lastFiring(ofSchedule schedule: String, version: UInt64, in ledger: LedgerID) -> Timestamp? {
        ledgerIndex(of: ledger).flatMap { ledgers[$0].lastFiring(ofSchedule: schedule, version: version) }
    }

    /// Creates the task for a schedule firing, or skips the firing, according to the schedule's overlap policy.
    ///
    /// - Parameters:
    ///   - spec: The firing's task, from `makeSpec(forFiring:delayMilliseconds:)`.
    ///   - taskID: The ID for the task, if it is accepted.
    ///   - requestID: Identifies the `accepted` effect that is emitted once the decision is committed. No effect is
    ///     emitted if the result is `queueFull`.
    public mutating func fireSchedule(
        taskSpec spec: TaskSpec, taskID: TaskID, overlapPolicy: OverlapPolicy, homeLedger ledger: LedgerID,
        requestID: UInt64, at now: Instant,
        timestamp: Timestamp, into effects: inout [OwnerEffect]
    ) throws(KeyedRejection) -> FiringDecision {
        guard let name = spec.keyName, let lane = spec.orderingKey, let index = ledgerIndex(of: ledger),
            ledgers[index].shards.contains(name.shard)
        else { throw .notHome }
        guard !ledgers[index].shards.isFrozen(name.shard) else { throw .moving }
        if let bound = ledgers[index].activeBinding(named: name, at: now) {
            ledgers[index].primary.whenCommitted(.accepted(request: requestID))
            return .decided(bound.body == .fired ? .fired(bound.task) : .skipped(bound.task))
        }
        let unfinished = ledgers[index].primary.state.taskIDs(withOrderingKey: lane)
        let decision = overlapPolicy.decision(isPreviousUnfinished: !unfinished.isEmpty)
        if let shortage = capacityRejection(
            for: decision == .skip ? [] : [spec], keys: [name], inLedgerAt: index, at: now)
        {
            throw shortage
        }
        if decision == .skip, let first = unfinished.first {
            let window = Duration.milliseconds(Int64(clamping: spec.idempotency?.window ?? 0))
            appendEvent(
                .keysBound([KeyBinding(name: name, body: .skipped, task: first, expiresAt: now + window)]),
                inLedgerAt: index)
            ledgers[index].primary.whenCommitted(.accepted(request: requestID))
            return .decided(.skipped(first))
        }
        guard prefixLengthWithinQueueLimits(of: [spec]) == 1 else { return .queueFull }
        if decision == .cancelAndFire {
            for id in unfinished {
                guard let record = ledgers[index].primary.state[id] else { continue }
                _ = cancelOrRequestStop(record, inLedgerAt: index, timestamp: timestamp, into: &effects)
            }
        }
        appendEvent(.accepted(Acceptance(id: taskID, spec: spec, at: now)), inLedgerAt: index)
        ledgers[index].primary.whenCommitted(.accepted(request: requestID))
        return .decided(.fired(taskID))
    }

    // MARK: Backup schedules

    /// Returns the recorded outcomes of a schedule that creates cluster backups, or nil if there are none.
    ///
    /// - Parameter createdAt: When the schedule was created. Older outcomes are ignored, because they belong to a
    ///   deleted schedule of the same name.
    public func backupOutcomes(ofSchedule schedule: String, createdAt: Timestamp, in ledger: LedgerID)
        -> BackupOutcomes?
    {
        ledgerIndex(of: ledger).flatMap { ledgers[$0].backupOutcomes(ofSchedule: schedule, createdAt: createdAt) }
    }

    /// Records the outcome of a schedule's backup task.
    ///
    /// - Returns: Whether the outcome was new and was recorded.
    public mutating func recordBackupOutcomeIfNew(
        of task: TaskRecord, schedule: String, scheduleCreatedAt: Timestamp, in ledger: LedgerID, at now: Instant
    ) -> Bool {
        guard let index = ledgerIndex(of: ledger) else { return false }
        return ledgers[index].recordBackupOutcomeIfNew(
            of: task, schedule: schedule, scheduleCreatedAt: scheduleCreatedAt, at: now)
    }
}

extension Limits {
    /// The lifetime in milliseconds of the idempotency key that prevents a schedule from firing twice for the same
    /// time. The lifetime covers the period in which the firing may still run, plus clock skew between nodes.
    public static let firingKeyMilliseconds: UInt64 = 660_000
    /// How long a schedule's last firing time is remembered after that firing's idempotency key has expired. Firings
    /// older than this period are never evaluated.
    static let firingMarkerRetention = Duration.seconds(30 * 86_400)
}
