import ApusAPIModel
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews
import ApusWebServer
import Foundation
import HTTPTypes

/// The routes that publish messages and manage subscriptions.
enum TopicRoutes {
    static let all: [Route] = [
        Route(
            method: .post, path: "/api/topics/{topic}", scope: .submit,
            operation: Operation(
                id: "publish",
                summary: "Publish a message. One task is submitted for each matching subscription, all or none.",
                parameters: [.topic, .idempotencyKey, .traceParent], body: "Message",
                responses: [
                    .init(
                        status: 202,
                        description: "The message was accepted. The Location header has the URL of its workflow.",
                        schema: "Published"),
                    .init(
                        status: 200,
                        description:
                            "No subscription matches and there is no idempotency key, or the request is "
                            + "identical to an earlier one with the same key (Idempotent-Replayed: true).",
                        schema: "Published"),
                ],
                problems: [
                    .malformedJSON, .contentTooLarge, .unsupportedMediaType, .invalidInput, .unavailable, .unconfirmed,
                    .diskFull, .keyConflict, .keyPending, .resultExpired,
                ]),
            handler: { try await $0.handlePublish($1) }),
        Route(
            method: .get, path: "/api/subscriptions", scope: .read,
            operation: Operation(
                id: "listSubscriptions", summary: "List subscriptions.",
                responses: [
                    .init(status: 200, description: "The subscriptions, sorted by name.", schema: "Subscriptions")
                ],
                problems: [.unavailable]),
            handler: { try await $0.handleListSubscriptions($1) }),
        Route(
            method: .get, path: "/api/subscriptions/{subscription}", scope: .read,
            operation: Operation(
                id: "getSubscription", summary: "Get a subscription.", parameters: [.subscription],
                responses: [.init(status: 200, description: "The subscription.", schema: "Subscription")],
                problems: [.notFound, .unavailable]),
            handler: { try await $0.handleGetSubscription($1) }),
        Route(
            method: .put, path: "/api/subscriptions/{subscription}", scope: .admin,
            operation: Operation(
                id: "subscribe",
                summary: "Create or replace a subscription. It applies to messages published from now on.",
                parameters: [.subscription, .declared], body: "NewSubscription",
                responses: [
                    .init(status: 201, description: "The subscription was created.", schema: "Subscription"),
                    .init(status: 200, description: "The subscription was updated.", schema: "Subscription"),
                ],
                problems: [
                    .malformedJSON, .malformedHeader, .contentTooLarge, .unsupportedMediaType, .invalidInput,
                    .tooManySubscriptions, .tooManyTaskTypes, .unavailable,
                ]),
            handler: { try await $0.handleSubscribe($1) }),
        Route(
            method: .delete, path: "/api/subscriptions/{subscription}", scope: .admin,
            operation: Operation(
                id: "unsubscribe", summary: "Delete a subscription. Existing tasks are not affected.",
                parameters: [.subscription],
                responses: [.init(status: 204, description: "The subscription was deleted.", schema: nil)],
                problems: [.notFound, .unavailable]),
            handler: { try await $0.handleUnsubscribe($1) }),
    ]
}

