public import ApusPrimitives

/// A search of the archive of finished tasks.
public struct ArchiveQuery: Hashable, Sendable {
    /// A case-insensitive substring of any text field, or a prefix or the last 8 digits of the task's or workflow's ID.
    public var text: String?
    /// The statuses to match, with one bit per raw value. 0 matches all statuses.
    public var statuses: UInt64 = 0
    public var taskType: String?
    public var queue: String?
    public var labels: [ArchiveEntry.Label] = []
    /// The page size: 1...`Limits.pageTasks`.
    public var limit: Int
    /// The pagination cursor. Only entries with a lower key match.
    public var before: ArchiveEntry.Key?

    public init(text: String? = nil, limit: Int = 50) {
        self.text = text
        self.limit = limit
    }
}

extension ArchiveQuery: Packable {
    public func pack(into packer: inout Packer) {
        packer.writeSize(limit - 1)
        packer.writeVarint(statuses)
        for text in [text, taskType, queue] { packer.writeOptional(text) { $0.writeString($1) } }
        packer.writeArray(labels) { packer, label in
            packer.writeString(label.key)
            packer.writeString(label.value)
        }
        packer.writeOptional(before) { $1.pack(into: &$0) }
    }

    public init(from unpacker: inout Unpacker) throws(UnpackError) {
        limit = try unpacker.readSize(upTo: Limits.pageTasks - 1) + 1
        statuses = try unpacker.readVarint()
        text = try unpacker.readOptional { try $0.readString() }
        taskType = try unpacker.readOptional { try $0.readString() }
        queue = try unpacker.readOptional { try $0.readString() }
        labels = try unpacker.readArray { ArchiveEntry.Label(key: try $0.readString(), value: try $0.readString()) }
        before = try unpacker.readOptional { try ArchiveEntry.Key(from: &$0) }
        // Rejects unknown trailing filters from a later release. Ignoring a filter would return entries that do not
        // match.
        guard unpacker.isAtEnd, labels.count <= Limits.metadataEntries else { throw UnpackError() }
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

    /// Merges the pages of several nodes. Keeps only the key range that all nodes have searched, and removes
    /// duplicates.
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
        tasks = tasks.sorted { ($0.key, $0.run) > ($1.key, $1.run) }.filter { seen.insert($0.key.id).inserted }
        guard tasks.count > limit else { return }
        tasks.removeLast(tasks.count - limit)
        next = tasks.last?.key
    }
}

extension ArchivePage: Packable {
    public func pack(into packer: inout Packer) {
        packer.writeArray(tasks) { $1.pack(into: &$0) }
        packer.writeOptional(next) { $1.pack(into: &$0) }
        packer.writeOptional(knownSince) { $0.writeTimestamp($1) }
    }

    public init(from unpacker: inout Unpacker) throws(UnpackError) {
        tasks = try unpacker.readArray { try ArchiveEntry(from: &$0) }
        next = try unpacker.readOptional { try ArchiveEntry.Key(from: &$0) }
        knownSince = try unpacker.readOptional { try $0.readTimestamp() }
    }
}
