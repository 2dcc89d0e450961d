package import Foundation
package import Logging

/// Whom clients and workers ask: the nodes of a cluster, or one that exists only in a test.
package protocol ClusterTransport: Sendable {
    /// Asks one node.
    ///
    /// - Throws: `Refused` if the request is wrong; `Unavailable` if another node, or a later time, may help.
    func sendOnce(
        _ method: String, _ path: String, _ body: Data?, headers: [String: String], within timeout: Duration
    ) async throws -> Data

    /// Asks one node after the other until one answers, or `limit` is over.
    ///
    /// - Parameter wait: how much longer an answer may take than others.
    func sendWithRetry(
        _ method: String, _ path: String, _ body: Data?, headers: [String: String], within timeout: Duration,
        wait: Duration
    ) async throws -> Data
}

extension ClusterTransport {
    func sendWithRetry(
        _ method: String, _ path: String, _ body: Data? = nil, headers: [String: String] = [:],
        wait: Duration = .zero
    ) async throws -> Data {
        try await sendWithRetry(method, path, body, headers: headers, within: .seconds(30), wait: wait)
    }
}

extension LeaseResponseBody.GrantedLease {
    /// Calls the handler, and sees what comes of it.
    ///
    /// - Parameter ending: set when the worker is to end.
    func run(
        at cluster: any ClusterTransport, _ logger: Logger, batchPosition: (place: Int, count: Int)? = nil,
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
        return await TracePropagation.withProcessSpan(task) { await HandlerOutcome(running: task, context) }
    }
}

extension Handlers {
    /// Runs what a cluster gives out, as a worker does.
    ///
    /// - Parameters:
    ///   - answer: as of `POST /api/leases`.
    ///   - isAll: nothing more is to come, for which a chunk could wait.
    /// - Returns: for each of its leases, in their order, what a worker would say of its end.
    package func runLeasedTasks(
        _ response: Data, at cluster: any ClusterTransport, _ logger: Logger, isLastBatch: Bool = false
    ) async throws -> [Data] {
        let leases = try LeaseResponseBody(response, for: self).leases
        let count = leases.count { $0.task.isDecodable }
        return await withTaskGroup { group in
            for (index, leased) in leases.enumerated() {
                group.addTask {
                    let batchPosition = isLastBatch ? (index, count) : nil
                    return (
                        index,
                        await leased.run(at: cluster, logger, batchPosition: batchPosition).encoded(lease: leased.lease)
                    )
                }
            }
            return await group.reduce(into: leases.map { _ in Data() }) { outcomes, outcome in
                outcomes[outcome.0] = outcome.1
            }
        }
    }
}
