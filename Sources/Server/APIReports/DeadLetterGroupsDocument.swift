public import ApusAPIModel
public import ApusPrimitives
public import ApusService
import ApusTaskLedger

/// Answer of `GET /api/dead-letters/groups`: the largest groups first.
public struct DeadLetterGroupsDocument: EncodedDocument {
    public var groups: [DeadLetterGroupDocument]
    /// Dead letters that were looked at, whether or not they fit.
    public var searched: Int
    /// Nodes that did not answer: their dead letters are in no group.
    public var missing: [String]

    public init(_ overview: DeadLetterOverview) {
        groups = overview.groups.groups.prefix(Limits.reportedDeadLetterGroups).map { DeadLetterGroupDocument($0) }
        searched = overview.groups.searched
        missing = overview.missing.map(\.rawValue)
    }
}

/// Dead letters that failed alike.
public struct DeadLetterGroupDocument: EncodedDocument {
    /// The type of their errors; nil: of many.
    public var error: String?
    /// With a `*` for each number, time, id and quotation; nil: they differ.
    public var message: String?
    public var count: Int
    public var queues: [String]
    public var taskTypes: [String]
    /// When they failed.
    public var newest: Timestamp
    public var oldest: Timestamp
    /// The newest of them.
    public var sample: TaskID

    enum CodingKeys: String, CodingKey {
        case error, message, count, queues
        case taskTypes = "task_types"
        case newest, oldest, sample
    }

    init(_ group: DeadLetterGroup) {
        error = group.signature.error
        message = group.signature.message
        count = group.count
        queues = group.queues.sorted()
        taskTypes = group.taskTypes.sorted()
        newest = group.newest
        oldest = group.oldest
        sample = group.sample
    }
}

extension Limits {
    /// Groups of dead letters in one answer.
    public static let reportedDeadLetterGroups = 100
}
