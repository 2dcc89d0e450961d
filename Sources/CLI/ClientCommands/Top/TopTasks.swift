import ApusAPIModel
import ApusAPIReports
import ApusPrimitives
import Foundation

/// Selects the tasks that a page of `top` lists.
enum TopTaskScope: Hashable, Sendable {
    case type(String)
    case queue(String)
    /// The tasks running on this node.
    case node(String)
    case failed

    var title: String {
        switch self {
        case .type(let name): "tasks of type \(name)"
        case .queue(let name): "tasks in queue \(name)"
        case .node(let name): "tasks running on \(name)"
        case .failed: "failed tasks"
        }
    }

    /// The query strings of the API requests that list the tasks in this scope. Empty for the `.node` scope, whose
    /// tasks are read from the node's slots instead.
    private var queries: [String] {
        func queriesForRunningAndRecentTasks(filterName filter: String, filterValue name: String) -> [String] {
            let value = name.urlEscaped
            return ["\(filter)=\(value)&status=processing", "\(filter)=\(value)"]
        }
        return switch self {
        case .type(let name): queriesForRunningAndRecentTasks(filterName: "task_type", filterValue: name)
        case .queue(let name): queriesForRunningAndRecentTasks(filterName: "queue", filterValue: name)
        case .node: []
        case .failed: ["status=failed"]
        }
    }

    static let limit = 100

    /// Fetches the running tasks, followed by the newest tasks.
    func fetchTasks(using client: WatchClient) async throws -> [TopTask] {
        if case .node(let name) = self {
            let workers = try await client.fetchDocument(at: "/api/workers", as: WorkersDocument.self)
            return (workers.nodes.first { $0.node == name }?.slots ?? []).compactMap { TopTask($0, at: name) }
        }
        var tasks: [TopTask] = []
        var known: Set<TaskID> = []
        for query in queries {
            let page = try await client.fetchDocument(
                at: "/api/tasks?\(query)&limit=\(Self.limit)", as: TaskListDocument.self)
            tasks += page.tasks.filter { known.insert($0.id).inserted }.map(TopTask.init)
        }
        return tasks
    }
}

/// A task in a list of `top`.
struct TopTask: Equatable, Sendable {
    var id: TaskID
    var status: String
    var type: String
    var queue: String
    var createdAt: Timestamp?
    var startedAt: Timestamp?
    /// The number of attempts started. Nil if unknown.
    var attempts: Int?
    var finishedAt: Timestamp?
    /// The node or worker on which the task runs or ran. Nil if the task has not started.
    var node: String?
    /// The number of the node's slot that runs the task. Nil unless the list shows one node's slots. A task can occupy
    /// two slots: one for a stuck attempt, and one for the next attempt.
    var slot: Int?
    /// The node that owns the task.
    var owner: String?
    var error: String?

    /// The row name, which is unique in a list. `TaskID(row:)` extracts the task ID.
    var row: String { slot.map { "\(id)\(TaskID.slotSeparator)\($0)" } ?? "\(id)" }

    init(_ task: TaskDocument) {
        id = task.id
        status = task.status
        type = task.taskType
        queue = task.queue
        createdAt = task.createdAt
        startedAt = task.startedAt
        finishedAt = task.finishedAt
        attempts = Int(task.attempt)
        node = task.worker
        owner = task.node
        error = task.error?.summaryLine
    }

    /// Creates the entry for the task in a slot. Returns nil if the slot is free.
    init?(_ slot: WorkersDocument.Slot, at node: String) {
        guard let id = slot.taskID else { return nil }
        self.id = id
        status = "processing"
        type = slot.taskType ?? ""
        queue = slot.queue ?? ""
        startedAt = slot.since
        owner = slot.owner
        self.node = node
        self.slot = slot.slot
    }
}

extension TaskID {
    fileprivate static let slotSeparator: Character = "/"

    /// Extracts the task ID from a `TopTask.row`.
    init?(row: String) { self.init(String(row.prefix { $0 != Self.slotSeparator })) }
}

extension [TopTask] {
    /// Returns the same tasks in the same order, each replaced by its newer state from `fresh` if there is one. Tasks
    /// that appear only in `fresh` are not added, so that they do not push out the rows that the user is reading.
    ///
    /// - Parameter fresh: The newly fetched tasks of the same page.
    func updatedInPlace(with fresh: [TopTask]) -> [TopTask] {
        let freshByRow = Dictionary(fresh.map { ($0.row, $0) }) { first, _ in first }
        return map { task in
            if let new = freshByRow[task.row] { return new }
            var old = task
            // The new list no longer contains this task, so the status of an unfinished task is now unknown.
            if !isFinalStatus(task.status) { old.status = "?" }
            return old
        }
    }
}

extension TopTable {
    init(_ tasks: [TopTask], of scope: TopTaskScope, now: Double) {
        let isFailed = scope == .failed
        // When the table lists one node's tasks, it has an owner column instead of an age column. The rows come from
        // the node's slots, which report no creation time, and a slot may run a task that another node owns.
        let isSlots = if case .node = scope { true } else { false }
        columns = [
            .textColumn("TYPE", width: 10...30),
            isFailed ? .elapsedTimeColumn("FAILED") : .textColumn("STATUS", width: 10...10),
            .textColumn("QUEUE", width: 7...20, dropPriority: 2),
            isFailed
                ? .numberColumn("ATTEMPTS", width: 9, dropPriority: 3)
                : isSlots ? .textColumn("OWNER", width: 7...20) : .elapsedTimeColumn("AGE"),
            .numberColumn("RUNTIME", width: 8), .textColumn("NODE", width: 6...20, dropPriority: 1),
            isFailed ? .textColumn("ERROR", width: 30...200) : .textColumn("ID", width: 9...36),
        ]
        defaultSortColumn = 1
        func secondsSince(_ time: Timestamp?) -> Double? { time.map { max(0, now - Double($0.milliseconds) / 1000) } }
        rows = tasks.enumerated().map { position, task in
            let runtime = task.startedAt.map { start in
                max(
                    0,
                    (task.finishedAt.map { Double($0.milliseconds) / 1000 } ?? now) - Double(start.milliseconds) / 1000)
            }
            return Row(
                name: task.row,
                cells: [
                    .textCell(task.type),
                    isFailed
                        ? .durationCell(seconds: secondsSince(task.finishedAt))
                        : .textCell(
                            statusDisplayText(task.status), sortValue: Double(position),
                            color: TaskReport.color(forStatus: task.status)),
                    .textCell(task.queue),
                    isFailed
                        ? .countCell(task.attempts)
                        : isSlots ? .textCell(task.owner ?? "-") : .durationCell(seconds: secondsSince(task.createdAt)),
                    .durationCell(seconds: runtime),
                    .textCell(task.node ?? "-"),
                    isFailed
                        ? .textCell(task.error ?? "-")
                        : Cell(content: .id(task.id.description), sortValue: nil, color: .gray),
                ])
        }
    }
}
