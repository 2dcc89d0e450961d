import ApusAPIModel
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews

/// Parses pub/sub subscriptions and published messages.
///
/// A subscription's task is stored as the client sent it, and is parsed again for every message. Delays therefore count
/// from the time of publishing, and the queue's settings at that time apply.
enum TopicParser {
    /// Returns the error message for a task field that is not allowed in a subscription.
    private static func disallowedFieldMessage(for field: TaskField) -> String {
        switch field {
        case .runAt: "is not allowed in a subscription; use delay, which counts from when the message is published"
        case .expiresAt:
            "is not allowed in a subscription; use expires_in, which counts from when the message is published"
        case .idempotencyKey, .idempotencyWindow: "is not allowed in a subscription; set it on the published message"
        default: "is not allowed in a subscription"
        }
    }

    private static let keyContext = KeyContext(isInSubscription: true)

    static let topicRule =
        "must be at most \(Limits.topicBytes) bytes of dot-separated words made of letters, digits, _ and -"
    static let patternRule = topicRule + " (* matches one word, # matches any number of words)"

    // MARK: Subscriptions

    /// Parses the body of `PUT /api/subscriptions/{subscription}`.
    ///
    /// - Returns: The subscription, and its task, whose payload and keys are templates.
    static func parseSubscription(
        named name: String, body: [UInt8], now: Timestamp
    ) throws(Problem) -> (subscription: Subscription, task: TaskSpec) {
        var reader = FieldReader(JSONPullParser(body), limit: APILimits.reportedErrors)
        var pattern: TopicPattern?
        var task: [UInt8]?
        var spec: TaskSpec?
        do throws(JSONError) {
            try forEachJSONMember(in: &reader, allowedNames: ["topic", "task"]) {
                (reader, key, pointer) throws(JSONError) in
                if key == "topic" {
                    guard let text = try reader.readString(at: pointer) else { return }
                    pattern = TopicPattern(text)
                    if pattern == nil { reader.reportError(at: pointer, "\(patternRule), got \(quoted(text))") }
                } else if try reader.validateNextValueKind(
                    .object, at: pointer, describedAs: "an object with \"task_type\"")
                {
                    let range = try reader.parser.skipValue()
                    task = Array(reader.parser.bytes[range])
                }
            }
            if let task { spec = try parseSubscriptionTask(json: task, now: now, reportingErrorsTo: &reader) }
            try reader.parser.requireEndOfInput()
        } catch {
            throw Problem.malformedJSON(error)
        }
        if reader.errors.isEmpty {
            if pattern == nil { reader.reportError(at: "/topic", "is required") }
            if task == nil { reader.reportError(at: "/task", "is required") }
        }
        guard reader.errors.isEmpty, let pattern, let task, let spec else {
            throw Problem.invalid(reader.errors, in: "subscription", effect: "nothing was changed")
        }
        return (Subscription(name: name, pattern: pattern, task: task), spec)
    }

    /// Validates a subscription's task, and returns its spec. Nil if an error was reported.
    private static func parseSubscriptionTask(
        json task: [UInt8], now: Timestamp, reportingErrorsTo reader: inout FieldReader
    ) throws(JSONError) -> TaskSpec? {
        guard task.count <= Limits.subscribedTaskBytes else {
            reader.reportError(at: "/task", "must be at most \(Limits.subscribedTaskBytes) bytes, got \(task.count)")
            return nil
        }
        var keys = JSONPullParser(task)
        try keys.beginObject()
        var isFirst = true
        while let key = try keys.readNextKey(isFirst: &isFirst) {
            let isNull = try keys.peekValueKind() == .null
            try keys.skipValue()
            if !isNull, let field = TaskField(key), !field.isAllowed(in: .subscription) {
                reader.reportError(at: "/task" + jsonPointerSegment(for: key), disallowedFieldMessage(for: field))
            }
        }
        var parser = JSONPullParser(task)
        switch try SubmissionParser.parse(&parser, now: now, keyContext: keyContext) {
        case .spec(let spec):
            if let (field, path) = unknownPlaceholder(in: spec) {
                reader.reportError(
                    at: "/task/" + field.rawValue,
                    "has the unknown placeholder {{\(path)}}; use {{topic}}, {{payload}}, or a field such as {{payload.order.id}}"
                )
                return nil
            }
            guard spec.metadata.count + 2 > Limits.metadataEntries else { return spec }
            reader.reportError(
                at: "/task/metadata",
                "must have at most \(Limits.metadataEntries - 2) entries, because the topic and subscription names are added to it"
            )
        case .invalid(let items): for item in items { reader.reportError(at: "/task" + item.pointer, item.detail) }
        }
        return nil
    }

