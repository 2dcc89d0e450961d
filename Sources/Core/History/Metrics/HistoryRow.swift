public import ApusPrimitives

/// How long a row of the history is, in seconds. Each step divides an hour.
public enum HistoryStep: Int64, CaseIterable, Sendable {
    case minute = 60
    case quarter = 900
    case hour = 3600

    public var milliseconds: Int64 { rawValue * 1000 }

    /// The begin of the step that has this time.
    public func start(of time: Timestamp) -> Timestamp {
        Timestamp(milliseconds: max(0, time.milliseconds) / milliseconds * milliseconds)
    }
}

/// What the tasks of one process of a node did in a minute, or in a quarter of an hour.
///
/// Rows add up. A process that stops writes the row of the minute that it has begun, and the next process another one.
public struct HistoryRow: Hashable, Sendable {
    /// The tasks of one type in one queue. With an empty type it is the queue itself: what waits, and whether it is paused.
    public struct Subject: Hashable, Comparable, Sendable {
        public var taskType: String
        public var queue: String

        public init(taskType: String, queue: String) {
            self.taskType = taskType
            self.queue = queue
        }

        /// All beyond `Limits.pastSubjects`. No queue has this name.
        public static let other = Subject(taskType: "(other)", queue: "(other)")

        public static func < (a: Subject, b: Subject) -> Bool { (a.taskType, a.queue) < (b.taskType, b.queue) }
    }

    public var at: Timestamp
    /// The minutes in which waiting tasks were counted: a bit for each minute of the hour.
    public var sampled: UInt64 = 0
    public private(set) var stats: [Subject: HistoryStats] = [:]  // Bound: `Limits.pastSubjects`, and `other`.
    public var errors = HistoryErrorCounts()

    public init(at: Timestamp) { self.at = at }

    public mutating func updateStats(_ subject: Subject, _ body: (inout HistoryStats) -> Void) {
        let hasCapacity = stats.count < Limits.historySubjects || stats[subject] != nil
        body(&stats[hasCapacity ? subject : .other, default: HistoryStats()])
    }

    /// The waiting tasks of the row's minute are in it.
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

    /// Figures of other subjects are not even read.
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
    /// Pairs of a type and a queue that a row tells apart.
    public static let historySubjects = 500
}
