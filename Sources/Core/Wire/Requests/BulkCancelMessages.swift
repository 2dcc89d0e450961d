public import ApusPrimitives

/// Open tasks that are to be cancelled: all that fit. Of `filter` the limit does not matter.
public struct CancelAllRequest: Hashable, Sendable {
    /// Only tells how many there are.
    public var isDryRun: Bool
    public var filter: ListRequest

    public init(isDryRun: Bool, filter: ListRequest) {
        self.isDryRun = isDryRun
        self.filter = filter
    }
}

public struct CancelAllReply: LedgerCoveringReply, Hashable {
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
    public mutating func writeCancelAllRequest(_ value: CancelAllRequest) {
        writeBool(value.isDryRun)
        writeListRequest(value.filter)
    }

    public mutating func writeCancelAllReply(_ value: CancelAllReply) {
        writeVarint(value.cancelled)
        writeVarint(value.requested)
        writeOptional(value.stoppedAt) { $0.writeTaskID($1) }
        writeBool(value.isCommitted)
        writeCoveredLedgers(1, value.covered)
    }
}

extension ByteReader {
    public mutating func readCancelAllRequest() throws(WireError) -> CancelAllRequest {
        CancelAllRequest(isDryRun: try readBool(), filter: try readListRequest())
    }

    public mutating func readCancelAllReply() throws(WireError) -> CancelAllReply {
        CancelAllReply(
            cancelled: try readVarint(), requested: try readVarint(),
            stoppedAt: try readOptional { reader throws(WireError) in try reader.readTaskID() },
            isCommitted: try readBool(),
            covered: try readTrailingCoveredLedgers())
    }
}
