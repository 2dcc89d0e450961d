public import ApusPrimitives

/// The time resolution of history rows, in seconds. Every step divides an hour evenly.
public enum HistoryStep: Int64, CaseIterable, Sendable {
    case minute = 60
    case quarter = 900
    case hour = 3600

    public var milliseconds: Int64 { rawValue * 1000 }

    /// Returns the start of the step that contains `time`.
    public func start(of time: Timestamp) -> Timestamp {
        Timestamp(milliseconds: max(0, time.milliseconds) / milliseconds * milliseconds)
    }
}

/// The task statistics of one node process for one minute, or for 15 minutes after downsampling.
///
/// Rows are additive. A stopping process writes a row for its partial minute, and the next process writes another row
/// for the same minute.
public struct HistoryRow: Hashable, Sendable {
    /// The task type and queue that statistics refer to. An empty type refers to the queue itself: its waiting tasks
    /// and paused state.
    public struct Subject: Hashable, Comparable, Sendable {
        public var taskType: String
        public var queue: String

        public init(taskType: String, queue: String) {
            self.taskType = taskType
            self.queue = queue
        }

        /// The subject that collects all statistics beyond `Limits.historySubjects`. No real queue can have this name.
        public static let other = Subject(taskType: "(other)", queue: "(other)")

        public static func < (a: Subject, b: Subject) -> Bool { (a.taskType, a.queue) < (b.taskType, b.queue) }
    }

    public var at: Timestamp
    /// The minutes in which waiting tasks were counted, with one bit per minute of the hour.
    public var sampled: UInt64 = 0
    public private(set) var stats: [Subject: HistoryStats] = [:]  // Bound: `Limits.historySubjects`, plus `other`.
    public var errors = HistoryErrorCounts()

    public init(at: Timestamp) { self.at = at }

    public mutating func updateStats(_ subject: Subject, _ body: (inout HistoryStats) -> Void) {
        let hasCapacity = stats.count < Limits.historySubjects || stats[subject] != nil
        body(&stats[hasCapacity ? subject : .other, default: HistoryStats()])
    }

    /// Records that the row includes a sample of the waiting tasks for its minute.
    public mutating func markSampled() { sampled |= 1 << UInt64(max(0, at.milliseconds) / 60_000 % 60) }

    mutating func add(_ other: HistoryRow) {
        sampled |= other.sampled
        for (subject, more) in other.stats.sorted(by: { $0.key < $1.key }) { updateStats(subject) { $0.add(more) } }
        for error in other.errors.all { errors.add(error) }
    }
}

extension HistoryRow: Packable {
    public func pack(into packer: inout Packer) {
        packer.writeTimestamp(at)
        packer.writeVarint(sampled)
        packer.writeArray(stats.sorted { $0.key < $1.key }) { packer, cell in
            packer.writeSection { packer in
                packer.writeString(cell.key.taskType)
                packer.writeString(cell.key.queue)
                cell.value.pack(into: &packer)
            }
        }
        errors.pack(into: &packer)
    }

    public init(from unpacker: inout Unpacker) throws(UnpackError) { try self.init(from: &unpacker) { _ in true } }

    /// Decodes a row, skipping the statistics of subjects that `isWanted` rejects.
    init(from unpacker: inout Unpacker, only isWanted: (Subject) -> Bool) throws(UnpackError) {
        self.init(at: try unpacker.readTimestamp())
        sampled = try unpacker.readVarint()
        let cells = try unpacker.readArray { unpacker in
            try unpacker.readSection { unpacker -> (Subject, HistoryStats)? in
                let subject = Subject(taskType: try unpacker.readString(), queue: try unpacker.readString())
                return isWanted(subject) ? (subject, try HistoryStats(from: &unpacker)) : nil
            }
        }
        guard cells.count <= Limits.historySubjects + 1 else { throw UnpackError() }
        for case (let subject, let cell)? in cells { stats[subject] = cell }
        errors = try HistoryErrorCounts(from: &unpacker)
    }
}

extension Limits {
    /// The maximum number of distinct task type and queue pairs in one row.
    public static let historySubjects = 500
}
