public import ApusPrimitives
public import ApusTaskLedger

/// The errors of the whole cluster, grouped by cause.
public struct ErrorOverview: Sendable, Hashable {
    public var groups: ErrorGroups
    public var at: Timestamp
    /// Nodes that did not respond. Their errors are not included.
    public var missing: [NodeName]

    public init(groups: ErrorGroups, at: Timestamp, missing: [NodeName]) {
        self.groups = groups
        self.at = at
        self.missing = missing
    }
}

/// Identifies a bulk retry of dead letters, for example `5f3a9c01d2e4b778-37`. The part after the hyphen is the number
/// of retried tasks. Any node can compare that number with the retry's status counts to find how many tasks are
/// unaccounted for.
public struct RetryID: Sendable, Hashable, CustomStringConvertible {
    public var number: UInt64
    public var count: UInt32

    public init(number: UInt64, count: UInt32) {
        self.number = number
        self.count = count
    }

    public init?(_ text: String) {
        let parts = text.split(separator: "-")
        guard parts.count == 2, let number = UInt64(parts[0], radix: 16), let count = UInt32(parts[1]) else {
            return nil
        }
        self.init(number: number, count: count)
        guard description == text else { return nil }
    }

    public var description: String { "\(String(number, radix: 16))-\(count)" }
}

/// The current status counts of the tasks in a bulk retry.
public struct RetryOutcome: Sendable, Hashable {
    public var id: RetryID
    /// The number of tasks in each status. Unfinished tasks count as pending, and tasks that have changed owners since
    /// the retry are not counted.
    public var counts: TaskCounts
    public var missing: [NodeName]

    public init(id: RetryID, counts: TaskCounts, missing: [NodeName]) {
        self.id = id
        self.counts = counts
        self.missing = missing
    }
}

/// Task counts over the whole lifetime of the cluster.
public struct ClusterTaskTotals: Sendable, Hashable {
    public var counts: TaskCounts
    /// The number of waiting tasks for each wait reason.
    public var reasons: [WaitReason: UInt64]  // Bound: at most one entry per wait reason.
    /// False if the counts are incomplete because an owner did not respond.
    public var isComplete = true

    public init(counts: TaskCounts, reasons: [WaitReason: UInt64]) {
        self.counts = counts
        self.reasons = reasons
    }
}

extension DeadLetterService {
    public func trackRetry(of ids: [TaskID]) async -> RetryID? { nil }
}
