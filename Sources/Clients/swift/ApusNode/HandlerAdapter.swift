import Apus
import ApusAPIModel
import ApusPrimitives
import ApusService
import ApusTaskExecution
import ApusTaskLedger
import Foundation

/// Runs a program's `Handlers` inside an embedded node, using the same code as a worker. It converts the node's task
/// attempt into the lease response that a worker would receive. It then converts the outcome that a worker would report
/// into a result or error for the node.
struct HandlerAdapter: TaskHandler {
    let taskType: String
    let runner: AttemptRunner
    let cluster: InProcessTransport

    func run(_ attempt: TaskAttempt) async throws -> [UInt8] {
        guard let lease = attempt.lease else { preconditionFailure("an embedded node runs no handler in a subprocess") }
        let task = LeasedTask(
            lease: lease, spec: attempt.spec, parents: attempt.parents.map(\.outcome), checkpoint: attempt.checkpoint,
            awaited: attempt.awaited, isLastAttempt: attempt.isLastAttempt)
        let response = JSONWriter.encodedBytes(of: LeasesDocument([task], stopped: []))
        var runner = runner
        runner.client.cluster = AttemptTransport(attempt: attempt, cluster: cluster)
        runner.hasTimedOut = { [end = attempt.deadline] in
            Date.now.timeIntervalSince1970 * 1000 >= Double(end.milliseconds)
        }
        // Decoding the payload is user code too.
        let outcomes = try await withTaskExecutorPreference(runner.executor) { [runner] in
            try await runner.runTasks(in: Data(response))
        }
        guard let text = outcomes.first else {
            throw HandlerError.invalidPayload("the handler returned neither a result nor an error")
        }
        let end = try JSON.decode(OutcomeBody.self, from: text)
        if let error = end.error {
            var failure = HandlerError(
                type: error.type, message: error.message, isRetryable: error.retryable,
                retryAfter: error.retryAfter.map { .seconds($0) })
            failure.logs = error.logs.map { Array($0.data) } ?? []
            throw failure
        }
        if end.release == true { throw CancellationError() }
        if let wait = end.wait { throw AttemptSuspended(try Suspension(wait)) }
        return Array((end.result ?? .null).data)
    }
}

/// Routes a handler's progress updates and checkpoints to its attempt on this node, and all other requests to the
/// cluster.
private struct AttemptTransport: ClusterTransport {
    let attempt: TaskAttempt
    let cluster: InProcessTransport

    private struct ProgressUpdate: Decodable {
        var progress: Double?
        var note: String?
    }

    func send(_ request: ClusterRequest, within timeout: Duration) async throws -> Data {
        guard request.path.hasPrefix("/api/leases/"), let body = request.body else {
            return try await cluster.send(request, within: timeout)
        }
        if let checkpoint = Apus.RawJSON(unchecked: body)["checkpoint"] {
            try await attempt.saveCheckpoint(checkpoint.checkpointBytes)
        } else if case let update = try JSON.decode(ProgressUpdate.self, from: body), let fraction = update.progress {
            attempt.reportProgress(fraction, update.note)
        }
        return Data()
    }
}

extension Apus.RawJSON {
    /// A node stores no bytes for a checkpoint of `null`.
    fileprivate var checkpointBytes: [UInt8] { self == .null ? [] : Array(data) }
}

extension Suspension {
    fileprivate init(_ body: SuspensionBody) throws {
        func cannotWaitError(_ message: String) -> HandlerError {
            HandlerError(type: "cannot_wait", message: message, isRetryable: false)
        }
        let tasks = try body.tasks.map { text in
            guard let id = TaskID(text) else { throw cannotWaitError("\"\(text)\" is not a valid task ID") }
            return id
        }
        let delay = body.seconds.map { UInt64(exactly: ($0 * 1000).rounded(.up)) ?? .max }
        self.init(
            delay: delay, tasks: tasks, signals: body.signals, isAny: body.any,
            checkpoint: body.checkpoint?.checkpointBytes)
        if let limitViolation { throw cannotWaitError(limitViolation) }
    }
}

extension ParentTask {
    fileprivate var outcome: ParentOutcome? {
        guard let end = ParentOutcome.End.allCases.first(where: { $0.name == status }) else { return nil }
        return ParentOutcome(
            end: end, result: result, resultBytes: UInt32(clamping: resultBytes),
            failure: failure.map { TaskFailure(type: $0.type, message: $0.message, isRetryable: false) })
    }
}
