public import ApusPrimitives
public import ApusTaskLedger

/// The filters and the page position for listing tasks.
///
/// A flat record that mirrors the wire message, with one property per encoded field. Most fields are independent
/// filters.
public struct ListRequest: Hashable, Sendable {
    /// A bit mask of the task statuses to match, in which bit n stands for the status with raw value n. 0 matches all
    /// statuses.
    public var statuses: UInt8
    public var queue: String?
    public var taskType: String?
    /// Matches only tasks that finished at least this long ago. Nil disables this filter.
    public var age: Duration?
    /// Matches only tasks whose last failure has this type, or has a message that contains this text. Nil disables this
    /// filter.
    public var error: String?
    public var before: TaskID?
    public var limit: UInt32
    /// Whether to list workflows instead of tasks.
    public var listsWorkflows: Bool
    /// Matches only tasks that this schedule created. Nil disables this filter.
    public var schedule: String?
    /// Matches only tasks whose metadata contains all of these labels.
    public var labels: [TaskSpec.Label] = []
    /// Matches only tasks that were created at or after this time. Nil disables this filter.
    public var since: Timestamp?
    /// The maximum number of tasks to examine. Nil means no limit.
    public var budget: UInt32?
    /// Matches only tasks that contain this text (see `TextSearch`). Nil disables this filter.
    public var text: String?
    /// Whether the search for `text` includes payloads.
    public var readsPayloads = false
    /// Matches only these tasks, which are looked up by ID. Empty matches all tasks.
    public var ids: [TaskID] = []
    /// Matches only tasks that are waiting for this reason. Nil disables this filter.
    public var waiting: WaitReason?
    /// The combinations of queue and task type that no node or worker can run. The `waiting` filter needs them to
    /// determine why a task waits. The caller supplies them, because a single owner does not know all executors.
    public var unserved: Set<TaskKind> = []  // Bound: at most `Limits.unservedKinds` entries.
    /// Matches only tasks of this workflow. Nil disables this filter.
    public var workflow: TaskID?
    /// Matches only tasks whose last error belongs to this error group. Nil disables this filter.
    public var group: ErrorGroupID?
    /// Filters the workflows that deliver a published topic message. True lists only those workflows, false excludes
    /// them, and nil lists all workflows. Applies only when listing workflows.
    public var listsMessages: Bool?
    /// The ID of a bulk retry of dead letters, which clients use to query the retry's outcome later. If `ids` is also
    /// set, the owner counts those tasks as part of the bulk retry. Nil if the request is not about a bulk retry.
    public var retry: UInt64?
    /// Matches only tasks that finished at or after this time. Nil disables this filter.
    public var endedSince: Timestamp?
    /// Matches only tasks that finished before this time. Nil disables this filter.
    public var endedBefore: Timestamp?
    /// Matches only tasks with exactly this key. Nil disables this filter.
    public var fairnessKey: String?
    public var orderingKey: String?
    /// For a bulk change of dead letters, whether to only count them. It is here because these fields end that message.
    public var isDryRun = false
    public var orderedTasks = OrderedDeadLetters.Handling.included

    public init(
        statuses: UInt8, queue: String?, taskType: String?, age: Duration? = nil, error: String? = nil,
        before: TaskID?, limit: UInt32, listsWorkflows: Bool = false, schedule: String? = nil
    ) {
        self.statuses = statuses
        self.queue = queue
        self.taskType = taskType
        self.age = age
        self.error = error
        self.before = before
        self.limit = limit
        self.listsWorkflows = listsWorkflows
        self.schedule = schedule
    }
}

extension Codec {
    /// Each filter is essential, so a node that does not know it rejects the request instead of ignoring the filter.
    public static var listRequest: Codec<ListRequest> {
        .record {
            var request = try ListRequest(
                statuses: $0.next(\.statuses, .uint8), queue: $0.next(\.queue, .queue.optional),
                taskType: $0.next(\.taskType, .taskType.optional), age: $0.next(\.age, .duration.optional),
                error: $0.next(\.error, .string(upTo: Limits.errorFilterBytes, "error").optional),
                before: $0.next(\.before, .taskID.optional), limit: $0.next(\.limit, .uint32),
                listsWorkflows: $0.next(\.listsWorkflows, .bool), schedule: $0.next(\.schedule, .scheduleName))
            request.labels = try $0.field(1, \.labels, .labels, default: [], isEssential: true)
            request.since = try $0.field(2, \.since, .timestamp, isEssential: true)
            request.budget = try $0.field(3, \.budget, .uint32)
            if let search = try $0.field(4, \.textFilter, .textFilter, isEssential: true) {
                (request.text, request.readsPayloads) = search
            }
            request.ids = try $0.field(
                5, \.ids, .taskID.array(upTo: Limits.listedIDs, "ids"), default: [], isEssential: true)
            if let wait = try $0.field(6, \.waitFilter, .waitFilter, isEssential: true) {
                (request.waiting, request.unserved) = wait
            }
            request.workflow = try $0.field(7, \.workflow, .taskID, isEssential: true)
            request.group = try $0.field(8, \.group, .errorGroupID, isEssential: true)
            request.listsMessages = try $0.field(9, \.listsMessages, .bool, isEssential: true)
            request.retry = try $0.field(10, \.retry, .uint64)
            request.endedSince = try $0.field(11, \.endedSince, .timestamp, isEssential: true)
            request.endedBefore = try $0.field(12, \.endedBefore, .timestamp, isEssential: true)
            let key = string(upTo: Limits.keyBytes, "key")
            request.fairnessKey = try $0.field(13, \.fairnessKey, key, isEssential: true)
            request.orderingKey = try $0.field(14, \.orderingKey, key, isEssential: true)
            request.isDryRun = try $0.field(15, \.isDryRun, .bool, default: false, isEssential: true)
            request.orderedTasks = try $0.field(
                16, \.orderedTasks, bool.map({ $0 ? .only : .deferred }, encoding: { $0 == .only }), default: .included)
            return request
        }
    }

    public static var scheduleName: Codec<String?> {
        settingName("schedule").optional
    }

    private static var labels: Codec<[TaskSpec.Label]> { .init({ $0.writeLabels($1) }, { try $0.readLabels() }) }

    private static var textFilter: Codec<(String, Bool)> {
        string(upTo: Limits.searchedTextBytes, "text").followed(by: .bool)
    }

    private static var waitFilter: Codec<(WaitReason, Set<TaskKind>)> {
        let kind = Codec<TaskKind>.record {
            try .init(queue: $0.next(\.queue, .queue), type: $0.next(\.type, .taskType))
        }
        return waitReason.followed(by: kind.set(upTo: Limits.unservedKinds, "unserved types"))
    }
}

extension ListRequest {
    fileprivate var textFilter: (String, Bool)? { text.map { ($0, readsPayloads) } }
    fileprivate var waitFilter: (WaitReason, Set<TaskKind>)? { waiting.map { ($0, unserved) } }
}
