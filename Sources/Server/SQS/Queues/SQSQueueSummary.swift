package import ApusViews

/// The attributes of an SQS queue that the HTTP API shows, with their defaults filled in.
package struct SQSQueueSummary {
    package let name: String
    package let isFIFO: Bool
    package let visibilitySeconds: Int
    package let retentionSeconds: Int
    /// Nil if the queue has no dead-letter queue. That queue may have been deleted.
    package let redrive: (maxReceiveCount: Int, queue: String, sqsName: String)?

    /// Returns nil if no SQS client has created the queue.
    package init?(_ settings: QueueSettings) {
        guard let queue = SQSQueue(settings) else { return nil }
        (name, isFIFO) = (queue.sqs.name, queue.isFIFO)
        (visibilitySeconds, retentionSeconds) = (queue.number(.visibility), queue.number(.retention))
        redrive = queue.redrivePolicy.map { ($0.maxReceiveCount, SQSQueue.apusName(for: $0.targetName), $0.targetName) }
    }
}
