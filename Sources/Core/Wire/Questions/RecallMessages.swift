public import ApusPrimitives

/// Open tasks that are to be cancelled: all that fit. Of `filter` the limit does not matter.
public struct CancelAllRequest: Hashable, Sendable {
    /// Only tells how many there are.
    public var isTrial: Bool
    public var filter: ListRequest

    public init(isTrial: Bool, filter: ListRequest) {
        self.isTrial = isTrial
        self.filter = filter
    }
}

public struct CancelAllReply: LedgerAnswer, Hashable {
    /// They will not run.
    public var cancelled: UInt64
    /// They run, and were asked to stop.
    public var requested: UInt64
    /// Older ones were not looked at. Nil: all were.
    public var stoppedAt: TaskID?
    /// False: it may have been done in part only.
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

extension ByteWriter {
    public mutating func cancelAllRequest(_ value: CancelAllRequest) {
        bool(value.isTrial)
        listRequest(value.filter)
    }

    public mutating func cancelAllReply(_ value: CancelAllReply) {
        varint(value.cancelled)
        varint(value.requested)
        optional(value.stoppedAt) { $0.taskID($1) }
        bool(value.isCommitted)
        covered(1, value.covered)
    }
}

extension ByteReader {
    public mutating func cancelAllRequest() throws(WireError) -> CancelAllRequest {
        CancelAllRequest(isTrial: try bool(), filter: try listRequest())
    }

    public mutating func cancelAllReply() throws(WireError) -> CancelAllReply {
        CancelAllReply(
            cancelled: try varint(), requested: try varint(),
            stoppedAt: try optional { reader throws(WireError) in try reader.taskID() }, isCommitted: try bool(),
            covered: try onlyCovered())
    }
}
