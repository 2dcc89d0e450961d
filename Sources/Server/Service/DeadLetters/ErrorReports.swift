public import ApusPrimitives
public import ApusTaskLedger

/// The errors of the whole cluster, by their cause.
public struct ErrorOverview: Sendable, Hashable {
    public var groups: ErrorGroups
    public var at: Timestamp
    /// Nodes that did not answer: their errors are in no group.
    public var missing: [NodeName]

    public init(groups: ErrorGroups, at: Timestamp, missing: [NodeName]) {
        self.groups = groups
        self.at = at
        self.missing = missing
    }
}

/// Names a retry of dead letters: `5f3a9c01d2e4b778-37`. It says how many they were, so any node can tell how many nobody knows of.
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

/// What became of the dead letters of a retry.
public struct RetryOutcome: Sendable, Hashable {
    public var id: RetryID
    /// Open ones count as pending. Those that have changed owners since are in no count.
    public var counts: TaskCounts
    public var missing: [NodeName]

    public init(id: RetryID, counts: TaskCounts, missing: [NodeName]) {
        self.id = id
        self.counts = counts
        self.missing = missing
    }
}

/// All tasks that a cluster ever had.
public struct ClusterTaskTotals: Sendable, Hashable {
    public var counts: TaskCounts
    /// Of those that wait.
    public var reasons: [WaitReason: UInt64]  // Bound: reasons.
    /// False: the owner of some did not answer.
    public var isComplete = true

    public init(counts: TaskCounts, reasons: [WaitReason: UInt64]) {
        self.counts = counts
        self.reasons = reasons
    }
}

extension ClusterService {
    public func trackRetry(of ids: [TaskID]) async -> RetryID? { nil }
}
