/// The reason why a task is waiting. Each waiting task has exactly one reason, so the counts per reason add up to the
/// total. The raw values are part of the protocol.
public enum WaitReason: UInt8, Sendable, CaseIterable, Comparable {
    /// The task is ready, and waits only for a free slot.
    case free
    case delayed
    /// The task is in its backoff delay after a failed attempt.
    case retrying
    case paused
    /// The task is throttled by a rate or concurrency limit of its queue or type.
    case limit
    case breaker
    /// The task is blocked until other tasks finish.
    case others
    /// No node or worker serves the task's type and queue.
    case unserved
    /// The task is moving to another owner.
    case moving

    /// The reason's identifier in the API.
    public var name: String { Self.names[Int(rawValue)].name }
    /// The human-readable description of the reason.
    public var displayName: String { Self.names[Int(rawValue)].words }

    public init?(name: some StringProtocol) {
        guard let reason = Self.allCases.first(where: { $0.name == name }) else { return nil }
        self = reason
    }

    /// Whether the real reason may be `unserved`, meaning that no node or worker can run the task. The task's owner
    /// cannot detect that case, because the owner does not know which task types the executors support.
    public var mayBeUnserved: Bool { self == .free || self == .limit }

    public static func < (a: Self, b: Self) -> Bool { a.rawValue < b.rawValue }

    private static let names: [(name: String, words: String)] = [
        ("free", "ready"), ("delayed", "scheduled"), ("retrying", "retrying"), ("paused", "paused"),
        ("limit", "throttled"), ("breaker", "circuit breaker open"), ("others", "blocked"),
        ("unserved", "no worker"), ("moving", "moving between nodes"),
    ]
}

/// A combination of a queue and a task type. An executor serves either all tasks with a given combination or none of
/// them.
public struct TaskKind: Hashable, Comparable, Sendable {
    public var queue: String
    public var type: String

    public init(queue: String, type: String) {
        self.queue = queue
        self.type = type
    }

    public static func < (a: Self, b: Self) -> Bool { (a.queue, a.type) < (b.queue, b.type) }
}

/// The number of tasks in one queue that are waiting for the same reason.
public struct WaitingTasks: Hashable, Sendable {
    public var queue: String
    /// The task type. Nil if the reason does not depend on the type.
    public var type: String?
    public var reason: WaitReason
    public var count: UInt64

    public init(queue: String, type: String? = nil, reason: WaitReason, count: UInt64) {
        self.queue = queue
        self.type = type
        self.reason = reason
        self.count = count
    }

    public var kind: TaskKind? { type.map { TaskKind(queue: queue, type: $0) } }
}

/// The number of tasks in each status, indexed by the status's raw value. Sums wrap on overflow, because the counts may
/// come from peers.
public struct TaskCounts: Hashable, Sendable {
    public static let statuses = 8

    public private(set) var values = [UInt64](repeating: 0, count: Self.statuses)

    public init() {}

    public subscript(status: UInt8) -> UInt64 {
        get { values[Int(status)] }
        set { values[Int(status)] = newValue }
    }

    public var total: UInt64 { values.reduce(0, &+) }

    public mutating func add(_ other: TaskCounts) { values = zip(values, other.values).map(&+) }
}

extension Limits {
    /// The maximum number of `WaitingTasks` rows that one node reports.
    public static let waitingRows = 50_000
}
