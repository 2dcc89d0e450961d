public import ApusPrimitives

/// An ordering key whose first task has kept the others waiting for at least `Limits.stalledKeyAge`.
public struct StalledKey: Hashable, Sendable {
    /// The key's first task, as a summary.
    public var head: TaskRecord
    /// The number of tasks that wait behind `head`.
    public var waiting: UInt64
    public var age: Duration

    public init(head: TaskRecord, waiting: UInt64, age: Duration) {
        self.head = head
        self.waiting = waiting
        self.age = age
    }
}

/// The longest-stalled ordering keys, and how many keys are stalled in total.
public struct StalledKeys: Hashable, Sendable {
    /// The stalled keys, oldest first and at most `Limits.stalledKeys`.
    public private(set) var keys: [StalledKey] = []
    public private(set) var total: UInt64 = 0

    public init() {}

    public mutating func add(_ more: [StalledKey], total count: UInt64) {
        total &+= count
        keys = Array((keys + more).sorted { ($1.age, $0.head.id) < ($0.age, $1.head.id) }.prefix(Limits.stalledKeys))
    }
}

/// A scan of all ordering keys. It takes several steps, because a node can have as many keys as tasks.
public struct StalledKeyScan: Sendable {
    public fileprivate(set) var found = StalledKeys()
    fileprivate var nextShard = 0

    public init() {}
}

extension LedgerInspector {
    /// Performs one step of the scan, and returns whether the scan is complete.
    public func findStalledKeys(_ scan: inout StalledKeyScan, at now: Instant, timestamp: Timestamp) -> Bool {
        var examined = 0
        while scan.nextShard < Limits.keyShards, examined < Limits.searchedPerStep {
            for owned in ledgers {
                examined += owned.primary.state.forEachContendedLane(inShard: scan.nextShard) { key, first, count in
                    // Schedules, signals and deduplication keys use reserved ordering keys, and queue up by design.
                    guard !TaskSpec.isReserved(key: key), let head = first.first.flatMap({ task($0) }),
                        let age = stallAge(of: head, first.dropFirst().compactMap { task($0) }, now, timestamp),
                        age >= Limits.stalledKeyAge
                    else { return }
                    scan.found.add([StalledKey(head: head.summary, waiting: UInt64(count - 1), age: age)], total: 1)
                }
            }
            scan.nextShard += 1
        }
        return scan.nextShard == Limits.keyShards
    }

    /// Returns how long `head` has blocked a task that is due, or nil if the key is making progress.
    ///
    /// A head that is ready or running and has never failed is not a stall: a busy key can have an old backlog, and
    /// other alerts cover a paused queue or a missing worker.
    private func stallAge(of head: TaskRecord, _ followers: [TaskRecord], _ now: Instant, _ timestamp: Timestamp)
        -> Duration?
    {
        guard head.failures > 0 || head.status == .scheduled || head.status == .blocked,
            let waitingSince = followers.map({ $0.due ?? $0.enqueuedAt }).min()
        else { return nil }
        // The ledger does not record when a task reached the front, but it must have been there for its first attempt.
        let steps = head.history.steps
        let isTruncated = head.history.truncatedCount > 0 && steps.first?.run == head.run
        guard !isTruncated, let firstAttempt = steps.first(where: { $0.run == head.run && $0.token != nil }) else {
            return now - waitingSince
        }
        return min(now - waitingSince, timestamp - (firstAttempt.leasedAt ?? firstAttempt.at))
    }
}

extension Limits {
    public static let stalledKeyAge = Duration.seconds(300)
    /// The maximum number of stalled keys that are reported individually.
    public static let stalledKeys = 10
    /// The number of tasks at the front of each lane that the scan examines.
    static let examinedTasksPerLane = 8
}
