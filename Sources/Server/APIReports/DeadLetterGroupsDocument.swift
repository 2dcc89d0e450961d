public import ApusAPIModel
public import ApusPrimitives
public import ApusService
import ApusTaskLedger

/// The response body of `GET /api/dead-letters/groups`, with the largest groups first.
public struct DeadLetterGroupsDocument: EncodedDocument {
    public var groups: [DeadLetterGroupDocument]
    /// The number of dead letters examined, including those that did not match.
    public var searched: Int
    /// Nodes that did not respond. Their dead letters are not counted.
    public var missing: [String]

    public init(_ overview: DeadLetterOverview) {
        groups = overview.groups.groups.prefix(Limits.reportedDeadLetterGroups).map { DeadLetterGroupDocument($0) }
        searched = overview.groups.searched
        missing = overview.missing.map(\.rawValue)
    }
}

/// A group of dead letters with similar errors.
public struct DeadLetterGroupDocument: EncodedDocument {
    /// The error type. Nil if the group has several types.
    public var error: String?
    /// The error message, with `*` for each number, time, ID and quoted string. Nil if the messages differ.
    public var message: String?
    public var count: Int
    public var queues: [String]
    public var taskTypes: [String]
    /// The time of the most recent failure in the group.
    public var newest: Timestamp
    public var oldest: Timestamp
    /// The ID of the newest dead letter in the group.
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
    /// The maximum number of dead-letter groups in one response.
    public static let reportedDeadLetterGroups = 100
}
