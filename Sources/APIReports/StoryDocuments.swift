public import ApusAPIModel
public import ApusPrimitives
public import ApusService
import ApusTaskLedger

/// Answer of `GET /api/tasks/{id}/events`: what has happened to a task, in order, as its ledger tells it.
public struct EventsDocument: EncodedDocument {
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
    public var cut: Int

    public init(_ story: TaskStory) {
        id = story.task.id
        status = story.task.status.name
        events = story.transitions.map(Event.init)
        cut = story.cut
    }
}

extension EventsDocument.Event {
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
public struct WhyDocument: EncodedDocument {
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

    enum CodingKeys: String, CodingKey {
        case id, status, node, reason, detail, ahead, until
        case waitsFor = "waits_for"
        case waiting
    }

    public init(_ story: TaskStory) {
        self.init(story.task.id, story.explanation)
        status = story.task.status.name
        node = story.task.owner?.rawValue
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
    }
}
