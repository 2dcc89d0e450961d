public import ApusPrimitives
public import ApusService
public import ApusViews
import Foundation

/// A subscription, as returned by `GET /api/subscriptions/{name}`.
public struct SubscriptionDocument: Hashable, Sendable, Decodable, JSONWritable {
    public var name: String
    /// The topic pattern.
    public var topic: String
    /// The task definition, exactly as the client sent it.
    public var task: VerbatimJSON

    enum CodingKeys: String, CodingKey { case name, topic, task }

    public init(_ subscription: Subscription) {
        name = subscription.name
        topic = subscription.pattern.text
        task = VerbatimJSON(subscription.task)
    }

    public func write(to json: inout JSONWriter) {
        json.writeObject(keyedBy: CodingKeys.self) { object in
            object.writeMember(.name, name)
            object.writeMember(.topic, topic)
            object.writeMember(.task, task)
        }
    }
}

/// The response body of `GET /api/subscriptions`.
public struct SubscriptionsDocument: Hashable, Sendable, Decodable, JSONWritable {
    /// The subscriptions, sorted by name.
    public var subscriptions: [SubscriptionDocument]

    enum CodingKeys: String, CodingKey { case subscriptions }

    public init(_ subscriptions: [Subscription]) { self.subscriptions = subscriptions.map(SubscriptionDocument.init) }

    public func write(to json: inout JSONWriter) {
        json.writeObject(keyedBy: CodingKeys.self) { object in object.writeMember(.subscriptions, subscriptions) }
    }
}

/// The response body of `POST /api/topics/{topic}`.
public struct PublishedDocument: Hashable, Sendable, Decodable, JSONWritable {
    public struct Task: Hashable, Sendable, Decodable, JSONWritable {
        public var subscription: String
        public var id: TaskID

        enum CodingKeys: String, CodingKey { case subscription, id }

        public func write(to json: inout JSONWriter) {
            json.writeObject(keyedBy: CodingKeys.self) { object in
                object.writeMember(.subscription, subscription)
                object.writeMember(.id, id)
            }
        }
    }

    /// The message ID, which is the ID of a workflow with one task per matching subscription. Nil if no subscription
    /// matched and the message has no idempotency key.
    public var id: TaskID?
    public var topic: String
    /// The submitted tasks, sorted by subscription name.
    public var tasks: [Task]

    enum CodingKeys: String, CodingKey { case id, topic, tasks }

    public init(topic: String) {
        self.topic = topic
        tasks = []
    }

    /// Creates the document for a newly published message. Returns nil if `accepted` does not match `draft`.
    ///
    /// - Parameter accepted: The task that represents the message's workflow, followed by one task per subscription.
    public init?(topic: String, _ accepted: [AcceptedTask], of draft: WorkflowDraft) {
        guard let root = accepted.first, accepted.count == draft.steps.count + 1 else { return nil }
        id = root.id
        self.topic = topic
        tasks = zip(draft.steps, accepted.dropFirst()).map { Task(subscription: $0.ref, id: $1.id) }
    }

    /// Creates the document for a message that was already published by an earlier request.
    public init(topic: String, _ message: WorkflowDocument) {
        id = message.id
        self.topic = topic
        tasks = message.tasks.filter { $0.role == "step" }.map { Task(subscription: $0.ref, id: $0.id) }
            .indexSorted { $0.subscription < $1.subscription }
    }

    public func write(to json: inout JSONWriter) {
        json.writeObject(keyedBy: CodingKeys.self) { object in
            object.writeMember(.id, id)
            object.writeMember(.topic, topic)
            object.writeMember(.tasks, tasks)
        }
    }
}

extension Schemas {
    package static let subscription = object(["name": string, "topic": string, "task": ["type": "object"]])

    package static let published = object([
        "id": described(
            nullable(uuid),
            "The message ID, for GET /api/workflows/{id}. Null if no subscription matched and there is no idempotency key."
        ),
        "topic": string, "tasks": array(object(["subscription": string, "id": uuid])),
    ])
}
