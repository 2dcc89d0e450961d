public import ApusPrimitives

/// A group of dead letters with similar errors.
public struct DeadLetterGroup: Hashable, Sendable {
    /// The error type and message pattern that the dead letters of a group share.
    public struct Signature: Hashable, Comparable, Sendable {
        /// The error type, or nil if the group combines several types.
        public var error: String?
        /// The error message with its variable parts replaced by `*`, or nil if the group combines several such
        /// patterns.
        public var message: String?

        public init(error: String?, message: String?) {
            self.error = error
            self.message = message
        }

        public static func < (a: Signature, b: Signature) -> Bool {
            (a.error ?? "", a.message ?? "") < (b.error ?? "", b.message ?? "")
        }
    }

    public var signature: Signature
    public var count: Int
    /// The queues of the group's dead letters, at most `Limits.namesPerGroup`.
    public var queues: Set<String>  // Bound: at most `Limits.namesPerGroup` entries.
    public var taskTypes: Set<String>  // Bound: at most `Limits.namesPerGroup` entries.
    /// When the newest dead letter failed.
    public var newest: Timestamp
    public var oldest: Timestamp
    /// The newest dead letter of the group.
    public var sample: TaskID

    public init(
        _ signature: Signature, count: Int, queues: Set<String>, taskTypes: Set<String>, newest: Timestamp,
        oldest: Timestamp, sample: TaskID
    ) {
        self.signature = signature
        self.count = count
        self.queues = queues
        self.taskTypes = taskTypes
        self.newest = newest
        self.oldest = oldest
        self.sample = sample
    }

    fileprivate mutating func add(_ other: DeadLetterGroup) {
        count += other.count
        queues.insertUpToGroupNameLimit(from: other.queues)
        taskTypes.insertUpToGroupNameLimit(from: other.taskTypes)
        oldest = min(oldest, other.oldest)
        guard (other.newest, other.sample) > (newest, sample) else { return }
        newest = other.newest
        sample = other.sample
    }
}

/// Dead letters grouped by error signature, with the number of dead letters that were scanned.
///
/// An owner keeps only as many groups as fit in a response. It merges further groups by error type alone, and finally
/// into one group, so that every dead letter is counted.
public struct DeadLetterGroups: Hashable, Sendable {
    /// Bound: about twice `Limits.deadLetterGroups` entries per owner.
    private var bySignature: [DeadLetterGroup.Signature: DeadLetterGroup] = [:]
    /// The number of dead letters that were scanned, whether or not they matched.
    public var searched = 0

    public init() {}

    public init(_ groups: [DeadLetterGroup], searched: Int) {
        self.searched = searched
        for group in groups { add(group) }
    }

    /// The groups, largest first.
    public var groups: [DeadLetterGroup] {
        bySignature.values.indexSorted { ($1.count, $0.signature) < ($0.count, $1.signature) }
    }

    public mutating func add(_ others: DeadLetterGroups) {
        searched += others.searched
        for group in others.bySignature.values { add(group) }
    }

    mutating func add(_ record: TaskRecord) {
        let failure = record.failure
        let at = record.finishedAt ?? record.id.createdAt
        add(
            DeadLetterGroup(
                DeadLetterGroup.Signature(
                    error: failure?.type ?? "unknown", message: failure.map { ErrorCause(of: $0).pattern } ?? ""),
                count: 1, queues: [record.spec.queue], taskTypes: [record.spec.type], newest: at, oldest: at,
                sample: record.id), maxGroups: Limits.deadLetterGroups)
    }

    private mutating func add(_ group: DeadLetterGroup, maxGroups limit: Int = Int.max / 2) {
        var group = group
        if bySignature[group.signature] == nil, bySignature.count >= limit {
            group.signature.message = nil
            if bySignature[group.signature] == nil, bySignature.count >= 2 * limit { group.signature.error = nil }
        }
        if bySignature[group.signature]?.add(group) == nil { bySignature[group.signature] = group }
    }
}

/// The state of a scan that groups dead letters in batches, across several turns of the event loop.
public struct DeadLetterGroupScan: Sendable {
    public fileprivate(set) var groups = DeadLetterGroups()
    public fileprivate(set) var isComplete = false
    fileprivate var cursor = DeadLetterCursor()

    public init() {}
}

extension LedgerInspector {
    /// Adds the next batch of matching dead letters to the scan's groups. Call this repeatedly until `scan.isComplete`
    /// is true.
    public func advanceDeadLetterGroupScan(_ scan: inout DeadLetterGroupScan, where matches: (TaskRecord) -> Bool) {
        var (cursor, groups) = (scan.cursor, scan.groups)
        scan.isComplete = visitNextDeadLetters(from: &cursor) { record in
            groups.searched += 1
            if matches(record) { groups.add(record) }
        }
        (scan.cursor, scan.groups) = (cursor, groups)
    }
}

extension Limits {
    /// The maximum number of dead letter groups with distinct message patterns.
    public static let deadLetterGroups = 500
    /// The maximum number of queues, and of task types, that a group lists.
    public static let namesPerGroup = 20
}
