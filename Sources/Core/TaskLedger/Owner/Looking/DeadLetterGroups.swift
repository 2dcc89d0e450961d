public import ApusPrimitives

/// Dead letters that failed alike.
public struct DeadLetterGroup: Hashable, Sendable {
    /// What they have in common.
    public struct Likeness: Hashable, Comparable, Sendable {
        /// The type of their errors; nil: they are of many types.
        public var error: String?
        /// The pattern of their causes; nil: these differ.
        public var message: String?

        public init(error: String?, message: String?) {
            self.error = error
            self.message = message
        }

        public static func < (a: Likeness, b: Likeness) -> Bool {
            (a.error ?? "", a.message ?? "") < (b.error ?? "", b.message ?? "")
        }
    }

    public var likeness: Likeness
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
        _ likeness: Likeness, count: Int, queues: Set<String>, taskTypes: Set<String>, newest: Timestamp,
        oldest: Timestamp, sample: TaskID
    ) {
        self.likeness = likeness
        self.count = count
        self.queues = queues
        self.taskTypes = taskTypes
        self.newest = newest
        self.oldest = oldest
        self.sample = sample
    }

    fileprivate mutating func add(_ other: DeadLetterGroup) {
        count += other.count
        queues.takeSome(of: other.queues)
        taskTypes.takeSome(of: other.taskTypes)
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
    private var byLikeness: [DeadLetterGroup.Likeness: DeadLetterGroup] = [:]  // Bound: twice its limit.
    /// Dead letters that were looked at, whether or not they fit.
    public var searched = 0

    public init() {}

    public init(_ groups: [DeadLetterGroup], searched: Int) {
        self.searched = searched
        for group in groups { add(group) }
    }

    /// The largest first.
    public var groups: [DeadLetterGroup] {
        byLikeness.values.sorted { ($1.count, $0.likeness) < ($0.count, $1.likeness) }
    }

    public mutating func add(_ others: DeadLetterGroups) {
        searched += others.searched
        for group in others.byLikeness.values { add(group) }
    }

    mutating func add(_ record: TaskRecord) {
        let failure = record.failure
        let at = record.finishedAt ?? record.id.createdAt
        add(
            DeadLetterGroup(
                DeadLetterGroup.Likeness(
                    error: failure?.type ?? "unknown", message: failure.map { ErrorCause(of: $0).pattern } ?? ""),
                count: 1, queues: [record.spec.queue], taskTypes: [record.spec.type], newest: at, oldest: at,
                sample: record.id), keeping: Limits.letterGroups)
    }

    private mutating func add(_ group: DeadLetterGroup, keeping limit: Int = Int.max / 2) {
        var group = group
        if byLikeness[group.likeness] == nil, byLikeness.count >= limit {
            group.likeness.message = nil
            if byLikeness[group.likeness] == nil, byLikeness.count >= 2 * limit { group.likeness.error = nil }
        }
        if byLikeness[group.likeness]?.add(group) == nil { byLikeness[group.likeness] = group }
    }
}

/// A walk through the dead letters, which takes several steps.
public struct DeadLetterWalk: Sendable {
    public fileprivate(set) var groups = DeadLetterGroups()
    public fileprivate(set) var isOver = false
    fileprivate var place = DeadLetterPlace()

    public init() {}
}

extension TaskOwner {
    /// Goes on with a walk: to be called until it is over.
    public func groupLetters(_ walk: inout DeadLetterWalk, where fits: (TaskRecord) -> Bool) {
        var (place, groups) = (walk.place, walk.groups)
        walk.isOver = walkLetters(&place) { record in
            groups.searched += 1
            if fits(record) { groups.add(record) }
        }
        (walk.place, walk.groups) = (place, groups)
    }
}

extension Limits {
    /// Groups of dead letters whose messages are kept apart.
    public static let letterGroups = 500
    /// Queues, and types of tasks, that are named of a group.
    public static let namesOfGroup = 20
}
