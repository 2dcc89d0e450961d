import ApusPrimitives
import ApusService
import ApusViews

/// The actions that create, change and delete queues. A change is in effect on every node when its response is sent.
enum QueueChanges {
    static func createQueue(_ call: SQSCall) async throws(SQSError) -> SQSValue? {
        let name = try call.parameters.text("QueueName") ?? ""
        let given = try call.parameters.textMap("Attributes")
        let isFIFO = given[QueueAttribute.fifo.name]?.lowercased() == "true"
        let hasSuffix = name.hasSuffix(SQSQueueSettings.fifoSuffix)
        guard name.utf8.count <= Limits.sqsNameBytes,
            name.dropLast(hasSuffix ? SQSQueueSettings.fifoSuffix.count : 0).isSQSIdentifier
        else {
            throw .invalid("Can only include alphanumeric characters, hyphens, or underscores. 1 to 80 in length")
        }
        guard isFIFO == hasSuffix else {
            throw .invalid("A FIFO queue needs both the attribute FifoQueue=true and a name that ends with .fifo.")
        }
        let attributes = try QueueAttribute.normalize(given, isFIFO: isFIFO)
        let apusName = try call.permittedQueueName().apus
        var settings = try call.settings()
        if settings.queueSettings(named: apusName).sqs == nil {
            try call.requireLatestSettings()
            try call.requireScope(.admin)
            var sqs = SQSQueueSettings(
                name: name, generation: call.endpoint.randomNumber(), createdAt: call.endpoint.clock())
            sqs.attributes = RedrivePolicy.addingCompactMarker(to: attributes).filter { !$0.value.isEmpty }
            // The JSON protocol spells this one parameter in lowercase.
            sqs.tags = try validatedTags(
                try call.parameters.textMap(call.parameters["tags"] == nil ? "Tags" : "tags"), for: sqs)
            try validateRedrivePolicy(in: attributes, ofQueueNamed: name, in: settings)
            settings = try await apply(.create(sqs), toQueue: apusName, for: call)
        } else if await !call.service.settings.confirmSettingsAreInEffect() {
            // The queue may stem from a request that is still unconfirmed, so that other nodes do not know it yet.
            throw .unavailable("not all nodes have confirmed that they know the queue; try again")
        }
        guard let queue = SQSQueue(settings.queueSettings(named: apusName)) else {
            throw .unavailable("the queue was deleted while it was being created; try again")
        }
        guard queue.sqs.name == name else {
            throw nameExists("The SQS queue \(queue.sqs.name) already uses the Apus queue \(apusName).")
        }
        if let different = attributes.keys.filter({ queue.sqs.attributes[$0] ?? "" != attributes[$0] }).min() {
            throw nameExists(
                "A queue already exists with the same name and a different value for attribute \(different)")
        }
        return SQSValue(["QueueUrl": call.url(of: queue)])
    }

    static func setQueueAttributes(_ call: SQSCall) async throws(SQSError) -> SQSValue? {
        let queue = try call.queue()
        var update = emptyUpdate(of: queue, for: call)
        update.attributes = RedrivePolicy.addingCompactMarker(
            to: try QueueAttribute.normalize(try call.parameters.textMap("Attributes"), isFIFO: queue.isFIFO))
        try validateRedrivePolicy(in: update.attributes, ofQueueNamed: queue.sqs.name, in: try call.settings())
        _ = try await apply(.update(update, removedTags: []), toQueue: queue.settings.name, for: call)
        return nil
    }

    static func tagQueue(_ call: SQSCall) async throws(SQSError) -> SQSValue? {
        let queue = try call.queue()
        var update = emptyUpdate(of: queue, for: call)
        update.tags = try validatedTags(try call.parameters.textMap("Tags"), for: queue.sqs)
        guard !update.tags.isEmpty else { throw .missingParameter("Tags") }
        _ = try await apply(.update(update, removedTags: []), toQueue: queue.settings.name, for: call)
        return nil
    }

