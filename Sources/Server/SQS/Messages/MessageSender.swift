import ApusDigests
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews

/// The actions that send messages. A response is sent once the messages are durable on all replicas.
enum MessageSender {
    /// A valid message, and the checksums to return for it.
    private struct Draft {
        let spec: TaskSpec
        let checksums: [SQSValue.Member]
    }

    static func sendMessage(_ call: SQSCall) async throws(SQSError) -> SQSValue? {
        let draft = try makeDraft(of: call.parameters, in: try call.queue(), for: call)
        return try result(of: await call.service.submission.submit([draft.spec]).first, for: draft).get()
    }

    static func sendMessageBatch(_ call: SQSCall) async throws(SQSError) -> SQSValue? {
        let queue = try call.queue()
        let batch = try Batch(call)
        var (drafts, specs, size): ([Result<Draft, SQSError>], [TaskSpec], Int) = ([], [], 0)
        for entry in batch.entries {
            // As at AWS, these mistakes fail the whole batch. Skipping one message would break the order of its group.
            try requireFIFOParameters(in: entry, for: queue)
            // Dropped: the error of invalid content, which `makeDraft` reports for this entry.
            size += (try? content(of: entry).size) ?? 0
            drafts.append(Result { () throws(SQSError) in try makeDraft(of: entry, in: queue, for: call) })
            if case .success(let draft)? = drafts.last { specs.append(draft.spec) }
        }
        guard size <= Limits.sqsMessageBytes else {
            throw SQSError(
                prefixed: "BatchRequestTooLong",
                "Batch requests cannot be longer than \(Limits.sqsMessageBytes) bytes. You have sent \(size) bytes.")
        }
        var outcomes = await call.service.submission.submit(specs)[...]
        return try batch.response(for: drafts.map { $0.flatMap { result(of: outcomes.popFirst(), for: $0) } })
    }

    private static func result(of outcome: SubmissionOutcome?, for draft: Draft) -> Result<SQSValue?, SQSError> {
        switch outcome {
        case .accepted(let task)?:
            var members = [SQSValue.Member(name: "MessageId", value: .text(task.id.description))] + draft.checksums
            if draft.spec.isFIFOMessage {
                members.append(SQSValue.Member(name: "SequenceNumber", value: .text(task.id.sequenceNumber)))
            }
            return .success(.object(members))
        case .rejected(let rejection)?: return .failure(SQSError(rejection))
        case nil: return .failure(.unavailable("the message could not be routed to a node; try again"))
        }
    }

    private static func content(of parameters: SQSValue) throws(SQSError) -> MessageContent {
        var content = MessageContent(body: try parameters.requiredText("MessageBody"))
        content.attributes = try MessageAttribute.list("MessageAttributes", in: parameters)
        return content
    }

    private static func makeDraft(of parameters: SQSValue, in queue: SQSQueue, for call: SQSCall) throws(SQSError)
        -> Draft
    {
        var content = try content(of: parameters)
        guard content.size <= queue.number(.maximumSize) else {
            throw .invalid(
                "One or more parameters are invalid. Reason: Message must be shorter than \(queue[.maximumSize]) bytes."
            )
        }
        guard content.body.isAllowedInMessage else {
            throw SQSError(
                "InvalidMessageContents",
                "MessageBody has a control character that SQS does not allow; encode the body in base64.")
        }
        let system = try MessageAttribute.list("MessageSystemAttributes", in: parameters)
        if let other = system.first(where: { $0.name != "AWSTraceHeader" }) {
            throw .invalidValue(other.name, of: "MessageSystemAttributes", reason: "Only AWSTraceHeader is supported.")
        }
        content.traceHeader = system.first?.text
        try requireFIFOParameters(in: parameters, for: queue)
        let group = try identifier("MessageGroupId", in: parameters)
        let body = Array(content.body.utf8)
        if queue.isFIFO {
            content.deduplicationID =
                try identifier("MessageDeduplicationId", in: parameters) ?? Hex.encode(SHA256.digest(of: body)[...])
        }

        var spec = content.taskSpec(in: queue, group: group, sender: call.token?.name)
        guard spec.payload.count <= Limits.payloadBytes - Limits.messageOriginBytes else {
            throw .invalid(
                "The message takes \(spec.payload.count) bytes as JSON, and Apus stores at most \(Limits.payloadBytes - Limits.messageOriginBytes)."
            )
        }
        spec.delay = UInt64(try delaySeconds(in: parameters, for: queue)) * 1000
        if let id = content.deduplicationID {
            spec.idempotency = TaskSpec.Idempotency(
                key: queue.sqs.idempotencyKey(forDeduplicationID: id, group: group),
                seconds: Limits.sqsDeduplicationSeconds)
        }
        var checksums = [SQSValue.Member(name: "MD5OfMessageBody", value: .md5(of: body))]
        for (name, attributes) in [
            ("MD5OfMessageAttributes", content.attributes), ("MD5OfMessageSystemAttributes", system),
        ] {
            if let checksum = MessageAttribute.checksum(of: attributes) {
                checksums.append(SQSValue.Member(name: name, value: checksum))
            }
        }
        return Draft(spec: spec, checksums: checksums)
    }

    private static func requireFIFOParameters(in parameters: SQSValue, for queue: SQSQueue) throws(SQSError) {
        let deduplicationID = try parameters.text("MessageDeduplicationId")
        guard queue.isFIFO else {
            if let deduplicationID { throw invalidForQueueType(deduplicationID, of: "MessageDeduplicationId") }
            return
        }
        _ = try parameters.requiredText("MessageGroupId")
        guard deduplicationID != nil || queue[.contentDeduplication] == "true" else {
            throw .invalid(
                "The queue should either have ContentBasedDeduplication enabled or MessageDeduplicationId provided explicitly"
            )
        }
    }

    private static func delaySeconds(in parameters: SQSValue, for queue: SQSQueue) throws(SQSError) -> Int {
        guard let delay = try parameters.integer("DelaySeconds", in: Limits.sqsDelaySeconds) else {
            return queue.number(.delay)
        }
        guard queue.isFIFO else { return delay }
        guard delay == 0 else { throw invalidForQueueType(String(delay), of: "DelaySeconds") }
        return queue.number(.delay)
    }

    private static func identifier(_ name: String, in parameters: SQSValue) throws(SQSError) -> String? {
        guard let text = try parameters.text(name) else { return nil }
        guard (1...128).contains(text.utf8.count), text.utf8.allSatisfy({ (0x21...0x7E).contains($0) }) else {
            throw .invalidValue(
                text, of: name, reason: "Must be 1 to 128 ASCII letters, digits and punctuation characters.")
        }
        return text
    }

    private static func invalidForQueueType(_ value: String, of name: String) -> SQSError {
        .invalidValue(value, of: name, reason: "The request include parameter that is not valid for this queue type.")
    }
}
