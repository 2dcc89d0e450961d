public import ApusPrimitives

/// The time resolution of history rows, in seconds. Every resolution divides an hour evenly.
public enum HistoryResolution: Int64, CaseIterable, Sendable {
    case minute = 60
    case quarter = 900
    case hour = 3600

    public var milliseconds: Int64 { rawValue * 1000 }

    /// Returns the start of the interval that contains `time`.
    public func start(of time: Timestamp) -> Timestamp {
        Timestamp(milliseconds: max(0, time.milliseconds) / milliseconds * milliseconds)
    }
}

/// The task statistics of one node process for one minute, or for 15 minutes after downsampling.
///
/// Rows are additive. A stopping process writes a row for its partial minute, and the next process writes another row
/// for the same minute.
public struct HistoryRow: Hashable, Sendable {
    /// The task type and queue that a set of statistics belongs to. If the task type is empty, the statistics describe
    /// the queue itself: its waiting tasks and paused state.
    public struct Subject: Hashable, Comparable, Sendable {
        public var taskType: String
        public var queue: String

        public init(taskType: String, queue: String) {
            self.taskType = taskType
            self.queue = queue
        }

        /// The catch-all subject for statistics that arrive after a row has `Limits.historySubjects` subjects. No real
        /// queue can have this name.
        public static let other = Subject(taskType: "(other)", queue: "(other)")

        public static func < (a: Subject, b: Subject) -> Bool { (a.taskType, a.queue) < (b.taskType, b.queue) }
    }

    public var at: Timestamp
    /// A bit mask of the minutes in which the number of waiting tasks was sampled. Bit N stands for minute N of the
    /// hour.
    public var sampled: UInt64 = 0
    /// Bound: at most `Limits.historySubjects` + 1 entries.
    public private(set) var stats: [Subject: HistoryStats] = [:]
    public var errors = HistoryErrorCounts()

    public init(at: Timestamp) { self.at = at }

    public mutating func updateStats(for subject: Subject, _ body: (inout HistoryStats) -> Void) {
        let hasCapacity = stats.count < Limits.historySubjects || stats[subject] != nil
        body(&stats[hasCapacity ? subject : .other, default: HistoryStats()])
    }

    /// Records that the row includes a sample of the waiting tasks for its minute.
    public mutating func markWaitingTasksSampled() { sampled |= 1 << UInt64(max(0, at.milliseconds) / 60_000 % 60) }

    mutating func add(_ other: HistoryRow) {
        sampled |= other.sampled
        for (subject, more) in other.stats.indexSorted(by: { $0.key < $1.key }) {
            updateStats(for: subject) { $0.add(more) }
        }
        for error in other.errors.all { errors.add(error) }
    }
}

extension HistoryRow: Packable {
    public func pack(into writer: inout ByteWriter) {
        writer.writeTimestamp(at)
        writer.writeVarint(sampled)
        writer.writeArrayOfSections(stats.indexSorted { $0.key < $1.key }) { writer, cell in
            writer.writePackedText(cell.key.taskType)
            writer.writePackedText(cell.key.queue)
            cell.value.pack(into: &writer)
        }
        errors.pack(into: &writer)
    }

    public init(from reader: inout ByteReader) throws(WireError) { try self.init(from: &reader) { _ in true } }

    /// Decodes a row, skipping the statistics of subjects that `isWanted` rejects.
    init(from reader: inout ByteReader, only isWanted: (Subject) -> Bool) throws(WireError) {
        self.init(at: try reader.readTimestamp())
        sampled = try reader.readVarint()
        let cells = try reader.readArrayOfSections(upTo: Limits.historySubjects + 1, fieldName: "subjects") {
            reader throws(WireError) -> (Subject, HistoryStats)? in
            let subject = Subject(taskType: try reader.readPackedText(), queue: try reader.readPackedText())
            return isWanted(subject) ? (subject, try HistoryStats(from: &reader)) : nil
        }
        for case (let subject, let cell)? in cells { stats[subject] = cell }
        errors = try HistoryErrorCounts(from: &reader)
    }
}

extension Limits {
    /// The maximum number of distinct task type and queue pairs in one row.
    public static let historySubjects = 500
}
