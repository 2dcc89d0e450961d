public import ApusPrimitives

/// An ordering key whose first task has kept the others waiting for at least `Limits.stalledKeyAge`.
public struct StalledKey: Hashable, Sendable {
    /// A summary record of the first task with this ordering key, which blocks the others.
    public var head: TaskRecord
    /// The number of tasks that wait behind `head`.
    public var waiting: UInt64
    public var age: Duration

    public init(head: TaskRecord, waiting: UInt64, age: Duration) {
        self.head = head
        self.waiting = waiting
        self.age = age
    }

    /// Returns nil if the key is making progress, or `head` has not blocked it for long enough.
    ///
    /// A first task that is ready or running and has never failed does not count as a stall. A busy key can have an old
    /// backlog, and other alerts cover a paused queue or a missing worker.
    public init?(behind head: TaskRecord, waiting: UInt64, longestWait: Duration, at timestamp: Timestamp) {
        guard head.failures > 0 || head.status == .scheduled || head.status == .blocked, !head.status.isFinal,
            !head.isClaimingKey
        else { return nil }
        // The ledger does not record when a task reached the front of its ordering key. Use the time of the task's
        // first attempt instead, because only the front task can run.
        var age = longestWait
        let entries = head.history.entries
        let isTruncated = head.history.truncatedCount > 0 && entries.first?.run == head.run
        if !isTruncated, let firstAttempt = entries.first(where: { $0.run == head.run && $0.token != nil }) {
            age = min(age, timestamp - (firstAttempt.leasedAt ?? firstAttempt.at))
        }
        guard age >= Limits.stalledKeyAge else { return nil }
        self.init(head: head.summary, waiting: waiting, age: age)
    }
}

/// The longest-stalled ordering keys, and how many keys are stalled in total.
public struct StalledKeys: Hashable, Sendable {
    /// The stalled keys, oldest first and at most `Limits.stalledKeys`.
    public private(set) var keys: [StalledKey] = []
    public private(set) var total: UInt64 = 0

    public init() {}

    public mutating func add(_ more: [StalledKey], totalCount count: UInt64) {
        total &+= count
        keys = Array(
            (keys + more).indexSorted { ($1.age, $0.head.id) < ($0.age, $1.head.id) }.prefix(Limits.stalledKeys))
    }
}

/// The state of a scan for stalled ordering keys. The scan runs in batches, because a node can have as many keys as
/// tasks.
public struct StalledKeyScan: Sendable {
    public fileprivate(set) var found = StalledKeys()
    /// The keys whose first record is a reservation, oldest first. Only that task's owner knows whether they are stalled.
    public private(set) var reserved: [StalledKey] = []
    fileprivate var nextShard = 0

    public init() {}

    fileprivate mutating func add(_ key: StalledKey) {
        guard key.head.spec.kind == .reservation else { return found.add([key], totalCount: 1) }
        let position = reserved.firstIndex { ($0.age, key.head.id) < (key.age, $0.head.id) }
        reserved.insert(key, at: position ?? reserved.count)
        if reserved.count > Limits.examinedReservations { reserved.removeLast() }
    }
}

extension LedgerInspector {
    /// Scans the next batch of ordering keys for stalls, and returns whether the scan is complete.
    public func advanceStalledKeyScan(_ scan: inout StalledKeyScan, at now: Instant, timestamp: Timestamp) -> Bool {
        var examined = 0
        while scan.nextShard < Limits.keyShards, examined < Limits.searchedPerSlice {
            for owned in ledgers {
                examined += owned.primary.state.forEachKeyWithWaitingTasks(inShard: scan.nextShard) {
                    key, first, count in
                    // Skip the reserved ordering keys that schedules, signals and deduplication use, because tasks are
                    // expected to wait behind those keys.
                    guard !TaskSpec.isReserved(key: key) || TaskSpec.isFIFOKey(key),
                        let head = first.first.flatMap({ task($0) }),
                        let since = first.dropFirst().compactMap({ task($0) }).map({ $0.due ?? $0.enqueuedAt }).min(),
                        let stalled = StalledKey(
                            behind: head, waiting: UInt64(count - 1), longestWait: now - since, at: timestamp)
                    else { return }
                    scan.add(stalled)
                }
            }
            scan.nextShard += 1
        }
        return scan.nextShard == Limits.keyShards
    }
}

extension Limits {
    public static let stalledKeyAge = Duration.seconds(300)
    /// The maximum number of stalled keys that are reported individually.
    public static let stalledKeys = 10
    /// The number of tasks at the front of each ordering key that the scan for stalled keys examines.
    static let examinedTasksPerLane = 8
    /// The maximum number of reservations whose tasks are looked up after a scan for stalled keys.
    static let examinedReservations = 100
}
