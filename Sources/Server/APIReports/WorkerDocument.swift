public import ApusPrimitives
public import ApusService

/// One worker in the response of `GET /api/workers`.
public struct WorkerDocument: ResponseDocument {
    public struct Run: ResponseDocument {
        @Field("task_id") public var taskID: TaskID
        @Field("task_type") public var taskType: String
        @Field("since") public var since: Timestamp

        public init() {}

        init(_ run: WorkerLeaseSummary.Run) {
            taskID = run.task
            taskType = run.taskType
            since = run.since
        }
    }

    @Field("name") public var name: String
    @Field(
        "state",
        "`stopping`: the worker is finishing its current tasks. `silent`: it has sent no request for 5 seconds.",
        schema: Schemas.stringEnum(["alive", "stopping", "silent"]))
    public var state: String
    @Field("host") public var host: String?
    @Field("pid") public var process: UInt32?
    @Field("app") public var app: String?
    @Field("library") public var library: String?
    @Field("task_types") public var taskTypes: [String]
    @Field("queues", "The queues that the worker serves. Empty means all.") public var queues: [String]
    /// The number of tasks that the worker can run concurrently. Nil if unknown.
    @Field("slots", "The number of tasks that the worker can run concurrently.") public var slots: Int?
    @Field("busy") public var busy: Int
    @Field(
        "stuck",
        "The number of slots occupied by handlers that kept running after their attempt ended, for example after a timeout."
    )
    public var stuck: Int
    @Field(
        "shared_name",
        "True if several processes use this worker name, which makes them lose their leases to each other.")
    public var isShared: Bool
    @Field("running", "The worker's 10 longest-running tasks.") public var running: [Run]
    /// The node that received the worker's last request. Nil if the worker is known only from the tasks that it is
    /// running.
    @Field("node", "The node that received the worker's last request.") public var node: String?
    /// The number of seconds since the worker's last request. Nil if unknown.
    @Field("last_heard_age_seconds") public var lastHeardAgeSeconds: Double?

    public init() {}

    public init(_ worker: ExternalWorker) {
        let snapshot = worker.snapshot
        name = worker.name.rawValue
        state = worker.state.rawValue
        host = snapshot?.info.host
        process = snapshot?.info.process
        app = snapshot?.info.app
        library = snapshot?.info.library
        taskTypes = snapshot?.taskTypes ?? []
        queues = snapshot?.queues ?? []
        slots = worker.slots
        busy = worker.busy
        stuck = Int(snapshot?.info.stuck ?? 0)
        isShared = snapshot?.isNameShared ?? false
        running = worker.runningTasks.map(Run.init)
        node = worker.node?.rawValue
        lastHeardAgeSeconds = snapshot.map { Double($0.sinceLastContact.milliseconds) / 1000 }
    }
}
