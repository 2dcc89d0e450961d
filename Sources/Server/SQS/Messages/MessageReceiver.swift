import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews
import ApusWebServer

/// Handles one `ReceiveMessage` request.
struct MessageReceiver {
    private let call: SQSCall
    private let queue: SQSQueue
    private let visibility: Int
    private let attributeNames: [String]
    private let systemAttributeNames: [String]
    private var request: LeaseRequest

    static func receiveMessage(_ call: SQSCall) async throws(SQSError) -> SQSValue? {
        var receiver = try MessageReceiver(call)
        let id = ObjectIdentifier(call.request.client)
        let pollingToken = receiver.request.wait > .zero ? call.token : nil
        if let pollingToken {
            do {
                try call.endpoint.authority.registerLongPoll(id, of: pollingToken, end: call.request.client.endLongPoll)
            } catch { throw SQSError(error) }
        }
        defer { if let pollingToken { call.endpoint.authority.unregisterLongPoll(id, of: pollingToken) } }
        let tasks = try await receiver.leaseMessages()
        return SQSValue(["Messages": tasks.isEmpty ? nil : .list(tasks.map(receiver.message))])
    }

    private init(_ call: SQSCall) throws(SQSError) {
        let parameters = call.parameters
        self.call = call
        queue = try call.queue()
        visibility =
            try parameters.integer("VisibilityTimeout", in: Limits.sqsVisibilitySeconds) ?? queue.number(.visibility)
        attributeNames = try parameters.texts("MessageAttributeNames")
        systemAttributeNames = try parameters.texts("AttributeNames") + parameters.texts("MessageSystemAttributeNames")
        // A lease that ended at once could return the same message twice in one response. For a visibility timeout of
        // 0, the messages are therefore leased briefly and then released.
        request = LeaseRequest(
            worker: NodeName(call.token?.name ?? "sqs") ?? call.service.nodeName, taskTypes: [queue.taskType],
            queues: [queue.settings.name],
            limit: try parameters.integer("MaxNumberOfMessages", in: 1...Limits.sqsBatchEntries) ?? 1,
            wait: .seconds(
                try parameters.integer("WaitTimeSeconds", in: Limits.sqsWaitSeconds) ?? queue.number(.waitTime)),
            leaseDuration: visibility == 0 ? Limits.sqsRetryDelay : .seconds(visibility))
        request.isFixed = true
    }

    /// Leases messages. Polls again if all of them were moved to the dead-letter queue.
    private mutating func leaseMessages() async throws(SQSError) -> [LeasedTask] {
        let deadline = call.endpoint.clock() + request.wait
        for _ in 0..<Limits.redriveRounds {
            let leased = try await poll()
            // The attributes may have changed during a long poll, and the queue may have been deleted.
            guard let current = SQSQueue(named: queue.sqs.name, in: try call.settings()),
                current.sqs.generation == queue.sqs.generation
            else {
                await returnUndelivered(leased)
                throw .queueDoesNotExist
            }
            let (tasks, unmoved) = await Redrive.removingDeadLetters(from: leased, of: current, service: call.service)
            await returnUndelivered(unmoved)
            let denial = accessDenial
            if denial != nil || call.request.client.hasLeft {
                await returnUndelivered(tasks)
                if let denial { throw SQSError(denial) }
                return []
            }
            // If the release fails, the messages become visible when their leases end.
            if visibility == 0 { _ = await call.service.workers.reportOutcomes(tasks.map { ($0.lease, .released) }) }
            guard tasks.isEmpty, !leased.isEmpty, unmoved.isEmpty else { return tasks }
            request.wait = max(.zero, min(request.wait, deadline - call.endpoint.clock()))
        }
        return []
    }

    private var accessDenial: AccessDenial? {
        do { try call.endpoint.authority.requireStillAuthorized(call.token) } catch { return error }
        return nil
    }

    private func poll() async throws(SQSError) -> [LeasedTask] {
        let response = await runUntilClientDisconnects(call.request.client, on: call.endpoint.executor) {
            [service = call.service, request] in
            await service.workers.leaseTasks(request)
        }
        switch response {
        case .tasks(let tasks, _): return tasks
        case .unavailable(let reason): throw .unavailable(reason)
        case .tooManyTypes: return []
        }
    }

    /// Makes messages visible again without counting a receive.
    private func returnUndelivered(_ tasks: [LeasedTask]) async {
        await call.service.workers.returnUndeliveredLeases(tasks.map(\.lease), of: request)
    }

    // MARK: Response

    private func message(for task: LeasedTask) -> SQSValue {
        let content = MessageContent(payload: task.spec.payload)
        let attributes = content.attributes.filter { attribute in
            attributeNames.contains { pattern in
                ["All", ".*", "*", attribute.name].contains(pattern)
                    || pattern.hasSuffix(".*") && attribute.name.hasPrefix(pattern.dropLast(2))
            }
        }
        return SQSValue([
            "MessageId": .text((content.origin?.messageID ?? task.lease.attempt.id).description),
            "ReceiptHandle": .text(queue.receiptHandle(for: task.lease)),
            "MD5OfBody": .md5(of: Array(content.body.utf8)),
            "Body": .text(content.body), "Attributes": systemAttributes(of: task, content: content),
            "MD5OfMessageAttributes": MessageAttribute.checksum(of: attributes),
            "MessageAttributes": MessageAttribute.value(of: attributes),
        ])
    }

    private func systemAttributes(of task: LeasedTask, content: MessageContent) -> SQSValue? {
        guard !systemAttributeNames.isEmpty else { return nil }
        let id = task.lease.attempt.id
        let all: [(name: String, value: String?)] = [
            ("SenderId", task.spec.submittedBy ?? SQSCall.account),
            ("SentTimestamp", String((content.origin?.messageID ?? id).createdAt.milliseconds)),
            ("ApproximateReceiveCount", String(UInt64(task.attemptNumber) + UInt64(content.origin?.receiveCount ?? 0))),
            ("ApproximateFirstReceiveTimestamp", task.firstLeasedAt.map { String($0.milliseconds) }),
            ("MessageGroupId", task.spec.fairnessKey), ("MessageDeduplicationId", content.deduplicationID),
            ("SequenceNumber", queue.isFIFO ? id.sequenceNumber : nil), ("AWSTraceHeader", content.traceHeader),
            ("DeadLetterQueueSourceArn", content.origin.map { call.arn(ofQueueNamed: $0.queue) }),
        ]
        let wantsAll = systemAttributeNames.contains("All")
        let members = all.compactMap { name, value in
            wantsAll || systemAttributeNames.contains(name)
                ? value.map { SQSValue.Member(name: name, value: .text($0)) } : nil
        }
        return members.isEmpty ? nil : .object(members)
    }
}

extension Limits {
    /// The maximum number of polls in one request, which bounds the time that a request spends moving dead letters.
    fileprivate static let redriveRounds = 100
}
