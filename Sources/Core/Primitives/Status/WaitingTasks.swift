/// Why a task waits. Each task that waits has one reason, so they add up. The numbers are part of the protocol.
public enum WaitReason: UInt8, Sendable, CaseIterable, Comparable {
    /// Only a slot is missing.
    case free
    case delayed
    /// It rests after a failed attempt.
    case retrying
    case paused
    /// Of its queue or its type.
    case limit
    case breaker
    /// Other tasks have to end first.
    case others
    /// No node and no worker would run it.
    case unserved
    /// It changes owners.
    case moving

    /// For programs.
    public var name: String { Self.names[Int(rawValue)].name }
    /// For people.
    public var displayName: String { Self.names[Int(rawValue)].words }

    public init?(name: some StringProtocol) {
        guard let reason = Self.allCases.first(where: { $0.name == name }) else { return nil }
        self = reason
    }

    /// Owners do not know who serves a type. What they give these reasons may be `unserved` instead.
    public var mayBeUnserved: Bool { self == .free || self == .limit }

    public static func < (a: Self, b: Self) -> Bool { a.rawValue < b.rawValue }

    private static let names: [(name: String, words: String)] = [
        ("free", "ready"), ("delayed", "delayed"), ("retrying", "retrying"), ("paused", "paused"),
        ("limit", "throttled"), ("breaker", "circuit breaker open"), ("others", "blocked"),
        ("unserved", "no worker"), ("moving", "moving between nodes"),
    ]
}

/// Tasks of one type in one queue: somebody serves all of them, or none.
public struct TaskKind: Hashable, Comparable, Sendable {
    public var queue: String
    public var type: String

    public init(queue: String, type: String) {
        self.queue = queue
        self.type = type
    }

    public static func < (a: Self, b: Self) -> Bool { (a.queue, a.type) < (b.queue, b.type) }
}

/// Tasks of one queue that wait for one reason.
public struct WaitingTasks: Hashable, Sendable {
    public var queue: String
    /// Nil: the reason does not depend on it.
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

/// How many tasks are in each status, by its raw value. The counts may come from peers, so sums wrap.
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
    /// `WaitingTasks` of one node.
    public static let waitingRows = 50_000
}
