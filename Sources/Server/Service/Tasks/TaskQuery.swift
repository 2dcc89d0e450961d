public import ApusPrimitives
public import ApusTaskLedger

/// The filters and the page position of a task or workflow list.
///
/// A flat record of independent filters, which correspond to query parameters and to the fields of `ListRequest`.
public struct TaskQuery: Sendable, Hashable {
    public var statuses: Set<TaskStatus>
    public var queue: String?
    public var taskType: String?
    /// If set, matches only tasks that finished at least this long ago.
    public var age: Duration?
    /// If set, matches only tasks whose last error has this type or contains this text in its message.
    public var error: String?
    /// The page size, from 1 to `Limits.pageTasks`.
    public var limit: Int
    /// The page cursor. If set, matches only tasks older than the task with this ID.
    public var before: TaskID?
    /// Whether to list workflows instead of tasks.
    public var listsWorkflows = false
    /// If set, matches only the tasks that the schedule with this name submitted.
    public var schedule: String?
    /// The labels that a task must all have in its metadata. Empty matches any task.
    public var labels: [TaskSpec.Label] = []
    /// If set, matches only tasks that were created at or after this time.
    public var since: Timestamp?
    /// The maximum number of tasks that each owner scans. Nil means no limit.
    public var scanLimit: Int?
    /// If set, matches only tasks that contain this text. See `TextSearch`.
    public var text: String?
    /// Filters a workflow list by whether a workflow represents a topic message. True lists only messages, false
    /// excludes them, and nil lists all workflows.
    public var listsMessages: Bool?
    /// Whether the search for `text` includes task payloads.
    public var searchesPayloads = false
    /// The IDs of the tasks to list. Empty matches any task.
    public var ids: [TaskID] = []
    public var waiting: WaitReason?
    /// If set, matches only the tasks of this workflow.
    public var workflow: TaskID?
    /// If set, matches only tasks whose last error belongs to this error group.
    public var group: ErrorGroupID?
    /// If set, matches only tasks that finished at or after this time.
    public var endedSince: Timestamp?
    /// If set, matches only tasks that finished before this time.
    public var endedBefore: Timestamp?
    /// If set, matches only tasks with exactly this key.
    public var fairnessKey: String?
    public var orderingKey: String?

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

extension Limits {
    /// The maximum number of tasks that each owner scans for one page of search results.
    public static let searchScanLimit = 50_000
}
