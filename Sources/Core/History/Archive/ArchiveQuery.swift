public import ApusPrimitives

/// A search of the archive of finished tasks.
public struct ArchiveQuery: Hashable, Sendable {
    /// The text to search for, or nil to match every entry. It matches a case-insensitive substring of any text field,
    /// and the start or the last 8 digits of the task's or workflow's ID.
    public var text: String?
    /// The task statuses to match, as a bit mask: bit N selects the status with raw value N. 0 matches all statuses.
    public var statuses: UInt64 = 0
    public var taskType: String?
    public var queue: String?
    public var labels: [ArchiveEntry.Label] = []
    /// The page size: 1...`Limits.pageTasks`.
    public var limit: Int
    /// The pagination cursor: only entries with a lower key match. Nil for the first page.
    public var before: ArchiveEntry.Key?

    public init(text: String? = nil, limit: Int = 50) {
        self.text = text
        self.limit = limit
    }
}

extension ArchiveQuery: Packable {
    public func pack(into writer: inout ByteWriter) {
        writer.writeSize(limit - 1)
        writer.writeVarint(statuses)
        for text in [text, taskType, queue] { writer.writeOptional(text) { $0.writePackedText($1) } }
        writer.writeArray(labels) { writer, label in
            writer.writePackedText(label.key)
            writer.writePackedText(label.value)
        }
        writer.writeOptional(before) { $1.pack(into: &$0) }
    }

    public init(from reader: inout ByteReader) throws(WireError) {
        limit = try reader.readSize(upTo: Limits.pageTasks - 1) + 1
        statuses = try reader.readVarint()
        text = try reader.readOptionalPackedText()
        taskType = try reader.readOptionalPackedText()
        queue = try reader.readOptionalPackedText()
        labels = try reader.readLabels()
        before = try reader.readOptionalPacked(ArchiveEntry.Key.self)
        // Reject trailing bytes, which would be filters that a later release added. Ignoring such a filter would return
        // entries that do not match the query.
        guard reader.remaining == 0 else { throw .trailingBytes(reader.remaining) }
    }
}

/// A page of the newest archive entries that match a query, from one node or from the whole cluster.
public struct ArchivePage: Hashable, Sendable {
    /// The matching entries, newest first.
    public var tasks: [ArchiveEntry] = []
    /// The cursor for the next page. This page contains all matches at or above this key. Nil if there are no older
    /// entries.
    public var next: ArchiveEntry.Key?
    /// The finish time of the oldest archived task. Nil if the archive is empty.
    public var knownSince: Timestamp?

    public init() {}

    /// Merges the pages of several nodes, and removes duplicates. Each node has searched back only as far as its `next`
    /// cursor. Entries older than the newest of those cursors are left for the following page, because some node has
    /// not searched that far back yet.
    public init(merging pages: [ArchivePage], limit: Int) {
        let horizon = pages.compactMap(\.next).max()
        next = horizon
        knownSince = pages.compactMap(\.knownSince).min()
        tasks = pages.flatMap(\.tasks).filter { task in horizon.map { task.key >= $0 } ?? true }
        sortAndTruncate(to: limit)
    }

    /// Sorts the entries newest first, keeps the newest entry of each task, and truncates the page to `limit` entries.
    mutating func sortAndTruncate(to limit: Int) {
        var seen: Set<TaskID> = []
        tasks = tasks.indexSorted { ($0.key, $0.run) > ($1.key, $1.run) }.filter { seen.insert($0.key.id).inserted }
        guard tasks.count > limit else { return }
        tasks.removeLast(tasks.count - limit)
        next = tasks.last?.key
    }
}

extension ArchivePage: Packable {
    public func pack(into writer: inout ByteWriter) {
        writer.writeArray(tasks) { $1.pack(into: &$0) }
        writer.writeOptional(next) { $1.pack(into: &$0) }
        writer.writeOptional(knownSince) { $0.writeTimestamp($1) }
    }

    public init(from reader: inout ByteReader) throws(WireError) {
        tasks = try reader.readPackedArray(of: ArchiveEntry.self)
        next = try reader.readOptionalPacked(ArchiveEntry.Key.self)
        knownSince = try reader.readOptionalTimestamp()
    }
}
