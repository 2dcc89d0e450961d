public import ApusPrimitives
public import ApusService
public import ApusTaskLedger

/// The response body of `GET /api/dead-letters/groups`, with the largest groups first.
public struct DeadLetterGroupsDocument: ResponseDocument {
    @Field("groups", "The \(Limits.reportedDeadLetterGroups) largest groups, largest first.")
    public var groups: [DeadLetterGroupDocument]
    @Field("searched", "The number of dead letters examined, including those that did not match.")
    public var searched: Int
    @Field("missing", schema: Schemas.missing) public var missing: [String]

    public init() {}

    public init(_ result: ClusterResult<DeadLetterGroups>) {
        groups = result.value.groups.prefix(Limits.reportedDeadLetterGroups).map { DeadLetterGroupDocument($0) }
        searched = result.value.searched
        missing = result.missing.map(\.rawValue)
    }
}

/// A group of dead letters with similar errors.
public struct DeadLetterGroupDocument: ResponseDocument {
    @Field("error", "The error type. Null if the group has several types.") public var error: String?
    @Field(
        "message",
        "The message, with * for each number, time, ID and quoted string. "
            + "Null if the messages differ. Pass it as `error` to select this group.")
    public var message: String?
    @Field("count") public var count: Int
    @Field("queues", "Up to \(Limits.namesPerGroup) of the affected queues.") public var queues: [String]
    @Field("task_types", "Up to \(Limits.namesPerGroup) of the affected task types.") public var taskTypes: [String]
    @Field("newest", "The time of the most recent failure.") public var newest: Timestamp
    @Field("oldest") public var oldest: Timestamp
    @Field("sample", "The ID of the newest task in the group.") public var sample: TaskID

    public init() {}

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
