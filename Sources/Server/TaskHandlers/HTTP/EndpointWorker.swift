import ApusPrimitives
public import ApusService
import ApusTaskExecution
import ApusTaskLedger
import ApusWebClient
import Foundation
import HTTPTypes
public import Logging

/// A worker inside each node that runs tasks by posting them to the HTTP endpoint of their type.
///
/// The payload is sent with POST and signed like a callback, with the task ID as `Idempotency-Key` and `webhook-id`.
/// See also `AwaitedHeader`.
///
/// | Response | Effect on the attempt |
/// | --- | --- |
/// | 202 | Continues until the receiver calls `/api/leases/LEASE/complete` or `fail`. `Apus-Lease` contains the lease |
/// | Other 2xx | Completes. The body is the result, as JSON if it is valid and otherwise as a string |
/// | 408, 425, 429, 5xx or no response | Fails and is retried, honoring `Retry-After` |
/// | Any other status | Fails permanently |
///
/// After a 202, the worker holds the lease for the receiver until the task times out. Such leases do not count toward
/// `HandlerLimits.concurrentEndpointRequests`. The worker follows the shutdown protocol in WorkerProtocol.md.
public actor EndpointWorker {
    private let service: any ClusterService
    private let client: OutboundHTTP
    private let secrets: WebhookSecrets?
    /// The worker name used for lease requests. The name changes over time: tasks that an endpoint accepted with HTTP
    /// 202 keep their leases, and one name may hold only `Limits.leasesPerWorker` leases. This worker switches to a new
    /// name before it reaches that limit.
    private var name: NodeName
    private let logger: Logger
    /// The most recently logged reason why no tasks can be delivered. Nil if there is none.
    private var blocker: String?
    private var held: [WorkerLease: Attempt] = [:]  // Bound: at most one entry per unfinished task in the cluster.

    private struct Attempt {
        /// Posts the task and reports the outcome. Nil if the endpoint responded with 202 and will report the outcome.
        var work: Task<Void, Never>?
        let timeout: Duration
        /// The outcome, once it is known.
        var outcome: LeaseOutcome?
    }

    public init(at service: any ClusterService, client: OutboundHTTP, secrets: WebhookSecrets?, logger: Logger) {
        self.logger = logger
        self.service = service
        self.client = client
        self.secrets = secrets
        name = Self.makeWorkerName(at: service)
    }

    /// Returns a random worker name, which is unique across processes regardless of the node's name.
    private static func makeWorkerName(at service: any ClusterService) -> NodeName {
        NodeName("push-\(String(UInt64.random(in: 0...UInt64.max), radix: 36))") ?? service.nodeName
    }

    private func leases(ofWorker name: NodeName) -> [WorkerLease] {
        held.keys.filter { $0.holder.name == name }.indexSorted { $0.description < $1.description }
    }

    private var requestCount: Int { held.values.count { $0.work != nil } }

    /// Leases and delivers tasks until the calling Swift task is cancelled, and then lets the requests in progress finish
    /// for up to `shutdownTimeout`. The node must remain a cluster member until this function returns. A node without
    /// webhook secrets leases no tasks, and leaves them to other nodes.
    public func run(shutdownTimeout: Duration) async {
        await deliverTasks()
        // The current Swift task is cancelled, so a request or sleep in it would return immediately.
        await Task { await drain(until: .now + shutdownTimeout) }.value
    }

    private func deliverTasks() async {
        while !Task.isCancelled {
            let types = (service.settings.lastSeen?.types ?? []).filter { $0.endpoint != nil }.map(\.name)
            guard let secrets, !types.isEmpty || !held.isEmpty else {
                logDeliveryProblemIfChanged(
                    types.isEmpty
                        ? nil
                        : """
                        this node has no --webhook-secrets to sign requests with, so only nodes that have them call \
                        the endpoints
                        """)
                await Task.sleepUntilElapsedOrCancelled(for: HandlerLimits.endpointInterval)
                continue
            }
            if leases(ofWorker: name).count + HandlerLimits.concurrentEndpointRequests > Limits.leasesPerWorker {
                name = Self.makeWorkerName(at: service)
            }
            await renewLeases(except: name)
            let ours = leases(ofWorker: name)
            let freeSlots = HandlerLimits.concurrentEndpointRequests - requestCount
            // Keep the long poll short, because the set of task types with endpoints can change.
            let request = LeaseRequest(
                worker: name, taskTypes: NameSet(types), limit: types.isEmpty ? 0 : ours.count + max(0, freeSlots),
                wait: HandlerLimits.endpointInterval, heldLeases: ours)
            guard let tasks = await send(request) else {
                // A draining node grants no tasks, but relays renewals.
                await renewLeases()
                await Task.sleepUntilElapsedOrCancelled(for: HandlerLimits.endpointInterval)
                continue
            }
            guard !Task.isCancelled else {
                return await service.workers.returnUndeliveredLeases(tasks.map(\.lease), of: request)
            }
            for task in tasks {
                held[task.lease] = Attempt(
                    work: Task { await runTask(task, signingWith: secrets) }, timeout: .milliseconds(task.spec.timeout))
            }
        }
    }

    private func renewLeases(except polling: NodeName? = nil) async {
        for worker in Set(held.keys.map(\.holder.name)).indexSorted() where worker != polling {
            _ = await send(LeaseRequest(worker: worker, taskTypes: [], limit: 0, heldLeases: leases(ofWorker: worker)))
        }
    }

    /// Sends a lease request, stops the attempts that the response names, and returns the new tasks. Returns nil if the
    /// node cannot serve the request now.
    private func send(_ request: LeaseRequest) async -> [LeasedTask]? {
        var request = request
        request.isForEndpoints = true
        // Cancelling the request would count as a disconnect, so it runs in its own Swift task.
        switch await Task(operation: { [service, request] in await service.workers.leaseTasks(request) }).value {
        case .tasks(let tasks, let stopped):
            if request.limit > 0 { logDeliveryProblemIfChanged(nil) }
            await interrupt(stopped.map(\.lease))
            return tasks
        case .tooManyTypes:
            logDeliveryProblemIfChanged(
                "the limit on task types has been reached; delete unused ones with DELETE /api/task-types/TYPE")
        case .unavailable(let reason): if request.limit > 0 { logDeliveryProblemIfChanged(reason) }
        }
        return nil
    }

    /// Ends attempts, and tries once to report them. An attempt that has already finished keeps its outcome.
    private func interrupt(_ leases: [WorkerLease]) async {
        var outcomes: [(lease: WorkerLease, outcome: LeaseOutcome)] = []
        for lease in leases {
            guard let attempt = held.removeValue(forKey: lease) else { continue }
            attempt.work?.cancel()
            outcomes.append((lease, attempt.outcome ?? .interrupted))
        }
        _ = await service.workers.reportOutcomes(outcomes)
    }

    /// Logs why no tasks can be delivered, unless the same reason was logged last. Nil clears the reason without
    /// logging.
    private func logDeliveryProblemIfChanged(_ blocker: String?) {
        defer { self.blocker = blocker }
        guard let blocker, blocker != self.blocker else { return }
        logger.warning("this node cannot deliver tasks to HTTP endpoints", metadata: ["reason": "\(blocker)"])
    }

    private func drain(until deadline: ContinuousClock.Instant) async {
        var renewedAt = ContinuousClock.now
        while requestCount > 0, .now < deadline {
            await Task.sleepUntilElapsedOrCancelled(for: .milliseconds(20))
            guard .now - renewedAt >= HandlerLimits.endpointInterval else { continue }
            await renewLeases()
            renewedAt = .now
        }
        await interrupt(held.filter { $0.value.work != nil }.map(\.key))
        // Nothing will renew the leases that endpoints have accepted with 202, so they must last until their timeouts.
        guard let timeout = held.values.map(\.timeout).max() else { return }
        for worker in Set(held.keys.map(\.holder.name)) {
            guard await service.workers.extendLeases(leases(ofWorker: worker), by: timeout) == nil else { continue }
            return logger.warning(
                "tasks that endpoints have accepted may be posted again, because their owner is unreachable")
        }
    }

    private func runTask(_ task: LeasedTask, signingWith secrets: WebhookSecrets) async {
        let outcome: LeaseOutcome
        do {
            guard let result = try await postToEndpoint(task, signingWith: secrets) else {
                held[task.lease]?.work = nil
                return
            }
            outcome = .completed(result)
        } catch let error as HandlerError {
            outcome = .failed(
                TaskFailure(
                    type: error.type, message: error.message.truncatedPrefix(maxBytes: Limits.errorBytes),
                    isRetryable: error.isRetryable,
                    retryAfter: error.retryAfter.map { UInt32(clamping: $0.milliseconds) }))
        } catch is EndpointRemoved {
            outcome = .unstarted
        } catch {
            outcome = .interrupted
        }
        held[task.lease]?.outcome = outcome
        while held[task.lease] != nil {
            if case .settled? = await service.workers.reportOutcomes([(task.lease, outcome)]).first { break }
            guard await Task.sleepUntilElapsedOrCancelled(for: HandlerLimits.endpointInterval) else { break }
        }
        held[task.lease] = nil
    }

    /// Posts a task to its endpoint and returns the result. Returns nil if the receiver responded with 202 and will
    /// report the outcome later.
    private func postToEndpoint(_ task: LeasedTask, signingWith secrets: WebhookSecrets) async throws -> [UInt8]? {
        let (id, token) = ("\(task.lease.attempt.id)", task.lease.attempt.token)
        guard let text = service.settings.lastSeen?.typeSettings(named: task.spec.type).endpoint,
            // Dropped: a URL parsing error, because an invalid endpoint counts as missing and the lease is released.
            let address = try? WebAddress(text)
        else {
            throw EndpointRemoved()
        }
        let seconds = RetryAfterHeader.now.milliseconds / 1000
        var headers: HTTPFields = [
            .contentType: "application/json", .userAgent: "apus/1", .webhookID: id, .webhookTimestamp: "\(seconds)",
            .webhookSignature: secrets.signatureHeader(messageID: id, unixSeconds: seconds, body: task.spec.payload),
            .idempotencyKey: id, .fencingToken: "\(token)", .taskType: task.spec.type, .taskLease: "\(task.lease)",
        ]
        if let trace = task.spec.labels["traceparent"] { headers[.traceParent] = trace }
        headers[.awaited] = AwaitedHeader.headerValue(for: task.awaited)
        let response = try await client.send(.post, address, headers, task.spec.payload, withinTimeoutOf: task.spec)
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
            return JSONParser.taskResultJSON(fromOutput: response.body)
        default:
            let text = String(decoding: response.body.prefix(HandlerLimits.quotedResponseBytes), as: UTF8.self)
            throw HandlerError(
                type: "http_status",
                message: "POST \(address.withoutQuery) returned HTTP \(response.status)"
                    + (text.isEmpty ? "" : ": \(text)"),
                isRetryable: [408, 425, 429].contains(response.status) || response.status >= 500,
                retryAfter: RetryAfterHeader.parseDelay(from: response.headers, now: RetryAfterHeader.now))
        }
    }
}

/// The task's type lost its endpoint after the task was leased.
private struct EndpointRemoved: Error {}
