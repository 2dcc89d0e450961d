public import ApusAPIModel
public import ApusPrimitives
public import ApusService
import ApusTaskLedger

/// The response body of `GET /api/tasks/{id}/events`: a task's state transitions as recorded in its ledger, oldest
/// first.
public struct TaskEventsDocument: ResponseDocument {
    public struct Event: ResponseDocument {
        @Field("at") public var at: Timestamp
        @Field("event", schema: Schemas.stringEnum(TaskTransition.Kind.allCases.map(\.rawValue)))
        public var event: String
        @Field("node", "The node or worker involved, or null if the task's owner acted on its own.")
        public var node: String?
        @Field("run") public var run: UInt32
        /// The attempt number. Nil if the event does not belong to an attempt.
        @Field("attempt") public var attempt: UInt32?
        @Field(
            "term",
            "The task's ownership epoch when the attempt was leased: a counter that increases when another node becomes the task's owner."
        )
        public var term: UInt64?
        @Field("priority", "The new priority, for a `changed` event.") public var priority: Int?
        @Field(
            "counts",
            "Whether this interruption counts toward the limit at which a repeatedly interrupted task fails as `poison`."
        )
        public var counts: Bool?
        @Field("error") public var error: TaskDocument.Failure?

        public init() {}
    }

    @Field("id") public var id: TaskID
    @Field("status", schema: Schemas.status) public var status: String
    @Field("events") public var events: [Event]
    @Field("cut", "The number of older attempts, changes and runs that were dropped from the task's history.")
    public var droppedCount: Int

    public init() {}

    public init(_ diagnosis: TaskDiagnosis) {
        id = diagnosis.task.id
        status = diagnosis.task.status.name
        events = diagnosis.transitions.map(Event.init)
        droppedCount = diagnosis.truncatedCount
    }
}

extension TaskEventsDocument.Event {
    init(_ transition: TaskTransition) {
        at = transition.at
        event = transition.kind.rawValue
        node = transition.node?.rawValue
        run = transition.run
        attempt = transition.attempt
        term = transition.token?.term.rawValue
        priority = transition.priority.map { Int($0.rawValue) }
        counts = transition.kind == .interrupted ? transition.isBlamed : nil
        error = transition.failure.map { TaskDocument.Failure($0, includesLogs: true) }
    }
}

/// The response body of `GET /api/tasks/{id}/why`, which explains why a task is not running.
public struct TaskExplanationDocument: ResponseDocument {
    /// A task, signal or limit that keeps the task from running. Fields that do not apply are left out.
    public struct Blocker: ResponseDocument {
        @Field("kind", schema: Schemas.stringEnum(ApusService.Blocker.Kind.allCases.map(\.rawValue)))
        public var kind: String
        @Field("id", "The blocking task, or the task that represents the signal.", whenNil: .omitted)
        public var id: TaskID?
        @Field(
            "name",
            "The signal's name, the step's `ref`, or the limit: `rate_limit`, `concurrency`, `queue_paused`, `type_limit` or "
                + "`breaker_open`.", whenNil: .omitted)
        public var name: String?
        @Field(
            "task_type",
            "The task type of the blocking task, or the task type that the limit applies to. An approval has the type `apus.wait`.",
            whenNil: .omitted)
        public var taskType: String?
        @Field("queue", "The queue of the task or limit.", whenNil: .omitted) public var queue: String?
        @Field("status", whenNil: .omitted, schema: Schemas.status) public var status: String?
        @Field("error", whenNil: .omitted) public var error: TaskDocument.Failure?
        @Field("run_at", "When the task is due, or when the circuit breaker allows a trial task.", whenNil: .omitted)
        public var runAt: Timestamp?
        @Field("value", "The limit, in tasks per second, concurrent tasks or consecutive failures.", whenNil: .omitted)
        public var value: Double?

        public init() {}

        init(_ blocker: ApusService.Blocker) {
            kind = blocker.kind.rawValue
            id = blocker.id
            name = blocker.name
            taskType = blocker.taskType
            queue = blocker.queue
            status = blocker.status?.name
            error = blocker.error.map { TaskDocument.Failure($0, of: blocker.taskType) }
            runAt = blocker.runAt
            value = blocker.value
        }
    }

    @Field("id") public var id: TaskID
    @Field(
        "status", "The task's status. Null if the node that owns the task is unreachable or no longer stores it.",
        schema: Schemas.status)
    public var status: String?
    /// The node that owns the task. Nil if the owner is unknown or did not provide the task's state.
    @Field("node") public var node: String?
    @Field("reason", schema: Schemas.stringEnum(Explanation.Reason.allCases.map(\.rawValue)))
    public var reason: String
    @Field("detail", "A human-readable explanation. Its wording can change between releases.")
    public var detail: String
    @Field("ahead", "The number of tasks that run before this one.") public var ahead: Int?
    @Field("until", "When the wait ends, if that is known.") public var until: Timestamp?
    @Field("waits_for", "The unfinished tasks that this task depends on.") public var waitsFor: [TaskID]
    @Field(
        "waiting",
        "Why the task is waiting, as reported in task lists and task counts. Null if the task is not waiting.",
        schema: Schemas.waitReason)
    public var waiting: String?
    @Field(
        "blockers",
        "Up to \(Limits.blockers) tasks, signals or limits that block the task. For an ordering key, this is the key's first "
            + "task. A restricted token gets no details of tasks outside its queues and types.", whenNil: .olderNode)
    public var blockers: [Blocker]?

    public init() {}

    public init(_ diagnosis: TaskDiagnosis) {
        self.init(diagnosis.task.id, diagnosis.explanation)
        status = diagnosis.task.status.name
        node = diagnosis.task.owner?.rawValue
    }

    /// Creates the document for a task whose state is not available from its owner.
    public init(_ id: TaskID, _ explanation: Explanation) {
        self.id = id
        reason = explanation.reason.rawValue
        detail = explanation.detail
        ahead = explanation.ahead
        until = explanation.until
        waitsFor = explanation.waitsFor
        waiting = explanation.waiting?.name
        blockers = explanation.blockers.map(Blocker.init)
    }
}
