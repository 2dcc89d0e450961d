public import ApusAPIModel
public import ApusPrimitives
public import ApusService

/// Answer of `DELETE /api/tasks`.
public struct CancelledDocument: EncodedDocument {
    /// They were only counted.
    public var isDryRun: Bool
    /// They will not run.
    public var cancelled: Int
    /// They run, and were asked to stop.
    public var stopping: Int
    /// Older ones may fit as well: to be asked for with this. Nil: all were looked at.
    public var nextCursor: TaskID?
    /// Nodes that did not answer, or whose tasks changed owners meanwhile: some may have been left out.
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

    /// Together with those of a request that went on where this one ended.
    public func adding(_ next: CancelledDocument) -> CancelledDocument {
        var sum = next
        sum.cancelled += cancelled
        sum.stopping += stopping
        sum.missing = Set(missing).union(next.missing).sorted()
        return sum
    }
}
