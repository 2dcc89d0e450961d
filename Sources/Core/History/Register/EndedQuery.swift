public import ApusPrimitives

/// Which lines of the register are wanted.
public struct EndedQuery: Hashable, Sendable {
    /// A case-insensitive substring of any text field, or a prefix or the last 8 digits of the task's or workflow's ID.
    public var text: String?
    /// A bit for the raw value of each status; 0: all.
    public var statuses: UInt64 = 0
    public var taskType: String?
    public var queue: String?
    public var labels: [EndedTask.Label] = []
    /// 1...`Limits.pageTasks`
    public var limit: Int
    /// Only lines before this one.
    public var before: EndedTask.Key?

    public init(text: String? = nil, limit: Int = 50) {
        self.text = text
        self.limit = limit
    }
}

extension EndedQuery: Packable {
    public func pack(into packer: inout Packer) {
        packer.size(limit - 1)
        packer.number(statuses)
        for text in [text, taskType, queue] { packer.optional(text) { $0.text($1) } }
        packer.list(labels) { packer, label in
            packer.text(label.key)
            packer.text(label.value)
        }
        packer.optional(before) { $1.pack(into: &$0) }
    }

    public init(from unpacker: inout Unpacker) throws(Garbled) {
        limit = try unpacker.size(upTo: Limits.pageTasks - 1) + 1
        statuses = try unpacker.number()
        text = try unpacker.optional { try $0.text() }
        taskType = try unpacker.optional { try $0.text() }
        queue = try unpacker.optional { try $0.text() }
        labels = try unpacker.list { EndedTask.Label(key: try $0.text(), value: try $0.text()) }
        before = try unpacker.optional { try EndedTask.Key(from: &$0) }
        // A filter of a later version must not be skipped: everything would fit it.
        guard unpacker.isAtEnd, labels.count <= Limits.metadataEntries else { throw Garbled() }
    }
}

/// The newest lines that fit a query: of one node, or of all.
public struct EndedPage: Hashable, Sendable {
    /// The newest first.
    public var tasks: [EndedTask] = []
    /// All that fits from this key on is in the page; nil: there is nothing before it.
    public var next: EndedTask.Key?
    /// When the oldest line ended; nil: there is none.
    public var knownSince: Timestamp?

    public init() {}

    /// A page has only what all nodes have searched, and each line once.
    public init(merging pages: [EndedPage], limit: Int) {
        let horizon = pages.compactMap(\.next).max()
        next = horizon
        knownSince = pages.compactMap(\.knownSince).min()
        tasks = pages.flatMap(\.tasks).filter { task in horizon.map { task.key >= $0 } ?? true }
        cut(to: limit)
    }

    /// Sorts, and keeps the newest line of each task.
    mutating func cut(to limit: Int) {
        var seen: Set<TaskID> = []
        tasks = tasks.sorted { ($0.key, $0.run) > ($1.key, $1.run) }.filter { seen.insert($0.key.id).inserted }
        guard tasks.count > limit else { return }
        tasks.removeLast(tasks.count - limit)
        next = tasks.last?.key
    }
}

extension EndedPage: Packable {
    public func pack(into packer: inout Packer) {
        packer.list(tasks) { $1.pack(into: &$0) }
        packer.optional(next) { $1.pack(into: &$0) }
        packer.optional(knownSince) { $0.time($1) }
    }

    public init(from unpacker: inout Unpacker) throws(Garbled) {
        tasks = try unpacker.list { try EndedTask(from: &$0) }
        next = try unpacker.optional { try EndedTask.Key(from: &$0) }
        knownSince = try unpacker.optional { try $0.time() }
    }
}
