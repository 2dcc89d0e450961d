package import ApusEventLoop
import ApusPrimitives
package import ApusService
package import ApusTaskExecution
import ApusTaskLedger
import ApusViews
import Synchronization

/// The handler of `apus.move_messages`, which moves the messages of a dead-letter queue to other queues.
///
/// Each message is leased, copied and completed, as in `Redrive`. The copy's idempotency key prevents a second copy after a
/// crash, and leasing keeps the order of a FIFO group. Only messages that are older than the task are moved, so messages
/// that fail again do not cycle.
///
/// One attempt moves at most a second's worth of messages, and then suspends the task for the rest of that second. The
/// checkpoint holds the number of moved messages.
package final class MessageMoveHandler: TaskHandler {
    package let taskType = TaskSpec.messageMoveType
    private let node = Mutex<(service: any ClusterService, scheduler: any Scheduler)?>(nil)

    package init() {}

    /// Connects the handler to its node, which needs its handlers before its service exists.
    package func connect(to service: any ClusterService, scheduler: any Scheduler) {
        node.withLock { $0 = (service, scheduler) }
    }

    /// Breaks the reference cycle between a node and this handler.
    package func disconnect() { node.withLock { $0 = nil } }

    package func run(_ attempt: TaskAttempt) async throws -> [UInt8] {
        guard let move = MessageMove(payload: attempt.payload) else {
            throw MoveRound.failure("the task's payload is not a move")
        }
        guard let (service, scheduler) = node.withLock({ $0 }), let settings = await service.settings.currentSettings()
        else {
            throw AttemptSuspended(Suspension(delay: 1000))
        }
        guard let source = SQSQueue(named: move.source, in: settings),
            source.sqs.createdAt.milliseconds == move.sourceCreatedAt
        else {
            throw MoveRound.failure("the source queue \(move.source) no longer exists")
        }
        let start = scheduler.now
        var round = MoveRound(move: move, id: attempt.id, source: source, settings: settings, service: service)
        let problem = await round.moveMessages { scheduler.now - start < .seconds(1) && !Task.isCancelled }
        let progress = MessageMove.progress(moved: MessageMove.movedCount(in: attempt.checkpoint) + round.moved)
        if let problem {
            try await attempt.saveCheckpoint(progress)
            throw problem
        }
        if round.moved < move.rate ?? Limits.sqsMoveRate, await round.isSourceDrained() { return progress }
        let elapsed = (scheduler.now - start).milliseconds
        throw AttemptSuspended(Suspension(delay: UInt64(min(max(1000 - elapsed, 1), 1000)), checkpoint: progress))
    }
}

/// The work of one attempt.
private struct MoveRound {
    let move: MessageMove
    let id: TaskID
    let source: SQSQueue
    let settings: ClusterSettings
    let service: any ClusterService
    var moved = 0

    private static let workerName = "message-move"

    static func failure(_ message: String) -> HandlerError {
        HandlerError(type: "move_failed", message: message, isRetryable: false)
    }

    /// Moves messages up to the rate. Returns the error with which the move must fail, if any.
    mutating func moveMessages(while hasTime: () -> Bool) async -> HandlerError? {
        var request = LeaseRequest(
            worker: NodeName(Self.workerName) ?? service.nodeName, taskTypes: [source.taskType],
            queues: [source.settings.name],
            leaseDuration: Limits.sqsMoveLeaseDuration)
        request.isFixed = true
        // Messages that stay are held until the end, so that the next lease reaches the messages behind them.
        var staying: [LeasedTask] = []
        var problem: HandlerError?
        var isBlocked = false
        let rate = move.rate ?? Limits.sqsMoveRate
        while moved < rate, problem == nil, !isBlocked, hasTime() {
            request.limit = min(rate - moved, Limits.sqsMoveBatch)
            guard case .tasks(let leased, _) = await service.workers.leaseTasks(request), !leased.isEmpty else { break }
            var copies: [(original: LeasedTask, copy: TaskSpec)] = []
            for task in leased {
                do throws(HandlerError) {
                    if task.lease.attempt.id < id {
                        copies.append((task, try copy(of: task)))
                    } else {
                        staying.append(task)
                    }
                } catch {
                    problem = error
                    staying.append(task)
                }
            }
            let unmoved = await store(copies)
            staying += unmoved
            isBlocked = !unmoved.isEmpty
        }
        await service.workers.returnUndeliveredLeases(staying.map(\.lease), of: request)
        return problem
    }

    private func copy(of task: LeasedTask) throws(HandlerError) -> TaskSpec {
        var content = MessageContent(payload: task.spec.payload)
        guard let name = move.destination ?? content.origin?.queue else {
            throw Self.failure(
                "message \(task.lease.attempt.id) was sent directly to \(move.source), so the move needs a DestinationArn"
            )
        }
        guard let destination = SQSQueue(named: name, in: settings) else {
            throw Self.failure("the destination queue \(name) does not exist; create it, or set another DestinationArn")
        }
        // Anyone who may submit to the source can write an origin, but must not reach other queues through a move.
        guard move.destination != nil || destination.redrivePolicy?.targetName == move.source else {
            throw Self.failure(
                "message \(task.lease.attempt.id) names \(name) as its origin, whose dead-letter queue is not \(move.source), "
                    + "so the move needs a DestinationArn")
        }
        content.origin = nil
        var copy = Redrive.copy(of: task, with: content, in: destination, purpose: "move")
        // The copy replaces its original, so a full backlog must not hold it back.
        copy.addedBy = task.lease.attempt.id
        return copy
    }

    /// Submits the copies and deletes their originals. Returns the originals whose copy was not stored, as in a full cluster.
    private mutating func store(_ copies: [(original: LeasedTask, copy: TaskSpec)]) async -> [LeasedTask] {
        var (stored, unmoved): ([WorkerLease], [LeasedTask]) = ([], [])
        for (entry, outcome) in zip(copies, await service.submission.submit(copies.map(\.copy))) {
            if case .accepted = outcome { stored.append(entry.original.lease) } else { unmoved.append(entry.original) }
        }
        // A message whose deletion fails is leased again, and counted then.
        for case .settled(true, _, _) in await service.workers.reportOutcomes(stored.map { ($0, .deleted) }) {
            moved += 1
        }
        return unmoved
    }

    /// Returns whether no message is left to move. An empty lease does not show that, because an owner may be unreachable,
    /// or an interrupted attempt may still hold messages. Messages that a consumer holds are not waited for.
    func isSourceDrained() async -> Bool {
        var query = TaskQuery(
            statuses: [.processing], queue: source.settings.name, taskType: source.taskType, limit: 500, before: id)
        guard
            await service.tasks.allTasks(matching: query)?.contains(where: { $0.worker?.rawValue == Self.workerName })
                == false
        else { return false }
        (query.statuses, query.limit) = ([.pending], 1)
        return await service.tasks.allTasks(matching: query)?.isEmpty == true
    }
}

extension Limits {
    /// The number of messages that a move leases at once.
    fileprivate static let sqsMoveBatch = 100
    /// How long a message stays hidden if its move is interrupted.
    fileprivate static let sqsMoveLeaseDuration = Duration.seconds(15)
}
