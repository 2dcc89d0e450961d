public import ApusPrimitives

/// Which rows of the history are wanted.
public struct PastQuery: Hashable, Sendable {
    public enum Dimension: String, CaseIterable, Sendable {
        case taskType = "task_type"
        case queue
    }

    /// Both are begins of steps, and `until` is not in the span.
    public private(set) var from: Timestamp
    public private(set) var until: Timestamp
    public let step: PastStep
    public var taskType: String?
    public var queue: String?
    /// What totals are wanted by; nil: none.
    public var by: Dimension?

    /// The span grows to whole steps.
    public init(
        from: Timestamp, until: Timestamp, step: PastStep, taskType: String? = nil, queue: String? = nil,
        by: Dimension? = nil
    ) {
        self.from = step.begin(of: from)
        self.until = step.begin(of: min(until + .milliseconds(step.milliseconds - 1), .last))
        self.step = step
        self.taskType = taskType
        self.queue = queue
        self.by = by
    }

    public var steps: Int { Int((until.milliseconds - from.milliseconds) / step.milliseconds) }

    func covers(_ sheet: Sheet) -> Bool { sheet.begin < until && sheet.begin + .seconds(3600) > from }

    func covers(_ subject: PastRow.Subject) -> Bool {
        (taskType == nil || subject.taskType == taskType) && (queue == nil || subject.queue == queue)
    }

    public func covers(_ mark: PastMark) -> Bool {
        mark.at >= from && mark.at < until && (taskType.map(mark.concerns) ?? true)
    }
}

extension PastQuery: Packable {
    public func pack(into packer: inout Packer) {
        packer.time(from)
        packer.time(until)
        packer.number(UInt64(step.rawValue))
        for text in [taskType, queue, by?.rawValue] { packer.optional(text) { $0.text($1) } }
    }

    public init(from unpacker: inout Unpacker) throws(Garbled) {
        let (from, until) = (try unpacker.time(), try unpacker.time())
        guard let step = PastStep(rawValue: Int64(try unpacker.size())) else { throw Garbled() }
        self.init(from: from, until: until, step: step)
        taskType = try unpacker.optional { try $0.text() }
        queue = try unpacker.optional { try $0.text() }
        by = try unpacker.optional { try $0.text() }.flatMap { Dimension(rawValue: $0) }
        guard steps <= Limits.pastSteps else { throw Garbled() }
    }
}

/// A node is to add up these sheets, and those of its present process.
public struct PastShare: Hashable, Packable {
    public var query: PastQuery
    public var files: [SheetFile]

    public init(_ query: PastQuery, files: [SheetFile]) {
        self.query = query
        self.files = files
    }

    public func pack(into packer: inout Packer) {
        query.pack(into: &packer)
        packer.list(files) { $1.pack(into: &$0) }
    }

    public init(from unpacker: inout Unpacker) throws(Garbled) {
        query = try PastQuery(from: &unpacker)
        files = try unpacker.list { try SheetFile(from: &$0) }
    }
}

extension Limits {
    /// Rows of one answer.
    public static let pastSteps = 2000
}