    /// Returns the first placeholder in a subscription's task that does not refer to the message.
    private static func unknownPlaceholder(in spec: TaskSpec) -> (field: TaskField, path: String)? {
        for path in PayloadTemplate(spec.payload).placeholderPaths
        where !TopicMessage.placeholderRoots.contains(String(path.prefix { $0 != "." })) {
            return (.payload, path)
        }
        var keys: [(TaskField, String)] = []
        if let claim = spec.keyClaim {
            keys.append((claim.unique == nil ? .orderingKey : .unique, claim.unique?.key ?? claim.orderingKey))
        }
        if let key = spec.fairnessKey, KeyTemplate(key).hasKnownPlaceholder { keys.append((.fairnessKey, key)) }
        for (field, key) in keys {
            for path in KeyTemplate(key).placeholderPaths where !TopicMessage.isPlaceholder(path) {
                return (field, path)
            }
        }
        return nil
    }

    // MARK: Messages

    /// Parses the body of `POST /api/topics/{topic}`.
    ///
    /// - Parameter idempotencyKey: The value of the `Idempotency-Key` header, or nil if the header is absent.
    static func parseMessage(topic: String, body: [UInt8], idempotencyKey: String?) throws(Problem) -> TopicMessage {
        var reader = FieldReader(JSONPullParser(body), limit: APILimits.reportedErrors)
        var message = TopicMessage(topic: topic)
        var keys = IdempotencyFields(header: idempotencyKey)
        var hasPayload = false
        do throws(JSONError) {
            let names = ["payload", "data", "priority", "idempotency_key", "idempotency_window"]
            try forEachJSONMember(in: &reader, allowedNames: names) { (reader, name, pointer) throws(JSONError) in
                switch name {
                case "priority": message.priority = try reader.readPriority(at: pointer)
                case "idempotency_key": try keys.readKey(at: pointer, from: &reader)
                case "idempotency_window": try keys.readWindow(at: pointer, from: &reader)
                default:
                    let isNull = try reader.parser.peekValueKind() == .null
                    let range = try reader.parser.skipValue()
                    guard !isNull else { return }
                    if hasPayload {
                        reader.reportError(at: pointer, "must not be set twice; \"data\" is an alias of \"payload\"")
                    }
                    hasPayload = true
                    guard range.count <= Limits.payloadBytes else {
                        return reader.reportError(
                            at: pointer, "must be at most \(Limits.payloadBytes) bytes, got \(range.count)")
                    }
                    message.payload = Array(reader.parser.bytes[range])
                }
            }
            try reader.parser.requireEndOfInput()
        } catch {
            throw Problem.malformedJSON(error)
        }
        if let problem = keys.problem { reader.reportError(at: problem.pointer, problem.detail) }
        guard reader.errors.isEmpty else {
            throw Problem.invalid(reader.errors, in: "message", effect: "nothing was published")
        }
        message.idempotency = keys.idempotencySettings(
            bodyDigest: Fingerprint.digest(ofBytes: Array(topic.utf8) + [0] + body))
        return message
    }

    /// Returns the task that a subscription creates for a message published now. Nil if the stored task definition is
    /// invalid, which can happen if another Apus version accepted it.
    static func parseTask(of subscription: Subscription, now: Timestamp, settings: ClusterSettings) -> TaskSpec? {
        var parser = JSONPullParser(subscription.task)
        // Dropped: the JSON error. On nil, the publisher gets an error that names the subscription.
        let parsed = try? SubmissionParser.parse(
            &parser, now: now, settings: settings, keyContext: keyContext)
        guard case .spec(let spec)? = parsed else {
            return nil
        }
        return spec
    }

    /// Calls `readMember` with the name and JSON pointer of each member of the request body, which must be a JSON
    /// object.
    private static func forEachJSONMember(
        in reader: inout FieldReader, allowedNames names: [String],
        _ readMember: (inout FieldReader, String, String) throws(JSONError) -> Void
    ) throws(JSONError) {
        guard try reader.validateRootIsObject(describedAs: "an object with any of \(names.joined(separator: ", "))")
        else {
            return
        }
        try reader.parser.beginObject()
        var members = FieldReader.Members(of: names)
        while let (key, fieldPointer) = try reader.nextMember(&members) { try readMember(&reader, key, fieldPointer) }
    }
}
