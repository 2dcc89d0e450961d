public import ApusPrimitives
public import ApusTaskLedger
public import ApusViews

/// A message that is published to all subscribers of a topic.
public struct TopicMessage: Sendable, Hashable {
    public var topic: String
    /// The JSON payload that is passed to each subscription's task.
    public var payload: [UInt8]
    /// The priority of the tasks that the message creates. Nil keeps the priority that each subscription specifies.
    public var priority: Priority?
    public var idempotency: TaskSpec.Idempotency?

    public init(topic: String, payload: [UInt8] = Array("null".utf8), priority: Priority? = nil) {
        self.topic = topic
        self.payload = payload
        self.priority = priority
    }
}

/// The outcome of publishing a message.
public enum PublishOutcome: Sendable, Hashable {
    /// The message was accepted. The list holds the message's workflow, followed by one task per subscription in the
    /// order of the draft's steps.
    case accepted([AcceptedTask], of: WorkflowDraft)
    /// An identical request with the same idempotency key has already published the message.
    case repeated(TaskID)
    /// The topic has no subscribers and the message has no idempotency key, so nothing was stored.
    case noSubscribers
    /// This node cannot decode the task of this subscription.
    case unreadable(subscription: String)
    /// The rendered payload of this subscription exceeds the payload size limit.
    case payloadTooLarge(subscription: String)
    /// The message does not yield a valid key for the task of this subscription.
    case invalidKey(subscription: String, InvalidKey)
    /// The message's tasks together exceed the size limit of a workflow.
    case tooLarge(tasks: Int, bytes: Int)
    case rejected(SubmissionRejection)
    /// No node has a handler for the given task types. `subscriptions` names the subscriptions that use those types.
    case unknownTaskTypes([String], subscriptions: [String])
    /// The node is not a member of a cluster, or cannot confirm that its subscriptions are current.
    case unavailable
}

extension ClusterService {
    /// Publishes a message by atomically submitting one task for each subscription whose pattern matches the topic.
    ///
    /// The message is stored as a workflow whose steps are independent of each other. A message with an idempotency key
    /// is stored even if there are no subscribers, so that a repeated request gets the same response even if the
    /// subscriptions have changed.
    ///
    /// - Parameter decodeSubscriptionTask: decodes the task of a subscription, and returns nil if this node cannot
    ///   decode it. The payload and keys of the task are templates.
    public func publish(
        _ message: TopicMessage,
        decodingTasksWith decodeSubscriptionTask: @Sendable (Subscription, ClusterSettings) -> TaskSpec?
    ) async -> PublishOutcome {
        guard let settings = await settings.currentSettings() else { return .unavailable }
        let subscriptions = settings.subscriptions(matchingTopic: message.topic)
        guard !subscriptions.isEmpty || message.idempotency != nil else { return .noSubscribers }
        // A repeat succeeds even if a subscription that was changed since then cannot use the message.
        func unlessRepeated(_ rejection: PublishOutcome) async -> PublishOutcome {
            await submission.workflow(acceptedWith: message.idempotency).map { .repeated($0) } ?? rejection
        }
        var steps: [WorkflowDraft.Step] = []
        for subscription in subscriptions {
            guard var spec = decodeSubscriptionTask(subscription, settings) else {
                return .unreadable(subscription: subscription.name)
            }
            do throws(InvalidKey) { try spec.renderKeys(payload: message.payload, topic: message.topic) } catch {
                return await unlessRepeated(.invalidKey(subscription: subscription.name, error))
            }
            guard let step = message.makeWorkflowStep(for: subscription, taskTemplate: spec) else {
                return await unlessRepeated(.payloadTooLarge(subscription: subscription.name))
            }
            steps.append(step)
        }
        let draft = WorkflowDraft(
            name: message.topic, plan: WorkflowPlan(stopsOnFailure: false), steps: steps,
            idempotency: message.idempotency)
        guard draft.cost <= Limits.workflowBytes else {
            return await unlessRepeated(.tooLarge(tasks: steps.count, bytes: draft.cost))
        }
        switch await submission.submit(draft) {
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
    /// The metadata key under which a message's tasks record their topic.
    public static let topicLabel = TaskSpec.topicLabel
    public static let subscriptionLabel = TaskSpec.subscriptionLabel

    private static let null = Array("null".utf8)
    /// The names with which a placeholder in a subscription's payload can start: `payload` for the message's payload,
    /// as in `payload.order.id`, and `topic` for the message's topic.
    public static let placeholderRoots = ["payload", "topic"]

    /// Renders a subscription's payload template. Returns nil if the result exceeds the payload size limit.
    private func renderedPayload(from template: [UInt8]) -> [UInt8]? {
        PayloadTemplate(template).rendered(maxBytes: Limits.payloadBytes) { path in
            PayloadTemplate.value(atPath: path, payload: payload, topic: topic)
        }
    }

    /// Returns whether a message can have a value for a placeholder's path.
    public static func isPlaceholder(_ path: String) -> Bool {
        path == "topic" || path.split(separator: ".").first == "payload"
    }

    /// Returns the message's workflow step for one subscription, or nil if the payload exceeds the size limit.
    fileprivate func makeWorkflowStep(for subscription: Subscription, taskTemplate task: TaskSpec) -> WorkflowDraft
        .Step?
    {
        guard let payload = task.payload == Self.null ? payload : renderedPayload(from: task.payload) else {
            return nil
        }
        var spec = task
        spec.payload = payload
        if spec.keyClaim?.unique?.onRepeat == .append {
            spec.wrapPayloadInArray()
            guard spec.payload.count <= Limits.payloadBytes else { return nil }
        }
        if let priority { spec.priority = priority }
        spec.metadata += [
            TaskSpec.Label(key: Self.topicLabel, value: topic),
            TaskSpec.Label(key: Self.subscriptionLabel, value: subscription.name),
        ]
        return WorkflowDraft.Step(ref: subscription.name, spec: spec)
    }
}
