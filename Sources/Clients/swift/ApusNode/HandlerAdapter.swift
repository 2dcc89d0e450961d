import Apus
import ApusAPIModel
import ApusPrimitives
import ApusService
import ApusTaskExecution
import ApusTaskLedger
import Foundation
import Logging

/// Runs a program's `Handlers` inside an embedded node, using the same code as a worker. It converts the node's task
/// attempt into the lease response that a worker would receive. It then converts the outcome that a worker would report
/// into a result or error for the node.
struct HandlerAdapter: TaskHandler {
    let taskType: String
    let handlers: Handlers
    let cluster: InProcessTransport
    let logger: Logger

    private struct EncodedOutcome: Decodable {
        struct Failure: Decodable {
            var type: String
            var message: String
            var retryable: Bool
            var retryAfter: Double?

            enum CodingKeys: String, CodingKey {
                case type, message, retryable
                case retryAfter = "retry_after"
            }
        }
        var error: Failure?
        var release: Bool?
        var wait: SuspensionBody?
    }

    func run(_ attempt: TaskAttempt) async throws -> [UInt8] {
        // The worker code needs a lease, so build one with dummy ledger and generation numbers. The node tracks the
        // real lease itself.
        let lease = WorkerLease(
            attempt: AttemptID(ledger: LedgerID(0), id: attempt.id, token: attempt.token),
            holder: NodeID(name: attempt.node, generation: Generation(0)))
        let task = LeasedTask(
            lease: lease, spec: attempt.spec, parents: attempt.parents.map(\.outcome), checkpoint: attempt.checkpoint,
            awaited: attempt.awaited)
        let response = JSONWriter.encodedBytes(of: LeasesDocument([task], stopped: []))
        let outcomes = try await handlers.runLeasedTasks(
            in: Data(response), cluster: AttemptTransport(attempt: attempt, cluster: cluster), logger: logger)
        guard let text = outcomes.first else {
            throw HandlerError.invalidPayload("the handler returned neither a result nor an error")
        }
        let end = try JSONDecoder().decode(EncodedOutcome.self, from: text)
        if let error = end.error {
            throw HandlerError(
                type: error.type, message: error.message, isRetryable: error.retryable,
                retryAfter: error.retryAfter.map { .seconds($0) })
        }
        if end.release == true { throw CancellationError() }
        if let wait = end.wait { throw AttemptSuspended(try Suspension(wait)) }
        // Cut the result out of the outcome's JSON instead of decoding it, so that the result keeps the exact bytes
        // that the handler encoded.
        let start = #"{"lease":"\#(lease)","result":"#.utf8.count
        return Array(text.dropFirst(start).dropLast())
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

    func sendOnce(
        _ method: String, _ path: String, _ body: Data?, headers: [String: String], within timeout: Duration
    ) async throws -> Data {
        guard path.hasPrefix("/api/leases/"), let body else {
            return try await cluster.sendOnce(method, path, body, headers: headers, within: timeout)
        }
        if let fraction = try JSONDecoder().decode(ProgressUpdate.self, from: body).progress {
            attempt.reportProgress(fraction, try JSONDecoder().decode(ProgressUpdate.self, from: body).note)
            return Data()
        }
        // The request has no `progress` field, so it is a request to save a checkpoint.
        let start = #"{"checkpoint":"#.utf8.count
        let checkpoint = body.dropFirst(start).dropLast()
        try await attempt.saveCheckpoint(checkpoint.elementsEqual("null".utf8) ? [] : Array(checkpoint))
        return Data()
    }

    func sendWithRetry(
        _ method: String, _ path: String, _ body: Data?, headers: [String: String], within timeout: Duration,
        extraResponseTime: Duration
    ) async throws -> Data {
        guard path.hasPrefix("/api/leases/") else {
            return try await cluster.sendWithRetry(
                method, path, body, headers: headers, within: timeout, extraResponseTime: extraResponseTime)
        }
        return try await sendOnce(method, path, body, headers: headers, within: timeout)
    }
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
        self.init(delay: delay, tasks: tasks, signals: body.signals, isAny: body.any)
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
