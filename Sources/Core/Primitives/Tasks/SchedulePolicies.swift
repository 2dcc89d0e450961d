/// How a schedule handles missed firings. A firing is missed if the cluster, or the node that evaluates the schedule,
/// was unavailable for longer than `Limits.scheduleGrace`.
public enum CatchUpPolicy: UInt8, Hashable, Sendable, CaseIterable {
    /// Skips all missed firings.
    case none = 1
    /// Runs only the most recent missed firing.
    case one
    /// Runs the missed firings, oldest first, up to `Limits.caughtUpFirings`.
    case all

    /// The policy's name in the API.
    public var name: String {
        switch self {
        case .none: "none"
        case .one: "one"
        case .all: "all"
        }
    }
}

/// How a schedule handles a firing while the task of an earlier firing is unfinished.
public enum OverlapPolicy: UInt8, Hashable, Sendable, CaseIterable {
    /// Skips the new firing.
    case skip = 1
    /// Makes the new task wait for the previous task.
    case queue
    /// Cancels the previous task.
    case replace

    /// The policy's name in the API.
    public var name: String {
        switch self {
        case .skip: "skip"
        case .queue: "queue"
        case .replace: "replace"
        }
    }

    public enum Decision: Hashable, Sendable {
        case fire
        case skip
        case fireAfterPrevious
        case cancelAndFire
    }

    public func decision(isPreviousUnfinished: Bool) -> Decision {
        guard isPreviousUnfinished else { return .fire }
        switch self {
        case .skip: return .skip
        case .queue: return .fireAfterPrevious
        case .replace: return .cancelAndFire
        }
    }
}

/// The outcome of one scheduled firing time.
public struct FiringRecord: Hashable, Sendable {
    public enum Outcome: Hashable, Sendable {
        /// The schedule fired and created this task.
        case fired(TaskID)
        /// The firing was skipped, because an earlier firing's task was still unfinished. The ID is that of the
        /// unfinished task.
        case skipped(TaskID)
        /// No node could handle the firing in time, and the catch-up policy does not run it late.
        case missed
    }

    public var time: Timestamp
    public var outcome: Outcome

    public init(time: Timestamp, outcome: Outcome) {
        self.time = time
        self.outcome = outcome
    }

    public var isMissed: Bool { outcome == .missed }
}

extension Limits {
    /// The maximum number of schedules in a cluster.
    public static let schedules = 1000
    /// The approximate maximum size in bytes of all schedules together. The limit is small, because every cluster view
    /// contains all schedules.
    public static let schedulesBytes = 256 << 10
    /// The maximum encoded size of a schedule's task, including its payload.
    public static let scheduledTaskBytes = 16 << 10
    /// The maximum payload size of a schedule's task.
    public static let scheduledPayloadBytes = 8 << 10
    /// The maximum length of a cron expression.
    public static let cronBytes = 256
    /// The shortest interval between two firings, in milliseconds.
    public static let scheduleInterval: Int64 = 1000
    /// The longest interval of an interval schedule, in milliseconds (one year).
    public static let longestInterval = Int64(horizonMilliseconds)
    /// The maximum jitter of a schedule, in milliseconds (one day).
    public static let scheduleJitter: UInt32 = 86_400_000
    /// The number of recent firings that are reported for each schedule.
    public static let recentFirings = 10
}
