public import ApusPrimitives

/// The failures of one task type that have the same error type, message pattern and source location, and so probably
/// the same bug.
public struct ErrorGroup: Hashable, Sendable {
    public var id: ErrorGroupID
    public var taskType: String
    /// The error type.
    public var type: String
    /// The cause of the newest failure. `location` and `sample` also describe that failure.
    public var cause: String
    public var location: String?
    public var sample: TaskID
    public var first: Timestamp
    public var last: Timestamp
    /// The current number of dead letters with this error.
    public var failed: UInt64 = 0
    /// The current number of tasks in backoff after this error.
    public var retrying: UInt64 = 0
    /// The number of attempts that have failed with this error, as counted by the tasks' current owners.
    public var attempts: UInt64 = 0
    /// The number of failed attempts in each minute of the last hour, keyed by minutes since 1970.
    public var minutes: [Int64: UInt64] = [:]  // Bound: at most `Limits.errorMinutes` entries.
    public var versions: Set<String> = []  // Bound: at most `Limits.namesPerGroup` entries.
    public var queues: Set<String> = []  // Bound: at most `Limits.namesPerGroup` entries.

    public init(
        id: ErrorGroupID, taskType: String, type: String, cause: String, location: String?, sample: TaskID,
        first: Timestamp, last: Timestamp
    ) {
        self.id = id
        self.taskType = taskType
        self.type = type
        self.cause = cause
        self.location = location
        self.sample = sample
        self.first = first
        self.last = last
    }

    /// Creates a group from one failure, with all counts at zero.
    public init(_ failure: TaskFailure, of record: TaskRecord, at time: Timestamp) {
        let error = ErrorCause(of: failure)
        self.init(
            id: error.errorGroupID(forTaskType: record.spec.type), taskType: record.spec.type, type: error.type,
            cause: error.cause,
            location: error.location?.text, sample: record.id, first: time, last: time)
        queues = [record.spec.queue]
        if let version = error.version { versions = [version] }
    }

    public mutating func add(_ other: ErrorGroup) {
        if (other.last, other.sample) > (last, sample) {
            (cause, location, sample, last) = (other.cause, other.location, other.sample, other.last)
        }
        first = min(first, other.first)
        failed &+= other.failed
        retrying &+= other.retrying
        attempts &+= other.attempts
        minutes.merge(other.minutes, uniquingKeysWith: &+)
        while minutes.count > Limits.errorMinutes, let oldest = minutes.keys.min() { minutes[oldest] = nil }
        versions.insertUpToGroupNameLimit(from: other.versions)
        queues.insertUpToGroupNameLimit(from: other.queues)
    }

    public static func minutesSinceEpoch(of time: Timestamp) -> Int64 { time.milliseconds / 60_000 }
}

/// Errors grouped by their cause.
public struct ErrorGroups: Hashable, Sendable {
    private var byID: [ErrorGroupID: ErrorGroup] = [:]  // Bound: at most `Limits.errorGroups` entries.
    /// The number of tasks with errors that are in no group, because there were too many tasks or groups.
    public var ungrouped: UInt64 = 0

    public init() {}

    /// The groups, those with the most tasks first.
    public var groups: [ErrorGroup] {
        byID.values.indexSorted {
            ($1.failed &+ $1.retrying, $1.last, $0.id) < ($0.failed &+ $0.retrying, $0.last, $1.id)
        }
    }

    public mutating func add(_ group: ErrorGroup) {
        guard byID[group.id]?.add(group) == nil else { return }
        if byID.count < Limits.errorGroups {
            byID[group.id] = group
        } else {
            ungrouped &+= group.failed &+ group.retrying
        }
    }

    public mutating func add(_ others: ErrorGroups) {
        ungrouped &+= others.ungrouped
        for group in others.groups { add(group) }
    }
}

/// The state of a scan that groups the errors of dead letters and retrying tasks. The scan runs in batches, across
/// several turns of the event loop.
public struct ErrorGroupScan: Sendable {
    public fileprivate(set) var groups = ErrorGroups()
    fileprivate var deadLetterCursor = DeadLetterCursor()
    fileprivate var scannedDeadLetters = 0
    fileprivate var hasScannedDeadLetters = false
    /// The last retrying task that was scanned in each ledger.
    fileprivate var retryCursors: [LedgerID: TaskID] = [:]  // Bound: one entry per ledger.
    fileprivate var scannedRetries = 0

    public init() {}
}

extension LedgerInspector {
    /// Adds the errors of the next batch of matching tasks to the scan's groups, and returns whether the scan is
    /// complete.
    ///
    /// - Parameter isOutOfTime: Counts the remaining dead letters as ungrouped, without reading them.
    public func advanceErrorGroupScan(
        _ scan: inout ErrorGroupScan, isOutOfTime: Bool = false, where matches: (TaskRecord) -> Bool
    ) -> Bool {
        func addFailure(of record: TaskRecord, to groups: inout ErrorGroups) {
            guard let failure = record.failure, matches(record) else { return }
            let time = record.finishedAt ?? record.history.entries.last?.at ?? record.id.createdAt
            var group = ErrorGroup(failure, of: record, at: time)
            if record.isDeadLetter { group.failed = 1 } else { group.retrying = 1 }
            groups.add(group)
        }
        if isOutOfTime, !scan.hasScannedDeadLetters {
            scan.groups.ungrouped += UInt64(max(0, deadLetterSummary.count - scan.scannedDeadLetters))
            scan.hasScannedDeadLetters = true
        }
        guard scan.hasScannedDeadLetters else {
            var position = scan.deadLetterCursor
            let isComplete = visitNextDeadLetters(from: &position) {
                scan.scannedDeadLetters += 1
                addFailure(of: $0, to: &scan.groups)
            }
            (scan.deadLetterCursor, scan.hasScannedDeadLetters) = (position, isComplete)
            return false
        }
        var remaining = min(settings.tasksPerSlice, Limits.deadLettersPerSlice)
        for owned in ledgers {
            let retrying = owned.primary.state.queues.retrying
            while let position = retrying.position(before: scan.retryCursors[owned.primary.id]) {
                guard scan.scannedRetries < Limits.groupedRetries else {
                    let all = ledgers.reduce(0) { $0 + $1.primary.state.queues.retrying.count }
                    scan.groups.ungrouped += UInt64(max(0, all - scan.scannedRetries))
                    return true
                }
                guard remaining > 0 else { return false }
                remaining -= 1
                scan.scannedRetries += 1
                scan.retryCursors[owned.primary.id] = retrying[position]
                if let record = owned.primary.state[retrying[position]] { addFailure(of: record, to: &scan.groups) }
            }
        }
        return true
    }
}

extension Set<String> {
    /// Inserts names from `others` until the set has `Limits.namesPerGroup` elements.
    mutating func insertUpToGroupNameLimit(from others: Set<String>) {
        for name in others.indexSorted() where count < Limits.namesPerGroup { insert(name) }
    }
}

extension Limits {
    /// The maximum number of distinct error groups.
    public static let errorGroups = 500
    public static let errorMinutes = 60
    /// The maximum number of retrying tasks that one owner scans when it groups errors. The newest tasks are scanned
    /// first.
    public static let groupedRetries = 10_000
}
