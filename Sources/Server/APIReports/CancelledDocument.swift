public import ApusAPIModel
public import ApusPrimitives
public import ApusService

/// The response body of `DELETE /api/tasks`.
public struct CancelledDocument: EncodedDocument {
    /// Whether the tasks were only counted, not cancelled.
    public var isDryRun: Bool
    /// The number of waiting tasks that were cancelled.
    public var cancelled: Int
    /// The number of running tasks that were requested to stop.
    public var stopping: Int
    /// The `cursor` to continue with, because older tasks may also match. Nil if all tasks were checked.
    public var nextCursor: TaskID?
    /// Nodes that did not respond, or whose tasks changed owners during the request. Some of their tasks may have been
    /// skipped.
    public var missing: [String]

    enum CodingKeys: String, CodingKey {
        case isDryRun = "dry_run"
        case cancelled, stopping
        case nextCursor = "next_cursor"
        case missing
    }

    public init(_ outcome: CancelAllOutcome, isDryRun: Bool) {
        self.isDryRun = isDryRun
        cancelled = outcome.cancelled
        stopping = outcome.requested
        nextCursor = outcome.next
        missing = outcome.missing.map(\.rawValue)
    }

    /// Returns the combined totals of this response and the response to the request that continued from its cursor.
    public func adding(_ next: CancelledDocument) -> CancelledDocument {
        var sum = next
        sum.cancelled += cancelled
        sum.stopping += stopping
        sum.missing = Set(missing).union(next.missing).sorted()
        return sum
    }
}
