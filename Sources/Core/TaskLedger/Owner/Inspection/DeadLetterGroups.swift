public import ApusPrimitives

/// Dead letters that failed alike.
public struct DeadLetterGroup: Hashable, Sendable {
    /// What they have in common.
    public struct Signature: Hashable, Comparable, Sendable {
        /// The type of their errors; nil: they are of many types.
        public var error: String?
        /// The pattern of their causes; nil: these differ.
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
    /// Up to `Limits.namesOfGroup` of them.
    public var queues: Set<String>  // Bound: `Limits.namesOfGroup`.
    public var taskTypes: Set<String>  // Bound: `Limits.namesOfGroup`.
    /// When they failed.
    public var newest: Timestamp
    public var oldest: Timestamp
    /// The newest of them.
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
        queues.insertUpToLimit(from: other.queues)
        taskTypes.insertUpToLimit(from: other.taskTypes)
        oldest = min(oldest, other.oldest)
        guard (other.newest, other.sample) > (newest, sample) else { return }
        newest = other.newest
        sample = other.sample
    }
}

/// Dead letters by what they have in common, and how many there were to look at.
///
/// An owner keeps so many groups apart that an answer has room for them. It puts others together by the type of their error alone,
/// and at last all in one: none is left out.
public struct DeadLetterGroups: Hashable, Sendable {
    private var bySignature: [DeadLetterGroup.Signature: DeadLetterGroup] = [:]  // Bound: twice its limit.
    /// Dead letters that were looked at, whether or not they fit.
    public var searched = 0

    public init() {}

    public init(_ groups: [DeadLetterGroup], searched: Int) {
        self.searched = searched
        for group in groups { add(group) }
    }

    /// The largest first.
    public var groups: [DeadLetterGroup] {
        bySignature.values.sorted { ($1.count, $0.signature) < ($0.count, $1.signature) }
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
                sample: record.id), keeping: Limits.deadLetterGroups)
    }

    private mutating func add(_ group: DeadLetterGroup, keeping limit: Int = Int.max / 2) {
        var group = group
        if bySignature[group.signature] == nil, bySignature.count >= limit {
            group.signature.message = nil
            if bySignature[group.signature] == nil, bySignature.count >= 2 * limit { group.signature.error = nil }
        }
        if bySignature[group.signature]?.add(group) == nil { bySignature[group.signature] = group }
    }
}

/// A walk through the dead letters, which takes several steps.
public struct DeadLetterGroupScan: Sendable {
    public fileprivate(set) var groups = DeadLetterGroups()
    public fileprivate(set) var isComplete = false
    fileprivate var cursor = DeadLetterCursor()

    public init() {}
}

extension TaskOwner {
    /// Goes on with a walk: to be called until it is over.
    public func groupDeadLetters(_ scan: inout DeadLetterGroupScan, where matches: (TaskRecord) -> Bool) {
        var (cursor, groups) = (scan.cursor, scan.groups)
        scan.isComplete = scanDeadLetters(&cursor) { record in
            groups.searched += 1
            if matches(record) { groups.add(record) }
        }
        (scan.cursor, scan.groups) = (cursor, groups)
    }
}

extension Limits {
    /// Groups of dead letters whose messages are kept apart.
    public static let deadLetterGroups = 500
    /// Queues, and types of tasks, that are named of a group.
    public static let namesPerGroup = 20
}
