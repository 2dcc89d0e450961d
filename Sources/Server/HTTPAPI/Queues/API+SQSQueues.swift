import ApusAPIReports
import ApusPrimitives
import ApusSQS
import ApusService
import ApusTaskLedger
import ApusViews
import ApusWebServer
import HTTPTypes

extension API {
    /// Handles `POST /api/queues/{queue}/redrive`.
    func handleRedriveQueue(_ request: APIRequest) async throws -> Response {
        let name = request.pathParameter
        _ = try request.parseQuery(allowing: [])
        guard let starter = MoveStarter(deadLetterQueue: name, in: try await currentSettings()) else {
            throw Problem(
                .wrongState,
                "\(quoted(name)) is not an SQS dead-letter queue; use a queue's sqs.dead_letter_queue from /api/queues")
        }
        do {
            let id = try await starter.start(
                on: service, submittedBy: caller?.token.name, requestID: "\(service.nodeName) \(clock().milliseconds)")
            return jsonResponse(["id": id], status: .accepted)
        } catch {
            switch error {
            case .alreadyRunning:
                throw Problem(
                    .wrongState, "the messages of \(quoted(name)) are already being moved; wait for that move")
            case .rejected(let rejection): throw submissionProblem(for: rejection, taskType: TaskSpec.messageMoveType)
            case .unavailable(let reason): throw Problem.unavailable(reason)
            }
        }
    }
}

extension QueueDocument {
    init(withSQSAttributes queue: QueueSummary) {
        self.init(queue)
        guard let summary = SQSQueueSummary(queue.settings) else { return }
        var attributes = SQSAttributes()
        attributes.name = summary.name
        attributes.isFIFO = summary.isFIFO
        attributes.visibilitySeconds = summary.visibilitySeconds
        attributes.retentionSeconds = summary.retentionSeconds
        attributes.maxReceiveCount = summary.redrive?.maxReceiveCount
        attributes.deadLetterQueue = summary.redrive?.queue
        attributes.deadLetterSQSName = summary.redrive?.sqsName
        sqs = attributes
    }
}
