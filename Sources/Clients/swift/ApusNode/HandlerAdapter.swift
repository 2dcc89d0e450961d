import Apus
import ApusAPIModel
import ApusPrimitives
import ApusService
import ApusTaskExecution
import ApusTaskLedger
import Foundation
import Logging

/// Has a node call the handlers of a program: with what a worker would get, and takes what a worker would say.
struct HandlerAdapter: TaskHandler {
    let taskType: String
    let handlers: Handlers
    let cluster: DirectCluster
    let logger: Logger

    private struct End: Decodable {
        struct Failure: Decodable {
            var type: String
            var message: String
            var retryable: Bool
            var rest: Double?

            enum CodingKeys: String, CodingKey {
                case type, message, retryable
                case rest = "retry_after"
            }
        }
        var error: Failure?
        var release: Bool?
        var wait: WaitWish?
    }

    func run(_ attempt: TaskAttempt) async throws -> [UInt8] {
        // Who has the lease is this node's business.
        let lease = WorkerLease(
            attempt: AttemptID(ledger: LedgerID(0), id: attempt.id, token: attempt.token),
            holder: NodeID(name: attempt.node, generation: Generation(0)))
        let task = LeasedTask(
            lease: lease, spec: attempt.spec, parents: attempt.parents.map(\.outcome), checkpoint: attempt.checkpoint,
            awaited: attempt.awaited)
        let answer = JSONWriter.bytes(of: LeasesDocument([task], stopped: []))
        let ends = try await handlers.run(Data(answer), at: AttemptCluster(attempt: attempt, cluster: cluster), logger)
        guard let text = ends.first else {
            throw HandlerError.invalidPayload("the handler returned neither a result nor an error")
        }
        let end = try JSONDecoder().decode(End.self, from: text)
        if let error = end.error {
            throw HandlerError(
                type: error.type, message: error.message, isRetryable: error.retryable,
                retryAfter: error.rest.map { .seconds($0) })
        }
        if end.release == true { throw CancellationError() }
        if let wait = end.wait { throw AttemptWaits(try Suspension(wait)) }
        // Byte for byte as the handler has written it.
        let start = #"{"lease":"\#(lease)","result":"#.utf8.count
        return Array(text.dropFirst(start).dropLast())
    }
}

/// What a handler says of its attempt goes to this node, and all else to the cluster.
private struct AttemptCluster: Cluster {
    let attempt: TaskAttempt
    let cluster: DirectCluster

    private struct News: Decodable {
        var progress: Double?
        var note: String?
    }

    func once(
        _ method: String, _ path: String, _ body: Data?, headers: [String: String], within limit: Duration
    ) async throws -> Data {
        guard path.hasPrefix("/api/leases/"), let body else {
            return try await cluster.once(method, path, body, headers: headers, within: limit)
        }
        if let fraction = try JSONDecoder().decode(News.self, from: body).progress {
            attempt.progress(fraction, try JSONDecoder().decode(News.self, from: body).note)
            return Data()
        }
        // The only other word is a checkpoint.
        let start = #"{"checkpoint":"#.utf8.count
        let checkpoint = body.dropFirst(start).dropLast()
        try await attempt.save(checkpoint.elementsEqual("null".utf8) ? [] : Array(checkpoint))
        return Data()
    }

    func ask(
        _ method: String, _ path: String, _ body: Data?, headers: [String: String], within limit: Duration,
        wait: Duration
    ) async throws -> Data {
        guard path.hasPrefix("/api/leases/") else {
            return try await cluster.ask(method, path, body, headers: headers, within: limit, wait: wait)
        }
        return try await once(method, path, body, headers: headers, within: limit)
    }
}

extension Suspension {
    fileprivate init(_ wish: WaitWish) throws {
        func refusal(_ message: String) -> HandlerError {
            HandlerError(type: "cannot_wait", message: message, isRetryable: false)
        }
        let tasks = try wish.tasks.map { text in
            guard let id = TaskID(text) else { throw refusal("\"\(text)\" is not a valid task ID") }
            return id
        }
        let delay = wish.seconds.map { UInt64(exactly: ($0 * 1000).rounded(.up)) ?? .max }
        self.init(delay: delay, tasks: tasks, signals: wish.signals, isAny: wish.any)
        if let excess { throw refusal(excess) }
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
