public import ApusPrimitives
public import ApusTaskLedger

/// The filters and the page position of a task or workflow list.
///
/// Size: a flat record of independent filters, which correspond to query parameters and to the fields of `ListRequest`.
public struct TaskQuery: Sendable, Hashable {
    public var statuses: Set<TaskStatus>
    public var queue: String?
    public var taskType: String?
    /// Only tasks that finished at least this long ago.
    public var age: Duration?
    /// Only tasks whose last error has this type or contains this text in its message.
    public var error: String?
    /// The page size, from 1 to `Limits.pageTasks`.
    public var limit: Int
    /// Only tasks older than the task with this ID.
    public var before: TaskID?
    /// Whether to list workflows instead of tasks.
    public var listsWorkflows = false
    /// Only the tasks of this schedule.
    public var schedule: String?
    /// Only tasks that have all of these labels in their metadata.
    public var labels: [TaskSpec.Label] = []
    /// Only tasks that were created at or after this time.
    public var since: Timestamp?
    /// The maximum number of tasks that each owner scans. Nil means no limit.
    public var scanLimit: Int?
    /// Only tasks that contain this text. See `TextSearch`.
    public var text: String?
    /// When listing workflows: true for topic messages only, false to exclude topic messages, nil for both.
    public var listsMessages: Bool?
    /// Whether to search for `text` in payloads too.
    public var searchesPayloads = false
    /// Only tasks with these IDs. Empty means any task.
    public var ids: [TaskID] = []
    public var waiting: WaitReason?
    /// Only the tasks of this workflow.
    public var workflow: TaskID?
    /// Only tasks whose last error belongs to this error group.
    public var group: ErrorGroupID?
    /// Only tasks that finished at or after this time.
    public var endedSince: Timestamp?
    /// Only tasks that finished before this time.
    public var endedBefore: Timestamp?

    public init(
        statuses: Set<TaskStatus> = [], queue: String? = nil, taskType: String? = nil, age: Duration? = nil,
        error: String? = nil, limit: Int = 50, before: TaskID? = nil
    ) {
        self.statuses = statuses
        self.queue = queue
        self.taskType = taskType
        self.age = age
        self.error = error
        self.limit = limit
        self.before = before
    }
}

public struct TaskPage: Sendable, Hashable {
    public var tasks: [TaskSnapshot]
    /// The cursor of the next page. Nil on the last page.
    public var next: TaskID?
    /// The ID at which the search stopped because it reached the scan limit before the page was full. Nil if the search
    /// did not stop early.
    public var searchedUntil: TaskID?
    /// Nodes that did not respond, or whose tasks were changing owners. Some of their tasks may be missing from the
    /// page.
    public var missing: [NodeName]

    public init(tasks: [TaskSnapshot], next: TaskID?, searchedUntil: TaskID? = nil, missing: [NodeName]) {
        self.tasks = tasks
        self.next = next
        self.searchedUntil = searchedUntil
        self.missing = missing
    }
}
