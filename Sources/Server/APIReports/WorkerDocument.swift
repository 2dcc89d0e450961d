public import ApusAPIModel
public import ApusPrimitives
public import ApusService

/// One worker in the response of `GET /api/workers`.
public struct WorkerDocument: EncodedDocument {
    public struct Run: EncodedDocument {
        public var taskID: TaskID
        public var taskType: String
        public var since: Timestamp

        enum CodingKeys: String, CodingKey {
            case taskID = "task_id"
            case taskType = "task_type"
            case since
        }
    }

    public var name: String
    /// The worker's state: `alive`, `stopping` or `silent`.
    public var state: String
    public var host: String?
    public var process: UInt32?
    public var app: String?
    public var library: String?
    public var taskTypes: [String]
    /// The queues that the worker serves. Empty means all queues.
    public var queues: [String]
    /// The number of tasks that the worker can run concurrently. Nil if unknown.
    public var slots: Int?
    public var busy: Int
    public var stuck: Int
    /// Whether several processes use this worker name.
    public var isShared: Bool
    /// A sample of the worker's running tasks, oldest first.
    public var running: [Run]
    /// The node that received the worker's last request. Nil if only the owners of its tasks know the worker.
    public var node: String?
    /// Seconds since the worker's last request.
    public var lastHeardAgeSeconds: Double?

    enum CodingKeys: String, CodingKey {
        case name, state, host
        case process = "pid"
        case app, library
        case taskTypes = "task_types"
        case queues, slots, busy, stuck
        case isShared = "shared_name"
        case running, node
        case lastHeardAgeSeconds = "last_heard_age_seconds"
    }

    public init(_ worker: WorkerSummary) {
        name = worker.name.rawValue
        state = worker.state.rawValue
        host = worker.info.host
        process = worker.info.process
        app = worker.info.app
        library = worker.info.library
        taskTypes = worker.taskTypes
        queues = worker.queues
        slots = worker.slots
        busy = worker.busy
        stuck = Int(worker.info.stuck ?? 0)
        isShared = worker.isNameShared
        running = worker.runningTasks.map { Run(taskID: $0.task, taskType: $0.taskType, since: $0.since) }
        node = worker.node?.rawValue
        lastHeardAgeSeconds = worker.timeSinceContact.map { Double($0.milliseconds) / 1000 }
    }
}
