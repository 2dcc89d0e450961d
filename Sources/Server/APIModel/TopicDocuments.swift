public import ApusPrimitives
public import ApusService
public import ApusViews
import Foundation

/// A subscription, as returned by `GET /api/subscriptions/{name}`.
public struct SubscriptionDocument: ResponseDocument {
    @Field("name") public var name: String
    /// The topic pattern.
    @Field("topic") public var topic: String
    /// The task definition, exactly as the client sent it.
    @Field("task", schema: ["type": "object"]) public var task: VerbatimJSON

    public static var schema: JSONValue { Schemas.reference(toSchema: "Subscription") }

    public init() {}

    public init(_ subscription: Subscription) {
        name = subscription.name
        topic = subscription.pattern.text
        task = VerbatimJSON(subscription.task)
    }
}

/// The response body of `GET /api/subscriptions`.
public struct SubscriptionsDocument: ResponseDocument {
    /// The subscriptions, sorted by name.
    @Field("subscriptions") public var subscriptions: [SubscriptionDocument]

    public init() {}

    public init(_ subscriptions: [Subscription]) { self.subscriptions = subscriptions.map(SubscriptionDocument.init) }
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
    package static let published = object([
        "id": described(
            nullable(uuid),
            "The message ID, for GET /api/workflows/{id}. Null if no subscription matched and there is no idempotency key."
        ),
        "topic": string, "tasks": array(object(["subscription": string, "id": uuid])),
    ])
}
