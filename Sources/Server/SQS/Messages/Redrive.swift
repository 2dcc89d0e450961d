import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews

/// Moves messages that were received too often to their queue's dead-letter queue.
///
/// A move has two steps: a copy is submitted to the dead-letter queue, and the original is completed. If the node dies
/// in between, the original's lease ends and a later receive repeats both steps. The copy's idempotency key is the
/// original's ID, and lasts as long as the original can, so the dead-letter queue gets the message exactly once.
enum Redrive {
    /// Moves the leased messages that have exceeded `maxReceiveCount`, and returns the others. If the dead-letter queue
    /// no longer exists or has no capacity, all messages are deliverable. Those whose move failed for another reason are
    /// `unmoved`, and a later receive must try again.
    static func removingDeadLetters(from tasks: [LeasedTask], of queue: SQSQueue, service: any ClusterService) async
        -> (deliverable: [LeasedTask], unmoved: [LeasedTask])
    {
        guard tasks.contains(where: { $0.attemptNumber > 1 }), let policy = queue.redrivePolicy,
            let settings = service.settings.lastSeen,
            let target = SQSQueue(named: policy.targetName, in: settings)
        else { return (tasks, []) }
        let deadLetters = tasks.filter { $0.attemptNumber > policy.maxReceiveCount }
        guard !deadLetters.isEmpty else { return (tasks, []) }
        let outcomes = await service.submission.submit(deadLetters.map { copy(of: $0, from: queue, to: target) })
        var (copied, failed): ([WorkerLease], [WorkerLease]) = ([], [])
        for (task, outcome) in zip(deadLetters, outcomes) {
            switch outcome {
            case .accepted: copied.append(task.lease)
            // Only consumers can free capacity, so withholding the message from them could keep a full cluster full.
            case .rejected(.full), .rejected(.keysFull), .rejected(.queueFull), .rejected(.diskFull): break
            case .rejected: failed.append(task.lease)
            }
        }
        _ = await service.workers.reportOutcomes(copied.map { ($0, .deleted) })
        return (
            tasks.filter { !copied.contains($0.lease) && !failed.contains($0.lease) },
            tasks.filter { failed.contains($0.lease) }
        )
    }

    private static func copy(of task: LeasedTask, from queue: SQSQueue, to target: SQSQueue) -> TaskSpec {
        let id = task.lease.attempt.id
        var content = MessageContent(payload: task.spec.payload)
        let messageID = content.origin?.messageID ?? id
        // As at AWS. With the producer's ID, a consumer that sends the message back would be deduplicated.
        if content.deduplicationID != nil { content.deduplicationID = messageID.description }
        content.origin = MessageContent.Origin(
            messageID: messageID, queue: queue.sqs.name,
            receiveCount: UInt32(clamping: Int64(content.origin?.receiveCount ?? 0) + Int64(task.attemptNumber) - 1))
        return copy(of: task, with: content, in: target, purpose: "redrive")
    }

    /// Returns a copy of a leased message for another queue. Submitting it again for the same purpose stores no second copy.
    static func copy(of task: LeasedTask, with content: MessageContent, in target: SQSQueue, purpose: String)
        -> TaskSpec
    {
        var spec = content.taskSpec(
            in: target, group: target.isFIFO && !task.spec.isFIFOMessage ? nil : task.spec.fairnessKey,
            sender: task.spec.submittedBy)
        // A task from the Apus API may have left no space for the origin.
        if spec.payload.count > Limits.payloadBytes { spec.payload = task.spec.payload }
        let lifetime = task.spec.expiry.map { Int($0 / 1000) + 1 } ?? Limits.sqsRetentionSeconds
        spec.idempotency = TaskSpec.Idempotency(
            key: target.sqs.keyedDigest(of: "\(purpose) \(task.lease.attempt.id)", bytes: 16),
            seconds: min(lifetime, Limits.sqsRetentionSeconds))
        return spec
    }
}

extension Limits {
    /// How long a message stays invisible if the request that holds it for a moment cannot release it.
    static let sqsRetryDelay = Duration.seconds(5)
}