    static func untagQueue(_ call: SQSCall) async throws(SQSError) -> SQSValue? {
        let queue = try call.queue()
        let keys = try call.parameters.texts("TagKeys")
        guard !keys.isEmpty else { throw invalidTagKey }
        _ = try await apply(
            .update(emptyUpdate(of: queue, for: call), removedTags: keys), toQueue: queue.settings.name, for: call)
        return nil
    }

    static func purgeQueue(_ call: SQSCall) async throws(SQSError) -> SQSValue? {
        try await cancelMessages(of: try call.queue(), for: call)
        return nil
    }

    /// Deletes the queue's messages and SQS settings. Settings that were made through the Apus API remain.
    static func deleteQueue(_ call: SQSCall) async throws(SQSError) -> SQSValue? {
        let queue = try call.queue()
        // Purge first, so that the queue still exists for a retry if a node does not respond. The second purge removes
        // the messages that were sent in between, which a new queue of the same name would otherwise inherit.
        try await cancelMessages(of: queue, for: call)
        _ = try await apply(.replace(nil), toQueue: queue.settings.name, for: call)
        try await cancelMessages(of: queue, for: call)
        return nil
    }

    private static func cancelMessages(of queue: SQSQueue, for call: SQSCall) async throws(SQSError) {
        var query = TaskQuery(queue: queue.settings.name, taskType: queue.taskType)
        repeat {
            let outcome = await call.service.tasks.cancelAll(query, isDryRun: false)
            if let node = outcome.missing.first {
                throw .unavailable("\(node) did not respond, so some messages may remain; try again")
            }
            query.before = outcome.nextCursor
        } while query.before != nil
    }

    private static func emptyUpdate(of queue: SQSQueue, for call: SQSCall) -> SQSQueueSettings {
        SQSQueueSettings(name: "", generation: queue.sqs.generation, createdAt: call.endpoint.clock())
    }

    private static func apply(_ change: SQSQueueChange, toQueue name: String, for call: SQSCall) async throws(SQSError)
        -> ClusterSettings
    {
        switch await call.service.settings.changeSettings(.queue(name, [.sqs(change)])) {
        case .applied(let settings): return settings
        case .rejected(.tooManyQueues):
            throw SQSError(
                "OverLimit", "At most \(Limits.configuredQueues) queues can have settings; delete a queue first.")
        case .rejected:
            throw SQSError(
                "OverLimit",
                "Attributes and tags are limited to \(Limits.sqsQueueBytes) bytes per queue and \(Limits.sqsBytes) bytes in total."
            )
        case .unavailable(let reason), .unconfirmed(let reason): throw .unavailable(reason)
        }
    }

    private static func validateRedrivePolicy(
        in attributes: [String: String], ofQueueNamed name: String, in settings: ClusterSettings
    ) throws(SQSError) {
        guard let json = attributes[QueueAttribute.redrivePolicy.name], let policy = RedrivePolicy(json) else { return }
        let reason: String
        if let target = SQSQueue(named: policy.targetName, in: settings) {
            if target.sqs.name != name, target.isFIFO == name.hasSuffix(SQSQueueSettings.fifoSuffix) { return }
            reason = "The dead-letter queue must be another queue of the same type, FIFO or standard."
        } else {
            reason = "Dead letter target does not exist."
        }
        throw .invalidValue(json, of: QueueAttribute.redrivePolicy.name, reason: reason)
    }

    private static func validatedTags(_ tags: [String: String], for queue: SQSQueueSettings) throws(SQSError)
        -> [String: String]
    {
        guard tags.keys.allSatisfy({ (1...128).contains($0.unicodeScalars.count) }) else { throw invalidTagKey }
        guard tags.values.allSatisfy({ $0.unicodeScalars.count <= 256 }) else {
            throw .invalid("Tag values must be at most 256 characters in length.")
        }
        guard queue.tags.count + tags.keys.count(where: { queue.tags[$0] == nil }) <= Limits.sqsTags else {
            throw .invalid("Too many tags added for queue \(queue.name).")
        }
        return tags
    }

    private static let invalidTagKey = SQSError.invalid("Tag keys must be between 1 and 128 characters in length.")

    private static func nameExists(_ message: String) -> SQSError {
        SQSError("QueueNameExists", code: "QueueAlreadyExists", message)
    }
}