extension API {
    /// Handles `POST /api/topics/{topic}`.
    func handlePublish(_ request: APIRequest) async throws -> Response {
        let topic = request.pathParameter
        _ = try request.parseQuery(allowing: [])
        let key = try idempotencyKey(from: request)
        _ = try BodyFormat.validate(request.headers, allowsNDJSON: false)
        guard TopicPattern.isValidTopic(topic) else {
            throw Problem.invalid(at: "topic", "\(TopicParser.topicRule), got \(quoted(topic))")
        }
        var message = try TopicParser.parseMessage(topic: topic, body: request.body, idempotencyKey: key)
        caller?.bindIdempotencyToToken(&message.idempotency)
        let now = clock()
        let trace = TraceParent(of: request.headers)
        let task = { @Sendable (subscription: Subscription, settings: ClusterSettings) -> TaskSpec? in
            guard var spec = TopicParser.parseTask(of: subscription, now: now, settings: settings) else { return nil }
            // Two metadata entries are reserved for the topic and the subscription name.
            trace?.addToMetadata(of: &spec, reserving: 2)
            return spec
        }
        switch await service.publish(message, decodingTasksWith: task) {
        case .accepted(let accepted, let draft):
            guard let document = PublishedDocument(topic: topic, accepted, of: draft), let messageID = document.id
            else {
                throw Problem(
                    .internalError,
                    "an internal error occurred, and the message may have been published; check the workflow list before publishing it again"
                )
            }
            return jsonResponse(
                document, status: .accepted, headers: [.location: "/api/workflows/\(messageID)"],
                reservingBytes: 256 + 128 * draft.steps.count)
        case .repeated(let messageID): return try await replayedPublishResponse(messageID: messageID, topic: topic)
        case .noSubscribers: return jsonResponse(PublishedDocument(topic: topic))
        case .unreadable(let subscription):
            throw Problem(
                .internalError,
                "this node cannot parse the task definition in subscription \(quoted(subscription)); nothing was published"
            )
        case .payloadTooLarge(let subscription):
            throw Problem.invalid(
                at: "/payload",
                "would make the task payload of subscription \(quoted(subscription)) larger than \(Limits.payloadBytes) bytes"
            )
        case .invalidKey(let subscription, let key):
            let detail =
                "does not fit subscription \(quoted(subscription)), whose \"\(key.field)\" \(key.failure.detail)"
            throw Problem.invalid(
                [ProblemDocument.Item(pointer: "/payload", detail: detail)], in: "message",
                effect: "nothing was published")
        case .tooLarge(let tasks, let bytes):
            throw Problem.invalid(
                at: "/payload",
                "would produce about \(bytes) bytes of tasks for \(tasks) subscriptions; the limit is \(Limits.workflowBytes) bytes"
            )
        case .rejected(let rejection): throw submissionProblem(for: rejection, taskType: "")
        case .unknownTaskTypes(let types, let subscriptions):
            let typeNames = types.map { quoted($0) }.joined(separator: ", ")
            let names = subscriptions.prefix(10).map { quoted($0) }.joined(separator: ", ")
            let noun = subscriptions.count == 1 ? "subscription" : "subscriptions"
            throw Problem(
                .unknownTaskType,
                "unknown task \(types.count == 1 ? "type" : "types") \(typeNames) in \(noun) \(names); "
                    + "start a worker, or change or delete the \(noun); nothing was published")
        case .unavailable:
            throw Problem.unavailable(
                await service.health.notReadyReason()
                    ?? "\(service.nodeName) could not verify that its subscriptions are up to date; try again")
        }
    }

    /// Returns the response to a repeated publish request, whose idempotency key already published the message
    /// `messageID`.
    private func replayedPublishResponse(messageID: TaskID, topic: String) async throws -> Response {
        let headers: HTTPFields = [.location: "/api/workflows/\(messageID)", .idempotentReplayed: "true"]
        do {
            let workflow = try await service.workflows.workflow(messageID)
            return jsonResponse(PublishedDocument(topic: topic, WorkflowDocument(workflow)), headers: headers)
        } catch .archived(let bytes) {
            // Dropped: the decoding error. The client gets an error that reports the record as corrupt.
            guard let document = try? JSONDecoder().decode(WorkflowDocument.self, from: Data(bytes)) else {
                throw Problem(.internalError, "the record of message \(messageID) in Redis is corrupt", id: messageID)
            }
            return jsonResponse(PublishedDocument(topic: topic, document), headers: headers)
        } catch .expired {
            throw Problem(
                .resultExpired,
                "this message was already published as \(messageID), which has finished and is no longer stored",
                id: messageID)
        } catch {
            throw Problem(
                .unavailable,
                "this message was already published as \(messageID), whose state is currently unavailable; try again",
                id: messageID,
                headers: [.location: "/api/workflows/\(messageID)", .retryAfter: "1"])
        }
    }

    // MARK: Subscriptions

    /// Handles `GET /api/subscriptions`.
    func handleListSubscriptions(_ request: APIRequest) async throws -> Response {
        _ = try request.parseQuery(allowing: [])
        return jsonResponse(SubscriptionsDocument(try await currentSettings().subscriptions))
    }

    /// Handles `GET /api/subscriptions/{subscription}`.
    func handleGetSubscription(_ request: APIRequest) async throws -> Response {
        _ = try request.parseQuery(allowing: [])
        return jsonResponse(SubscriptionDocument(try await findSubscription(named: request.pathParameter)))
    }

