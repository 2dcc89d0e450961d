import ApusPrimitives
public import ApusService
import ApusTaskExecution
import ApusTaskLedger
import ApusWebClient
import Foundation
import HTTPTypes
public import Logging

/// Runs the tasks whose type has an endpoint: a worker inside of a node, which posts them there. Each node has one.
///
/// POST of the payload, signed as callbacks are, with the task's id as `Idempotency-Key` and `webhook-id`. See also `AwaitedHeader`.
///
/// | the answer | the attempt |
/// | --- | --- |
/// | 202 | goes on: the receiver ends it at `/api/leases/LEASE/complete` or `fail`. `Apus-Lease` names the lease |
/// | another 2xx | completes; its body is the result, as JSON if it is some, else as a text |
/// | 408, 425, 429, 5xx, none | fails, and is tried again, when `Retry-After` says so |
/// | another one | fails for good |
///
/// What was answered by 202 is kept for the receiver as long as this node lives, and until the task's timeout is over. It takes no
/// place among the `HandlerLimits.posts` that are under way.
public actor EndpointWorker {
    private let service: any ClusterService
    private let client: OutboundHTTP
    private let secrets: WebhookSecrets?
    /// The name under which it asks for tasks. A worker has `Limits.leasesOfWorker` at most, so it goes on under another one before these
    /// are all with their receivers.
    private var name: NodeName
    private let logger: Logger
    /// Why there are no tasks now, as the log has it; nil: there may be some.
    private var blocker: String?
    /// By lease. Nil: the receiver has it.
    private var held: [WorkerLease: Task<Void, Never>?] = [:]  // Bound: open tasks of the cluster.

    public init(at service: any ClusterService, client: OutboundHTTP, secrets: WebhookSecrets?, logger: Logger) {
        self.logger = logger
        self.service = service
        self.client = client
        self.secrets = secrets
        name = Self.newName(at: service)
    }

    /// One that no other process has, whatever the node is called.
    private static func newName(at service: any ClusterService) -> NodeName {
        NodeName("push-\(String(UInt64.random(in: 0...UInt64.max), radix: 36))") ?? service.nodeName
    }

    private func leases(of name: NodeName) -> [WorkerLease] {
        held.keys.filter { $0.holder.name == name }.sorted { $0.description < $1.description }
    }

    /// Until its Swift task is cancelled. Then it takes nothing more, and waits a while for the answers that are due. A node without a
    /// secret takes nothing at all: others may have one.
    public func run() async {
        while !Task.isCancelled {
            let types = (service.settings?.types ?? []).filter { $0.endpoint != nil }.map(\.name)
            guard let secrets, !types.isEmpty || !held.isEmpty else {
                logBlocker(
                    types.isEmpty
                        ? nil
                        : """
                        this node has no --webhook-secrets to sign requests with, so only nodes that have them call \
                        the endpoints
                        """)
                await Task.pause(for: HandlerLimits.endpointInterval)
                continue
            }
            if leases(of: name).count + HandlerLimits.concurrentEndpointRequests > Limits.leasesPerWorker {
                name = Self.newName(at: service)
            }
            for former in Set(held.keys.map(\.holder.name)).subtracting([name]).sorted() {
                await acquireLeases(
                    LeaseRequest(worker: former, taskTypes: [], limit: 0, heldLeases: leases(of: former)), secrets)
            }
            let ours = leases(of: name)
            let freeSlots = HandlerLimits.concurrentEndpointRequests - held.values.count { $0 != nil }
            // Not long, since there may be other types by then.
            let request = LeaseRequest(
                worker: name, taskTypes: types, limit: types.isEmpty ? 0 : ours.count + max(0, freeSlots),
                wait: HandlerLimits.endpointInterval, heldLeases: ours)
            if await !acquireLeases(request, secrets) { await Task.pause(for: HandlerLimits.endpointInterval) }
        }
        await drainRequests()
    }

    /// - Returns: false: the node can give nothing now.
    @discardableResult private func acquireLeases(_ request: LeaseRequest, _ secrets: WebhookSecrets) async -> Bool {
        var request = request
        request.isForEndpoints = true
        switch await service.leaseTasks(request) {
        case .tasks(let tasks, let stopped):
            logBlocker(nil)
            for stopped in stopped { held.removeValue(forKey: stopped.lease)??.cancel() }
            for task in tasks { held[task.lease] = .some(Task { await runTask(task, secrets) }) }
            return true
        case .tooManyTypes:
            logBlocker("the limit on task types has been reached; delete unused ones with DELETE /api/task-types/TYPE")
        case .unavailable(let reason): logBlocker(reason)
        }
        return false
    }

    /// Logs why nothing is posted, once for each reason.
    private func logBlocker(_ blocker: String?) {
        defer { self.blocker = blocker }
        guard let blocker, blocker != self.blocker else { return }
        logger.warning("this node cannot deliver tasks to HTTP endpoints", metadata: ["reason": "\(blocker)"])
    }

    private func drainRequests() async {
        let deadline = ContinuousClock.now + HandlerLimits.endpointShutdownTimeout
        while held.contains(where: { $0.value != nil }), .now < deadline {
            // This task is cancelled: a sleep in it would return at once.
            _ = await Task { await Task.pause(for: .milliseconds(20)) }.value
        }
        let unfinished = held.filter { $0.value != nil }
        for (_, post) in unfinished { post?.cancel() }
        _ = await service.reportOutcomes(unfinished.keys.map { ($0, .released) })
    }

    private func runTask(_ task: LeasedTask, _ secrets: WebhookSecrets) async {
        let outcome: LeaseOutcome
        do {
            guard let result = try await callEndpoint(task, secrets) else {
                if held[task.lease] != nil { held[task.lease] = .some(nil) }
                return
            }
            outcome = .completed(result)
        } catch let error as HandlerError {
            outcome = .failed(
                TaskFailure(
                    type: error.type, message: error.message.truncatedPrefix(maxBytes: Limits.errorBytes),
                    isRetryable: error.isRetryable,
                    retryAfter: error.retryAfter.map { UInt32(clamping: $0.milliseconds) }))
        } catch {
            // Nobody wants it any more.
            outcome = .released
        }
        while held[task.lease] != nil {
            if case .settled? = await service.reportOutcomes([(task.lease, outcome)]).first { break }
            guard await Task.pause(for: HandlerLimits.endpointInterval) else { break }
        }
        held[task.lease] = nil
    }

    /// - Returns: nil: the receiver will say later how it has ended.
    private func callEndpoint(_ task: LeasedTask, _ secrets: WebhookSecrets) async throws -> [UInt8]? {
        let (id, token) = ("\(task.lease.attempt.id)", task.lease.attempt.token)
        // Dropped: nobody wants the task posted any more.
        guard let text = service.settings?.type(task.spec.type).endpoint, let address = try? WebAddress(text) else {
            throw CancellationError()
        }
        let seconds = RetryAfter.now.milliseconds / 1000
        var headers: HTTPFields = [
            .contentType: "application/json", .userAgent: "apus/1", .webhookID: id, .webhookTimestamp: "\(seconds)",
            .webhookSignature: secrets.signature(id: id, timestamp: seconds, body: task.spec.payload),
            .idempotencyKey: id, .fencingToken: "\(token)", .taskType: task.spec.type, .taskLease: "\(task.lease)",
        ]
        if let trace = task.spec.labels["traceparent"] { headers[.traceParent] = trace }
        headers[.awaited] = AwaitedHeader.value(for: task.awaited)
        let limit = Duration.milliseconds(Int64(task.spec.timeout))
        let response = try await client.send(.post, address, headers, task.spec.payload, within: limit)
        switch response.status {
        case 202: return nil
        case 200...299:
            guard !response.isTruncated else {
                throw HandlerError(
                    type: "result_too_large",
                    message: """
                        the response from \(address.withoutQuery) is larger than \(HandlerLimits.responseBytes) \
                        bytes
                        """,
                    isRetryable: false)
            }
            if response.body.isEmpty { return Array("null".utf8) }
            return JSONParser.taskResult(from: response.body)
        default:
            let text = String(decoding: response.body.prefix(HandlerLimits.quotedResponseBytes), as: UTF8.self)
            throw HandlerError(
                type: "http_status",
                message: "POST \(address.withoutQuery) returned HTTP \(response.status)"
                    + (text.isEmpty ? "" : ": \(text)"),
                isRetryable: [408, 425, 429].contains(response.status) || response.status >= 500,
                retryAfter: RetryAfter.parse(response.headers, now: RetryAfter.now))
        }
    }
}
