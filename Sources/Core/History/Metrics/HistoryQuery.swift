public import ApusPrimitives

/// A query for rows of the metrics history.
public struct HistoryQuery: Hashable, Sendable {
    public enum Dimension: String, CaseIterable, Sendable {
        case taskType = "task_type"
        case queue
    }

    /// The start of the time range. `from` and `until` are aligned to `resolution`, and `until` is exclusive.
    public private(set) var from: Timestamp
    public private(set) var until: Timestamp
    public let resolution: HistoryResolution
    public var taskType: String?
    public var queue: String?
    /// The dimension by which totals are grouped. Nil if no totals are needed.
    public var by: Dimension?

    /// Creates a query whose time range is widened to whole intervals.
    public init(
        from: Timestamp, until: Timestamp, resolution: HistoryResolution, taskType: String? = nil, queue: String? = nil,
        by: Dimension? = nil
    ) {
        self.from = resolution.start(of: from)
        self.until = resolution.start(of: min(until + .milliseconds(resolution.milliseconds - 1), .last))
        self.resolution = resolution
        self.taskType = taskType
        self.queue = queue
        self.by = by
    }

    public var intervalCount: Int { Int((until.milliseconds - from.milliseconds) / resolution.milliseconds) }

    func covers(_ segment: HistorySegment) -> Bool { segment.start < until && segment.start + .seconds(3600) > from }

    func covers(_ subject: HistoryRow.Subject) -> Bool {
        (taskType == nil || subject.taskType == taskType) && (queue == nil || subject.queue == queue)
    }

    public func covers(_ annotation: HistoryAnnotation) -> Bool {
        annotation.at >= from && annotation.at < until && (taskType.map(annotation.mayAffect) ?? true)
    }
}

extension HistoryQuery: Packable {
    public func pack(into writer: inout ByteWriter) {
        writer.writeTimestamp(from)
        writer.writeTimestamp(until)
        writer.writeVarint(UInt64(resolution.rawValue))
        for text in [taskType, queue, by?.rawValue] { writer.writeOptional(text) { $0.writePackedText($1) } }
    }

    public init(from reader: inout ByteReader) throws(WireError) {
        let (from, until) = (try reader.readTimestamp(), try reader.readTimestamp())
        guard let resolution = HistoryResolution(rawValue: Int64(try reader.readSize())) else { throw .invalid("step") }
        self.init(from: from, until: until, resolution: resolution)
        taskType = try reader.readOptionalPackedText()
        queue = try reader.readOptionalPackedText()
        by = try reader.readOptionalPackedText().flatMap { Dimension(rawValue: $0) }
        guard intervalCount <= Limits.historyQueryIntervals else { throw .tooLarge("steps") }
    }
}

/// A request for a node to aggregate the listed history segments, together with the segments that its current process
/// has written.
public struct HistoryAggregateRequest: Hashable, Packable {
    public var query: HistoryQuery
    public var files: [HistorySegmentFile]

    public init(_ query: HistoryQuery, files: [HistorySegmentFile]) {
        self.query = query
        self.files = files
    }

    public func pack(into writer: inout ByteWriter) {
        query.pack(into: &writer)
        writer.writeArray(files) { $1.pack(into: &$0) }
    }

    public init(from reader: inout ByteReader) throws(WireError) {
        query = try HistoryQuery(from: &reader)
        files = try reader.readPackedArray(of: HistorySegmentFile.self)
    }
}

extension Limits {
    /// The maximum number of intervals (rows) in one query result.
    public static let historyQueryIntervals = 2000
}