    private func findSubscription(named name: String) async throws(Problem) -> Subscription {
        let all = try await currentSettings().subscriptions
        guard let found = all.first(where: { $0.name == name }) else {
            throw Problem(
                .notFound,
                "subscription \(quoted(name)) not found"
                    + (nearestName(to: name, among: all.map(\.name)).map { "; did you mean \"\($0)\"?" } ?? ""))
        }
        return found
    }

    /// Handles `PUT /api/subscriptions/{subscription}`.
    func handleSubscribe(_ request: APIRequest) async throws -> Response {
        let name = request.pathParameter
        _ = try request.parseQuery(allowing: [])
        _ = try BodyFormat.validate(request.headers, allowsNDJSON: false)
        guard NodeName.isValid(name) else {
            throw Problem.invalid(at: "subscription", "\(nameRule), got \(quoted(name))")
        }
        let (subscription, task) = try TopicParser.parseSubscription(named: name, body: request.body, now: clock())
        try await registerDeclaredTaskTypes(in: request)
        // Reject a subscription whose task type is unknown. If it were stored, publishing any matching message would
        // fail, and the other subscribers would not get that message either.
        let types = service.taskTypes.names
        if let type = task.requiredTypes.first(where: {
            !types.contains($0) && $0 != TaskSpec.nestedType
                && ($0 != TaskSpec.waitType || task.kind.isCompletedExternally)
        }) {
            throw Problem.unknownTaskType(
                type, closestMatch: nearestName(to: type, among: types),
                at: type == task.type ? "/task/task_type" : "/task/payload")
        }
        guard task.callbackURL == nil || service.submission.signsCallbacks else { throw Problem.callbackUnsigned }
        let isNew = try await !currentSettings().subscriptions.contains { $0.name == name }
        _ = try await changeSettings(.subscribe(subscription))
        return jsonResponse(
            SubscriptionDocument(subscription), status: isNew ? .created : .ok,
            headers: isNew ? [.location: "/api/subscriptions/\(name)"] : [:])
    }

    /// Handles `DELETE /api/subscriptions/{subscription}`.
    func handleUnsubscribe(_ request: APIRequest) async throws -> Response {
        _ = try request.parseQuery(allowing: [])
        _ = try await findSubscription(named: request.pathParameter)
        _ = try await changeSettings(.unsubscribe(request.pathParameter))
        return Response(status: .noContent)
    }
}

extension Operation.Parameter {
    static let topic = Self(
        name: "topic", location: "path", schema: ["type": "string"],
        description: "The topic, as dot-separated words such as orders.eu.paid.")
    static let subscription = Self(
        name: "subscription", location: "path", schema: ["type": "string"], description: "The subscription name.")
}

extension Schemas {
    static let topicSchemas: [String: JSONValue] = [
        "NewSubscription": newSubscription, "Subscription": SubscriptionDocument.objectSchema,
        "Subscriptions": SubscriptionsDocument.objectSchema, "Message": message,
        "Published": published,
    ]

    static let newSubscription: JSONValue = [
        "type": "object", "additionalProperties": false, "required": ["topic", "task"],
        "properties": [
            "topic": described(
                string,
                "A topic pattern such as `orders.*.paid` or `orders.#`. `*` matches one word, and `#` matches any number of words."
            ),
            "task": described(
                submissionSchema(in: .subscription),
                "The task to submit for each message. By default, its payload is the message's payload. "
                    + "In its payload, `ordering_key`, `fairness_key` and `unique` key, {{payload.NAME}} and {{topic}} refer to the message."
            ),
        ],
    ]

    static let message: JSONValue = [
        "type": "object", "additionalProperties": false,
        "properties": [
            "payload": requestSchema(for: .payload), "data": ["description": "Alias of `payload`."],
            "priority": described(priority, "Overrides the priority set by each subscription."),
            "idempotency_key": described(
                key, "Makes publishing safe to repeat. The same request with this key returns the original tasks."),
            "idempotency_window": secondsSchema(
                description: "Seconds to remember the idempotency key. Defaults to one day.",
                maxSeconds: Limits.horizonSeconds),
        ],
    ]
}
