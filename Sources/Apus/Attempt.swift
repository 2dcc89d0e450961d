package import Foundation
package import Logging

/// Whom clients and workers ask: the nodes of a cluster, or one that exists only in a test.
package protocol Cluster: Sendable {
    /// Asks one node.
    ///
    /// - Throws: `Refused` if the request is wrong; `Unavailable` if another node, or a later time, may help.
    func once(
        _ method: String, _ path: String, _ body: Data?, headers: [String: String], within limit: Duration
    ) async throws -> Data

    /// Asks one node after the other until one answers, or `limit` is over.
    ///
    /// - Parameter wait: how much longer an answer may take than others.
    func ask(
        _ method: String, _ path: String, _ body: Data?, headers: [String: String], within limit: Duration,
        wait: Duration
    ) async throws -> Data
}

extension Cluster {
    func ask(
        _ method: String, _ path: String, _ body: Data? = nil, headers: [String: String] = [:],
        wait: Duration = .zero
    ) async throws -> Data {
        try await ask(method, path, body, headers: headers, within: .seconds(30), wait: wait)
    }
}

extension LeaseAnswer.Leased {
    /// Calls the handler, and sees what comes of it.
    ///
    /// - Parameter ending: set when the worker is to end.
    func run(
        at cluster: any Cluster, _ logger: Logger, company: (place: Int, count: Int)? = nil, ending: Flag = Flag()
    ) async -> Ending {
        var logger = logger
        logger[metadataKey: "task"] = "\(task.id)"
        logger[metadataKey: "type"] = "\(task.taskType)"
        logger[metadataKey: "attempt"] = "\(task.attempt)"
        let context = TaskContext(
            id: task.id, taskType: task.taskType, queue: task.queue, attempt: task.attempt, token: task.token,
            deadline: .now + .seconds(task.timeout), metadata: task.metadata,
            parents: task.parents.map { Parent($0, at: cluster) }, logger: logger,
            client: Client(cluster: cluster), checkpoint: task.checkpoint, awaited: task.awaited,
            hasPagedParents: task.hasPagedParents, voice: ProgressReporter(lease, at: cluster),
            company: company, ending: ending)
        return await Trace.handling(task) { await Ending(of: task, context) }
    }
}

extension Handlers {
    /// Runs what a cluster gives out, as a worker does.
    ///
    /// - Parameters:
    ///   - answer: as of `POST /api/leases`.
    ///   - isAll: nothing more is to come, for which a chunk could wait.
    /// - Returns: for each of its leases, in their order, what a worker would say of its end.
    package func run(
        _ answer: Data, at cluster: any Cluster, _ logger: Logger, isAll: Bool = false
    ) async throws -> [Data] {
        let leases = try LeaseAnswer(answer, for: self).leases
        let count = leases.count { $0.task.isReadable }
        return await withTaskGroup { group in
            for (place, leased) in leases.enumerated() {
                group.addTask {
                    let company = isAll ? (place, count) : nil
                    return (place, await leased.run(at: cluster, logger, company: company).text(of: leased.lease))
                }
            }
            return await group.reduce(into: leases.map { _ in Data() }) { ends, end in ends[end.0] = end.1 }
        }
    }
}
