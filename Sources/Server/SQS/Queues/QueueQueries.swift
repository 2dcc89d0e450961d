import ApusPrimitives
import ApusTaskLedger
import ApusViews

/// The actions that read queues.
enum QueueQueries {
    private static let countNames = [
        "ApproximateNumberOfMessages", "ApproximateNumberOfMessagesNotVisible", "ApproximateNumberOfMessagesDelayed",
    ]

    static func getQueueURL(_ call: SQSCall) throws(SQSError) -> SQSValue? {
        _ = try call.parameters.requiredText("QueueName")
        return SQSValue(["QueueUrl": call.url(of: try call.queue())])
    }

    static func listQueueTags(_ call: SQSCall) throws(SQSError) -> SQSValue? {
        SQSValue(["Tags": .map(try call.queue().sqs.tags)])
    }

    static func listQueues(_ call: SQSCall) throws(SQSError) -> SQSValue? {
        let prefix = try call.parameters.text("QueueNamePrefix") ?? ""
        let (urls, next) = try page(for: call) { $0.sqs.name.hasPrefix(prefix) }
        return SQSValue(["QueueUrls": urls.isEmpty ? nil : .list(urls), "NextToken": next])
    }

    static func listDeadLetterSourceQueues(_ call: SQSCall) throws(SQSError) -> SQSValue? {
        let target = try call.queue().sqs.name
        let (urls, next) = try page(for: call) { $0.redrivePolicy?.targetName == target }
        return SQSValue(["queueUrls": .list(urls), "NextToken": next])
    }

    /// Returns the URLs of the matching queues that the caller may access. The page token is the last queue's Apus name.
    private static func page(for call: SQSCall, where isIncluded: (SQSQueue) -> Bool) throws(SQSError) -> (
        urls: [SQSValue], next: SQSValue?
    ) {
        try call.requireLatestSettings()
        let limit = try call.parameters.integer("MaxResults", in: 1...1000) ?? Limits.configuredQueues
        let previous = try call.parameters.text("NextToken") ?? ""
        let queues = try call.settings().queues.compactMap(SQSQueue.init).filter {
            $0.settings.name > previous && call.mayAccess(queueNamed: $0.sqs.name, storedAs: $0.settings.name)
                && isIncluded($0)
        }
        return (queues.prefix(limit).map(call.url), queues.count > limit ? .text(queues[limit - 1].settings.name) : nil)
    }

    static func getQueueAttributes(_ call: SQSCall) async throws(SQSError) -> SQSValue? {
        let queue = try call.queue()
        let names = try call.parameters.texts("AttributeNames")
        let wantsAll = names.contains("All")
        var values = [
            "QueueArn": call.arn(ofQueueNamed: queue.sqs.name),
            "CreatedTimestamp": String(queue.sqs.createdAt.milliseconds / 1000),
            "LastModifiedTimestamp": String(queue.sqs.modifiedAt.milliseconds / 1000),
        ]
        for attribute in QueueAttribute.all {
            values[attribute.name] = queue.isFIFO || !attribute.isOnlyForFIFO ? queue[attribute] : ""
        }
        if queue.sqs.attributes[RedrivePolicy.compactMarker] != nil {
            values[QueueAttribute.redrivePolicy.name] = queue.redrivePolicy?.compactJSON ?? ""
        }
        // Counting queries every node, so it is done only on request.
        if wantsAll || names.contains(where: countNames.contains) {
            let counts = try await call.messageCounts(of: queue)
            for (name, count) in zip(countNames, [counts.visible, counts.inFlight, counts.delayed]) {
                values[name] = String(count)
            }
        }
        if let unknown = names.first(where: { $0 != "All" && values[$0] == nil }) { throw .unknownAttribute(unknown) }
        return SQSValue([
            "Attributes": .map(values.filter { !$0.value.isEmpty && (wantsAll || names.contains($0.key)) })
        ])
    }
}
