public import ApusPrimitives

/// A request to cancel all unfinished tasks that match `filter`. The filter's page size (`limit`) is ignored.
public struct CancelAllRequest: Hashable, Sendable {
    /// Whether to only count the matching tasks.
    public var isDryRun: Bool
    public var filter: ListRequest

    public init(isDryRun: Bool, filter: ListRequest) {
        self.isDryRun = isDryRun
        self.filter = filter
    }
}

public struct CancelAllReply: LedgerCoveringReply, Hashable {
    /// The number of tasks that were cancelled and will not run.
    public var cancelled: UInt64
    /// The number of running tasks that were requested to stop.
    public var requested: UInt64
    /// The task at which the search for matching tasks stopped early. Older tasks were not examined. Nil if all tasks
    /// were examined.
    public var stoppedAt: TaskID?
    /// Whether the cancellations are committed. If false, only some of them may have taken effect.
    public var isCommitted: Bool
    public var covered: Set<LedgerID>?

    public init(
        cancelled: UInt64, requested: UInt64, stoppedAt: TaskID?, isCommitted: Bool, covered: Set<LedgerID>? = nil
    ) {
        self.cancelled = cancelled
        self.requested = requested
        self.stoppedAt = stoppedAt
        self.isCommitted = isCommitted
        self.covered = covered
    }
}

extension Codec {
    public static var cancelAllRequest: Codec<CancelAllRequest> {
        .record { try .init(isDryRun: $0.next(\.isDryRun, .bool), filter: $0.next(\.filter, .listRequest)) }
    }

    public static var cancelAllReply: Codec<CancelAllReply> {
        .record {
            try .init(
                cancelled: $0.next(\.cancelled, .varint), requested: $0.next(\.requested, .varint),
                stoppedAt: $0.next(\.stoppedAt, .taskID.optional), isCommitted: $0.next(\.isCommitted, .bool),
                covered: $0.field(1, \.covered, .coveredLedgers))
        }
    }
}
