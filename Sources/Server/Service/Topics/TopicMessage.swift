public import ApusPrimitives
public import ApusTaskLedger
public import ApusViews

/// What is published on a topic, for all who have subscribed to it.
public struct TopicMessage: Sendable, Hashable {
    public var topic: String
    /// JSON: that of each of its tasks.
    public var payload: [UInt8]
    /// Instead of that of each subscription's task.
    public var priority: Priority?
    public var idempotency: TaskSpec.Idempotency?

    public init(
        topic: String, payload: [UInt8] = Array("null".utf8), priority: Priority? = nil,
        idempotency: TaskSpec.Idempotency? = nil
    ) {
        self.topic = topic
        self.payload = payload
        self.priority = priority
        self.idempotency = idempotency
    }
}

/// What came of a message.
public enum PublishOutcome: Sendable, Hashable {
    /// The message, then the tasks of its subscriptions, in the order of the draft's steps.
    case accepted([AcceptedTask], of: WorkflowDraft)
    /// It was published before, by the same request under the same idempotency key.
    case repeated(TaskID)
    /// Nobody has subscribed to its topic, and nobody will ask what has become of it.
    case noSubscribers
    /// The task of this subscription is none that this node understands.
    case unreadable(subscription: String)
    /// The message makes the payload of this subscription larger than one may be.
    case payloadTooLarge(subscription: String)
    /// So many tasks would take so many bytes.
    case tooLarge(tasks: Int, bytes: Int)
    case rejected(SubmissionRejection)
    /// No node has a handler for these types, which these subscriptions need.
    case unknownTaskTypes([String], subscriptions: [String])
    /// The node that was asked is a member of no cluster, or cannot know which subscriptions there are now.
    case unavailable
}

extension ClusterService {
    /// Publishes a message: a task for each subscription whose pattern fits its topic, all or none.
    ///
    /// The message is a workflow whose steps are these tasks, none of which minds what becomes of the others. Under a key it is
    /// one even if nobody has subscribed: the key stands for it, so a client that sends it again is told the same, though
    /// somebody has subscribed since, or has ended a subscription.
    ///
    /// - Parameter read: the task of a subscription as this node understands it; nil: it does not.
    public func publish(
        _ message: TopicMessage, reading read: @Sendable (Subscription, ClusterSettings) -> TaskSpec?
    ) async -> PublishOutcome {
        guard let settings = await currentSettings() else { return .unavailable }
        let subscriptions = settings.subscribers(of: message.topic)
        guard !subscriptions.isEmpty || message.idempotency != nil else { return .noSubscribers }
        var steps: [WorkflowDraft.Step] = []
        for subscription in subscriptions {
            guard let spec = read(subscription, settings) else {
                return .unreadable(subscription: subscription.name)
            }
            guard let step = message.step(for: subscription, spec) else {
                return .payloadTooLarge(subscription: subscription.name)
            }
            steps.append(step)
        }
        let draft = WorkflowDraft(
            name: message.topic, plan: WorkflowPlan(stopsOnFailure: false), steps: steps,
            idempotency: message.idempotency)
        guard draft.cost <= Limits.workflowBytes else { return .tooLarge(tasks: steps.count, bytes: draft.cost) }
        switch await submit(draft) {
        case .accepted(let tasks): return .accepted(tasks, of: draft)
        case .repeated(let id): return .repeated(id)
        case .rejected(let rejection, _): return .rejected(rejection)
        case .unknownTaskTypes(let types, _):
            return .unknownTaskTypes(
                types, subscriptions: steps.filter { types.contains($0.spec.type) }.map(\.ref))
        }
    }
}

extension TopicMessage {
    /// The metadata under which a task of a message names the topic, and the subscription.
    public static let topicLabel = TaskSpec.topicLabel
    public static let subscriptionLabel = TaskSpec.subscriptionLabel

    private static let null = Array("null".utf8)
    /// What the payload of a subscription may name: members of the message, as `payload.order.id`, and its topic.
    public static let placeholderRoots = ["payload", "topic"]

    /// The payload of a subscription's own; nil: it is larger than one may be.
    private func renderedPayload(from template: [UInt8]) -> [UInt8]? {
        PayloadTemplate(template).rendered(upTo: Limits.payloadBytes) { path in
            let steps = path.split(separator: ".")
            switch steps.first {
            case "payload": return JSONPullParser.value(at: steps.dropFirst(), in: payload)
            // A topic has no character that JSON would write otherwise.
            case "topic" where steps.count == 1: return Array("\"\(topic)\"".utf8)[...]
            default: return nil
            }
        }
    }

    /// Its task for one subscription; nil: the payload is larger than one may be.
    fileprivate func step(for subscription: Subscription, _ task: TaskSpec) -> WorkflowDraft.Step? {
        guard let payload = task.payload == Self.null ? payload : renderedPayload(from: task.payload) else {
            return nil
        }
        var spec = task
        spec.payload = payload
        if let priority { spec.priority = priority }
        spec.metadata += [
            TaskSpec.Label(key: Self.topicLabel, value: topic),
            TaskSpec.Label(key: Self.subscriptionLabel, value: subscription.name),
        ]
        return WorkflowDraft.Step(ref: subscription.name, spec: spec)
    }
}
