package import Foundation
package import Logging

/// Sends the requests of clients and workers to a cluster: remote nodes, an embedded node, or a test cluster.
package protocol ClusterTransport: Sendable {
    /// Nil if the cluster gives no advice on idempotency keys.
    var keys: KeyGenerator? { get }

    /// Sends a request to one node, without retrying.
    ///
    /// - Throws: `Refused` if the request is invalid, or `Unavailable` if a retry may succeed.
    func sendOnce(
        _ method: String, _ path: String, _ body: Data?, headers: [String: String], within timeout: Duration
    ) async throws -> Data

    /// Sends a request, and retries on other nodes until it succeeds or `timeout` elapses.
    ///
    /// - Parameter extraResponseTime: The time added to the timeout of each try, for example for a long poll.
    func sendWithRetry(
        _ method: String, _ path: String, _ body: Data?, headers: [String: String], within timeout: Duration,
        extraResponseTime: Duration
    ) async throws -> Data
}

extension ClusterTransport {
    package var keys: KeyGenerator? { nil }

    func sendWithRetry(
        _ method: String, _ path: String, _ body: Data? = nil, headers: [String: String] = [:],
        extraResponseTime: Duration = .zero
    ) async throws -> Data {
        try await sendWithRetry(
            method, path, body, headers: headers, within: .seconds(30), extraResponseTime: extraResponseTime)
    }
}

extension LeaseResponseBody.GrantedLease {
    /// Runs the task's handler and returns its outcome.
    ///
    /// - Parameter stopFlag: Set when the worker is shutting down.
    func runHandler(
        cluster: any ClusterTransport, logger: Logger, batchPosition: (place: Int, count: Int)? = nil,
        stopFlag: AtomicFlag = AtomicFlag()
    ) async -> HandlerOutcome {
        var logger = logger
        logger[metadataKey: "task"] = "\(task.id)"
        logger[metadataKey: "type"] = "\(task.taskType)"
        logger[metadataKey: "attempt"] = "\(task.attempt)"
        let context = TaskContext(
            id: task.id, taskType: task.taskType, queue: task.queue, attempt: task.attempt, token: task.token,
            deadline: .now + .seconds(task.timeout), metadata: task.metadata,
            parents: task.parents.map { Parent($0, at: cluster) }, logger: logger,
            client: Client(cluster: cluster), checkpoint: task.checkpoint, awaited: task.awaited,
            hasPagedParents: task.hasPagedParents, progressReporter: ProgressReporter(lease, at: cluster),
            batchPosition: batchPosition, stopFlag: stopFlag)
        return await TracePropagation.withHandlerSpan(for: task) { await HandlerOutcome(running: task, context) }
    }
}

extension Handlers {
    /// Runs the tasks in a lease response, as a worker would.
    ///
    /// - Parameters:
    ///   - response: A response body of `POST /api/leases`.
    ///   - isLastBatch: True if no more tasks will follow, so a handler that takes tasks in chunks must not wait for a
    ///     full chunk.
    /// - Returns: The encoded outcome of each lease, in order, as a worker would report it.
    package func runLeasedTasks(
        in response: Data, cluster: any ClusterTransport, logger: Logger, isLastBatch: Bool = false
    ) async throws -> [Data] {
        let leases = try LeaseResponseBody(response, for: self).leases
        let count = leases.count { $0.task.isDecodable }
        return await withTaskGroup { group in
            for (index, leased) in leases.enumerated() {
                group.addTask {
                    let batchPosition = isLastBatch ? (index, count) : nil
                    return (
                        index,
                        await leased.runHandler(cluster: cluster, logger: logger, batchPosition: batchPosition)
                            .encodedJSON(lease: leased.lease)
                    )
                }
            }
            return await group.reduce(into: leases.map { _ in Data() }) { outcomes, outcome in
                outcomes[outcome.0] = outcome.1
            }
        }
    }
}
