public import ApusAPIModel
public import ApusPrimitives
public import ApusService
import ApusTaskLedger

/// Answer of `GET /api/tasks/{id}/events`: what has happened to a task, in order, as its ledger tells it.
public struct TaskEventsDocument: EncodedDocument {
    public struct Event: EncodedDocument {
        public var at: Timestamp
        /// `accepted`, `leased`, `started`, `attempt_failed`, `interrupted`, `cancel_requested`, `changed`, `retried`, `released`,
        /// `completed`, `failed`, `cancelled` or `expired`.
        public var event: String
        /// Nil: the owner of that time decided it by itself.
        public var node: String?
        public var run: UInt32
        /// Nil: it is of no attempt.
        public var attempt: UInt32?
        /// The term of the ledger in which the attempt was granted.
        public var term: UInt64?
        /// What a change has set.
        public var priority: Int?
        /// Of an interruption: whether it counts towards poison.
        public var counts: Bool?
        public var error: TaskDocument.Failure?
    }

    public var id: TaskID
    public var status: String
    public var events: [Event]
    /// Earlier attempts, changes and runs that are not kept any more.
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

/// Answer of `GET /api/tasks/{id}/why`: why a task does not run.
public struct TaskExplanationDocument: EncodedDocument {
    /// A task, signal or limit that keeps the task from running. Fields that do not apply are left out.
    public struct Blocker: Hashable, Sendable, Codable, JSONWritable {
        /// `task`, `signal` or `limit`.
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
    /// Nil: its owner cannot be asked.
    public var status: String?
    /// The owner.
    public var node: String?
    /// `ended`, `running`, `granted`, `not_due`, `retry_rest`, `dependencies`, `fenced`, `owner_paused`, `solitude`,
    /// `behind`, `next`, `no_handler` or `owner_unreachable`.
    public var reason: String
    /// A sentence for people.
    public var detail: String
    /// Ready tasks that come first.
    public var ahead: Int?
    /// When the reason is over, if that is known.
    public var until: Timestamp?
    /// The tasks whose end it waits for.
    public var waitsFor: [TaskID]
    /// The name of a `WaitReason`; nil: it does not wait.
    public var waiting: String?
    /// Nil in the response of a node of version 1.2.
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

    /// Of a task that no owner tells of.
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
