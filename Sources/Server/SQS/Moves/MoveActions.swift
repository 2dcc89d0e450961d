import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews

/// The actions that start, list and cancel message move tasks. A move is a task (`MessageMoveHandler`), and its handle is
/// the task's ID.
enum MoveActions {
    static func start(_ call: SQSCall) async throws(SQSError) -> SQSValue? {
        let source = try queue(in: "SourceArn", of: call)
        guard var starter = MoveStarter(deadLetterQueue: source.settings.name, in: try call.settings()) else {
            throw .invalid("Source queue must be configured as a Dead Letter Queue.")
        }
        let destination =
            try call.parameters.text("DestinationArn")?.isEmpty == false
            ? try queue(in: "DestinationArn", of: call) : nil
        if let destination, destination.isFIFO != source.isFIFO || destination.sqs.name == source.sqs.name {
            throw .invalid("The destination must be another queue of the same type as the source, FIFO or standard.")
        }
        starter.destination = destination?.sqs.name
        starter.rate = try call.parameters.integer("MaxNumberOfMessagesPerSecond", in: 1...Limits.sqsMoveRate)
        do {
            let id = try await starter.start(
                on: call.service, submittedBy: call.token?.name, requestID: String(call.endpoint.randomNumber()))
            return SQSValue(["TaskHandle": .text(id.description)])
        } catch {
            switch error {
            case .alreadyRunning:
                throw .invalid(
                    "There is already a task running. Only one active task is allowed for a source queue arn at a given time."
                )
            case .rejected(let rejection): throw SQSError(rejection)
            case .unavailable(let reason): throw .unavailable(reason)
            }
        }
    }

    static func list(_ call: SQSCall) async throws(SQSError) -> SQSValue? {
        let source = try queue(in: "SourceArn", of: call)
        var query = TaskQuery(
            queue: MessageMove.queue, taskType: TaskSpec.messageMoveType,
            limit: try call.parameters.integer("MaxResults", in: 1...10) ?? 1)
        query.labels = [MessageMove.label(of: source)]
        guard let summaries = await call.service.tasks.allTasks(matching: query) else {
            throw .unavailable("a node that may store a move did not respond; try again")
        }
        var results: [SQSValue] = []
        for summary in summaries {
            if let (task, move) = try await move(summary.id, for: call) {
                results.append(entry(of: task, move, for: call))
            }
        }
        return SQSValue(["Results": .list(results)])
    }

    static func cancel(_ call: SQSCall) async throws(SQSError) -> SQSValue? {
        guard let id = TaskID(try call.parameters.requiredText("TaskHandle")), try await move(id, for: call) != nil
        else {
            throw notFound("Task does not exist.")
        }
        let outcome: CancelOutcome
        do { outcome = try await call.service.tasks.cancel(id) } catch {
            throw .unavailable("the node that stores the move did not respond; try again")
        }
        switch outcome {
        case .cancelled(let task), .requested(let task):
            return SQSValue(["ApproximateNumberOfMessagesMoved": .number(MessageMove.movedCount(in: task.checkpoint))])
        case .finished: throw notFound("Only a running task can be cancelled.")
        }
    }

    private static func queue(in parameter: String, of call: SQSCall) throws(SQSError) -> SQSQueue {
        let arn = try call.parameters.requiredText(parameter)
        guard arn.hasPrefix("arn:"), let name = arn.split(separator: ":").last else {
            throw .invalidValue(arn, of: parameter, reason: "Must be the ARN of a queue.")
        }
        if let queue = SQSQueue(named: String(name), in: try call.settings()) { return queue }
        try call.requireLatestSettings()
        throw notFound("The resource that you specified for the \(parameter) parameter doesn't exist.")
    }

    /// Returns nil if the task is no longer stored, or is not a move.
    private static func move(_ id: TaskID, for call: SQSCall) async throws(SQSError) -> (TaskSnapshot, MessageMove)? {
        switch await call.service.tasks.task(id, wait: nil) {
        case .found(let task) where task.spec.type == TaskSpec.messageMoveType:
            MessageMove(payload: task.spec.payload).map { (task, $0) }
        case .unavailable(let reason): throw .unavailable(reason)
        case .found, .archived, .expired, .unknown: nil
        }
    }

    private static func entry(of task: TaskSnapshot, _ move: MessageMove, for call: SQSCall) -> SQSValue {
        let status =
            switch task.status {
            case .completed: "COMPLETED"
            case .failed, .expired: "FAILED"
            case .cancelled: "CANCELLED"
            case .scheduled, .blocked, .pending, .processing: task.isCancelRequested ? "CANCELLING" : "RUNNING"
            }
        return SQSValue([
            "TaskHandle": status == "RUNNING" ? .text(task.id.description) : nil, "Status": .text(status),
            "SourceArn": .text(call.arn(ofQueueNamed: move.source)),
            "DestinationArn": move.destination.map { .text(call.arn(ofQueueNamed: $0)) },
            "MaxNumberOfMessagesPerSecond": move.rate.map(SQSValue.number),
            "ApproximateNumberOfMessagesMoved": .number(MessageMove.movedCount(in: task.result ?? task.checkpoint)),
            "ApproximateNumberOfMessagesToMove": .number(move.total),
            "FailureReason": status == "FAILED" ? task.failure.map { .text($0.message) } : nil,
            "StartedTimestamp": .number(Int(task.id.createdAt.milliseconds)),
        ])
    }

    private static func notFound(_ message: String) -> SQSError {
        SQSError("ResourceNotFoundException", status: .notFound, message)
    }
}

extension TaskService {
    /// Returns the newest matching tasks up to the query's limit, or nil if a node did not respond.
    func allTasks(matching query: TaskQuery) async -> [TaskSnapshot]? {
        var query = query
        var found: [TaskSnapshot] = []
        // A page ends early if the nodes have searched many tasks.
        repeat {
            let page = await tasks(matching: query)
            guard page.missing.isEmpty else { return nil }
            found += page.tasks
            query.before = page.next
        } while found.count < query.limit && query.before != nil
        return Array(found.prefix(query.limit))
    }
}
