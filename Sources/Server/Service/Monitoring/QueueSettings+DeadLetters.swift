public import ApusViews

extension [QueueSettings] {
    /// The names of the SQS queues in which dead letters wait for an operator instead of a consumer: the targets of
    /// redrive policies. A target with a policy of its own is excluded, because it is a retry stage that has consumers.
    public var sqsDeadLetterQueues: Set<String> {
        let targets = Set(compactMap { $0.sqs?.redriveTarget })
        return Set(
            compactMap { queue in
                guard let sqs = queue.sqs, sqs.redriveTarget == nil, targets.contains(sqs.name) else { return nil }
                return queue.name
            })
    }
}

extension SQSQueueSettings {
    /// The SQS name of the dead-letter queue. The policy is stored in a normal form, in which this name ends the last
    /// string before `"maxReceiveCount"`.
    fileprivate var redriveTarget: String? {
        attributes["RedrivePolicy"]?.split(separator: "\"").dropLast(3).last?.split(separator: ":").last.map(
            String.init)
    }
}
