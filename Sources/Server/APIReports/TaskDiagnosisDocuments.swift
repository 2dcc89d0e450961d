public import ApusAPIModel
public import ApusPrimitives
public import ApusService
import ApusTaskLedger

/// The response body of `GET /api/tasks/{id}/events`: a task's state transitions as recorded in its ledger, oldest
/// first.
public struct TaskEventsDocument: EncodedDocument {
    public struct Event: EncodedDocument {
        public var at: Timestamp
        /// The kind of transition: `accepted`, `leased`, `started`, `attempt_failed`, `interrupted`,
        /// `cancel_requested`, `changed`, `retried`, `released`, `completed`, `failed`, `cancelled` or `expired`.
        public var event: String
        /// The node or worker involved. Nil if the task's owner acted on its own.
        public var node: String?
        public var run: UInt32
        /// The attempt number. Nil if the event does not belong to an attempt.
        public var attempt: UInt32?
        /// The ledger term in which the attempt was leased.
        public var term: UInt64?
        /// The new priority, for a `changed` event.
        public var priority: Int?
        /// For an `interrupted` event, whether the interruption counts toward the limit at which the task fails as
        /// poison.
        public var counts: Bool?
        public var error: TaskDocument.Failure?
    }

    public var id: TaskID
    public var status: String
    public var events: [Event]
    /// The number of older attempts, changes and runs that were dropped from the task's history.
    public var droppedCount: Int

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
        term = transition.term?.rawValue
        priority = transition.priority.map { Int($0.rawValue) }
        counts = transition.kind == .interrupted ? transition.isBlamed : nil
        error = transition.failure.map { TaskDocument.Failure($0) }
    }
}

/// The response body of `GET /api/tasks/{id}/why`, which explains why a task is not running.
public struct TaskExplanationDocument: EncodedDocument {
    /// A task, signal or limit that keeps the task from running. Fields that do not apply are left out.
    public struct Blocker: Hashable, Sendable, Codable, JSONWritable {
        /// The kind of blocker: `task`, `signal` or `limit`.
        public var kind: String
        public var id: TaskID?
        public var name: String?
        public var taskType: String?
        public var queue: String?
        public var status: String?
        public var error: TaskDocument.Failure?
        public var runAt: Timestamp?
        public var value: Double?

        enum CodingKeys: String, CodingKey {
            case kind, id, name, queue, status, error, value
            case taskType = "task_type"
            case runAt = "run_at"
        }

        public func write(to json: inout JSONWriter) {
            json.writeObject(CodingKeys.self) { object in
                object.put(.kind, kind)
                if let id { object.put(.id, id) }
                if let name { object.put(.name, name) }
                if let taskType { object.put(.taskType, taskType) }
                if let queue { object.put(.queue, queue) }
                if let status { object.put(.status, status) }
                if let error { object.put(.error, error) }
                if let runAt { object.put(.runAt, runAt) }
                if let value { object.put(.value, value) }
            }
        }
    }

    public var id: TaskID
    /// The task's status. Nil if the task's owner is unreachable or no longer stores the task.
    public var status: String?
    /// The node that owns the task.
    public var node: String?
    /// The reason code: `ended`, `running`, `granted`, `not_due`, `retry_rest`, `dependencies`, `fenced`,
    /// `owner_paused`, `solitude`, `behind`, `next`, `no_handler` or `owner_unreachable`.
    public var reason: String
    /// A human-readable explanation.
    public var detail: String
    /// The number of ready tasks that run before this task.
    public var ahead: Int?
    /// The time at which the wait ends, if known.
    public var until: Timestamp?
    /// The unfinished tasks that this task depends on.
    public var waitsFor: [TaskID]
    /// Why the task is waiting, as a `WaitReason` name. Nil if the task is not waiting.
    public var waiting: String?
    /// The tasks, signals and limits that block the task. Nil in the response of an Apus 1.2 node.
    public var blockers: [Blocker]?

    enum CodingKeys: String, CodingKey {
        case id, status, node, reason, detail, ahead, until
        case waitsFor = "waits_for"
        case waiting, blockers
    }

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
        blockers = explanation.blockers.map { blocker in
            Blocker(
                kind: blocker.kind.rawValue, id: blocker.id, name: blocker.name, taskType: blocker.taskType,
                queue: blocker.queue,
                status: blocker.status?.name,
                error: blocker.error.map { TaskDocument.Failure($0, of: blocker.taskType) },
                runAt: blocker.runAt, value: blocker.value)
        }
    }
}
