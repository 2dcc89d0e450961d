public import ApusPrimitives

/// The number of failed attempts for one error group in one queue.
public struct HistoryErrorCount: Hashable, Sendable {
    public var group: UInt32
    public var subject: HistoryRow.Subject
    /// The cause of the first error that was counted in this group.
    public var cause: String
    public var count: UInt64
    public var first: Timestamp
    public var last: Timestamp

    public init(group: UInt32, subject: HistoryRow.Subject, cause: String, count: UInt64 = 1, at: Timestamp) {
        self.group = group
        self.subject = subject
        self.cause = cause
        self.count = count
        (first, last) = (at, at)
    }
}

/// Counts errors by group and queue. Only the `Limits.historyErrors` most frequent entries are stored or reported.
public struct HistoryErrorCounts: Hashable, Sendable {
    private struct Key: Hashable {
        var group: UInt32
        var queue: String
    }

    private var errors: [Key: HistoryErrorCount] = [:]  // Bound: `Limits.countedErrors`.

    public init() {}

    public mutating func add(_ error: HistoryErrorCount) {
        let key = Key(group: error.group, queue: error.subject.queue)
        guard var known = errors[key] else {
            // Evicts the less frequent half, so that errors that first appear later are still counted.
            if errors.count >= Limits.countedErrors {
                for rare in all.dropFirst(Limits.countedErrors / 2) {
                    errors[Key(group: rare.group, queue: rare.subject.queue)] = nil
                }
            }
            errors[key] = error
            return
        }
        known.count &+= error.count
        known.first = min(known.first, error.first)
        known.last = max(known.last, error.last)
        errors[key] = known
    }

    /// All entries, most frequent first.
    var all: [HistoryErrorCount] {
        errors.values.sorted { ($1.count, $0.group, $0.subject.queue) < ($0.count, $1.group, $1.subject.queue) }
    }

    public var mostFrequent: [HistoryErrorCount] { Array(all.prefix(Limits.historyErrors)) }
}

extension HistoryErrorCounts: Packable {
    public func pack(into packer: inout Packer) {
        packer.writeArray(mostFrequent) { packer, error in
            packer.writeSection { packer in
                packer.writeVarint(UInt64(error.group))
                packer.writeString(error.subject.taskType)
                packer.writeString(error.subject.queue)
                packer.writeString(error.cause)
                packer.writeVarint(error.count)
                packer.writeTimestamp(error.first)
                packer.writeTimestamp(error.last)
            }
        }
    }

    public init(from unpacker: inout Unpacker) throws(UnpackError) {
        let found = try unpacker.readArray { unpacker in
            try unpacker.readSection { unpacker in
                var error = HistoryErrorCount(
                    group: UInt32(truncatingIfNeeded: try unpacker.readVarint()),
                    subject: HistoryRow.Subject(taskType: try unpacker.readString(), queue: try unpacker.readString()),
                    cause: try unpacker.readString(), count: try unpacker.readVarint(), at: try unpacker.readTimestamp()
                )
                error.last = try unpacker.readTimestamp()
                return error
            }
        }
        guard found.count <= Limits.historyErrors else { throw UnpackError() }
        for error in found { add(error) }
    }
}

extension Limits {
    /// The maximum number of error groups in one history row or one response.
    public static let historyErrors = 50
    /// The maximum number of error groups that are counted in order to find the most frequent ones.
    static let countedErrors = 1000
}
