public import ApusPrimitives

/// Failures that one mistake causes in one type of tasks.
public struct ErrorGroup: Hashable, Sendable {
    public var id: ErrorGroupID
    public var taskType: String
    /// Of the exception.
    public var type: String
    /// The rest is of the newest failure.
    public var cause: String
    public var location: String?
    public var sample: TaskID
    public var first: Timestamp
    public var last: Timestamp
    /// Dead letters now.
    public var failed: UInt64 = 0
    /// Tasks that rest after this error now.
    public var retrying: UInt64 = 0
    /// Failed attempts that the present owners have seen.
    public var attempts: UInt64 = 0
    /// Those of the last hour, by minutes since 1970.
    public var minutes: [Int64: UInt64] = [:]  // Bound: `Limits.errorMinutes`.
    public var versions: Set<String> = []  // Bound: `Limits.namesOfGroup`.
    public var queues: Set<String> = []  // Bound: `Limits.namesOfGroup`.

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

    /// Of one failure, which is not counted yet.
    public init(_ failure: TaskFailure, of record: TaskRecord, at time: Timestamp) {
        let error = ErrorCause(of: failure)
        self.init(
            id: error.group(of: record.spec.type), taskType: record.spec.type, type: error.type, cause: error.cause,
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
        versions.insertUpToLimit(from: other.versions)
        queues.insertUpToLimit(from: other.queues)
    }

    public static func minute(of time: Timestamp) -> Int64 { time.milliseconds / 60_000 }
}

/// Errors by their cause.
public struct ErrorGroups: Hashable, Sendable {
    private var byID: [ErrorGroupID: ErrorGroup] = [:]  // Bound: `Limits.errorGroups`.
    /// Tasks with errors that are in no group: there were too many tasks, or too many groups.
    public var ungrouped: UInt64 = 0

    public init() {}

    /// Those with the most tasks first.
    public var groups: [ErrorGroup] {
        byID.values.sorted {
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

/// A walk through the dead letters and the tasks that retry, which takes several steps.
public struct ErrorGroupScan: Sendable {
    public fileprivate(set) var groups = ErrorGroups()
    fileprivate var deadLetterCursor = DeadLetterCursor()
    fileprivate var hasScannedDeadLetters = false
    /// Of each ledger, the last task that was looked at.
    fileprivate var retryCursors: [LedgerID: TaskID] = [:]  // Bound: ledgers.
    fileprivate var scannedRetries = 0

    public init() {}
}

extension TaskOwner {
    /// Goes on with a walk.
    ///
    /// - Returns: whether it is over.
    public func groupErrors(_ scan: inout ErrorGroupScan, where matches: (TaskRecord) -> Bool) -> Bool {
        func add(_ record: TaskRecord, to groups: inout ErrorGroups) {
            guard let failure = record.failure, matches(record) else { return }
            let time = record.finishedAt ?? record.history.steps.last?.at ?? record.id.createdAt
            var group = ErrorGroup(failure, of: record, at: time)
            if record.isDeadLetter { group.failed = 1 } else { group.retrying = 1 }
            groups.add(group)
        }
        guard scan.hasScannedDeadLetters else {
            var position = scan.deadLetterCursor
            let isComplete = scanDeadLetters(&position) { add($0, to: &scan.groups) }
            (scan.deadLetterCursor, scan.hasScannedDeadLetters) = (position, isComplete)
            return false
        }
        var remaining = min(settings.tasksPerStep, Limits.deadLettersPerStep)
        for owned in ledgers {
            let retrying = owned.primary.state.retrying
            while let position = retrying.position(before: scan.retryCursors[owned.primary.id]) {
                guard scan.scannedRetries < Limits.groupedRetries else {
                    let all = ledgers.reduce(0) { $0 + $1.primary.state.retrying.count }
                    scan.groups.ungrouped += UInt64(max(0, all - scan.scannedRetries))
                    return true
                }
                guard remaining > 0 else { return false }
                remaining -= 1
                scan.scannedRetries += 1
                scan.retryCursors[owned.primary.id] = retrying[position]
                if let record = owned.primary.state[retrying[position]] { add(record, to: &scan.groups) }
            }
        }
        return true
    }
}

extension Set<String> {
    /// As many as a group names.
    mutating func insertUpToLimit(from others: Set<String>) {
        for name in others.sorted() where count < Limits.namesPerGroup { insert(name) }
    }
}

extension Limits {
    /// Groups of errors that are kept apart.
    public static let errorGroups = 500
    public static let errorMinutes = 60
    /// Tasks that retry whose errors one owner reads for one answer, the newest first.
    public static let groupedRetries = 10_000
}
