package import ApusPrimitives
package import ApusService
import ApusTaskLedger
package import ApusViews

/// Starts a `MessageMove`, for the SQS endpoint and the HTTP API.
package struct MoveStarter {
    package enum Failure: Error {
        case alreadyRunning
        case rejected(SubmissionRejection)
        case unavailable(String)
    }

    private let source: SQSQueue
    var destination: String?
    var rate: Int?

    /// Returns nil unless the Apus queue with this name is the dead-letter queue of an SQS queue.
    package init?(deadLetterQueue name: String, in settings: ClusterSettings) {
        guard let source = SQSQueue(settings.queueSettings(named: name)),
            settings.queues.contains(where: { SQSQueue($0)?.redrivePolicy?.targetName == source.sqs.name })
        else { return nil }
        self.source = source
    }

    /// Submits the move's task, and returns its ID.
    ///
    /// - Parameter requestID: Lets the node resend the submission after a failover, without finding its own move in the way.
    package func start(on service: any ClusterService, submittedBy: String?, requestID: String) async throws(Failure)
        -> TaskID
    {
        guard let counts = await service.monitoring.messageCounts(ofQueue: source.settings.name) else {
            throw .unavailable("a node that stores some of the messages is unreachable; try again")
        }
        let move = MessageMove(source: source, destination: destination, rate: rate, total: counts.visible)
        var spec = move.taskSpec(from: source, submittedBy: submittedBy)
        spec.idempotency = TaskSpec.Idempotency(key: requestID, seconds: Limits.sqsDeduplicationSeconds)
        switch await service.submission.submit([spec]).first {
        case .accepted(let task)? where task.isCoalesced: throw .alreadyRunning
        case .accepted(let task)?: return task.id
        case .rejected(let rejection)?: throw .rejected(rejection)
        case nil: throw .unavailable("the move could not be routed to a node; try again")
        }
    }
}
