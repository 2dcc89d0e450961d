public import ApusPrimitives

/// The number of failed attempts in one queue whose errors belong to the same group of similar errors.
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

    private var errors: [Key: HistoryErrorCount] = [:]  // Bound: at most `Limits.countedErrors` entries.

    public init() {}

    public mutating func add(_ error: HistoryErrorCount) {
        let key = Key(group: error.group, queue: error.subject.queue)
        guard var known = errors[key] else {
            // If the table is full, evict the less frequent half of its entries, so that new kinds of errors can still
            // be counted.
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
        errors.values.indexSorted { ($1.count, $0.group, $0.subject.queue) < ($0.count, $1.group, $1.subject.queue) }
    }

    public var mostFrequent: [HistoryErrorCount] { Array(all.prefix(Limits.historyErrors)) }
}

extension HistoryErrorCounts: Packable {
    public func pack(into writer: inout ByteWriter) {
        writer.writeArrayOfSections(mostFrequent) { writer, error in
            writer.writeVarint(UInt64(error.group))
            writer.writePackedText(error.subject.taskType)
            writer.writePackedText(error.subject.queue)
            writer.writePackedText(error.cause)
            writer.writeVarint(error.count)
            writer.writeTimestamp(error.first)
            writer.writeTimestamp(error.last)
        }
    }

    public init(from reader: inout ByteReader) throws(WireError) {
        let found = try reader.readArrayOfSections(upTo: Limits.historyErrors, fieldName: "error groups") {
            reader throws(WireError) in
            var error = HistoryErrorCount(
                group: UInt32(truncatingIfNeeded: try reader.readVarint()),
                subject: HistoryRow.Subject(taskType: try reader.readPackedText(), queue: try reader.readPackedText()),
                cause: try reader.readPackedText(), count: try reader.readVarint(), at: try reader.readTimestamp()
            )
            error.last = try reader.readTimestamp()
            return error
        }
        for error in found { add(error) }
    }
}

extension Limits {
    /// The maximum number of error groups in one history row or one response.
    public static let historyErrors = 50
    /// The maximum number of error groups that are counted in order to find the most frequent ones.
    static let countedErrors = 1000
}
