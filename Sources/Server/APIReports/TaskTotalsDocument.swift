import ApusAPIModel
import ApusPrimitives
public import ApusService
import ApusTaskLedger

/// Counts of all tasks since the cluster was created. `accepted` is the sum of the other counts.
public struct TaskTotalsDocument: ResponseDocument {
    @Field("accepted", "Tasks accepted since the cluster was created. This is the sum of the other counts.")
    public var accepted: UInt64
    @Field("waiting") public var waiting: UInt64
    @Field("running") public var running: UInt64
    @Field("completed") public var completed: UInt64
    @Field("failed") public var failed: UInt64
    @Field("cancelled") public var cancelled: UInt64
    @Field("expired") public var expired: UInt64
    @Field("reasons", "Waiting tasks, counted by reason.", schema: Schemas.waitReasons)
    public var reasons: [String: UInt64]
    @Field("is_whole", "False if a node did not respond, so that the counts are incomplete.")
    public var isComplete: Bool

    public init() {}

    init(_ sums: ClusterTaskTotals) {
        let counts = sums.counts
        accepted = counts.total
        waiting = counts[.scheduled] &+ counts[.blocked] &+ counts[.pending]
        running = counts[.processing]
        completed = counts[.completed]
        failed = counts[.failed]
        cancelled = counts[.cancelled]
        expired = counts[.expired]
        reasons = sums.reasons.keyedByName
        isComplete = sums.isComplete
    }
}

extension TaskCounts {
    subscript(status: TaskStatus) -> UInt64 { self[status.rawValue] }
}
