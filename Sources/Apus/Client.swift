public import Foundation

/// Submits tasks, and gets their results, from any node of a cluster.
public struct Client: Sendable {
    let cluster: any Cluster

    /// - Parameters:
    ///   - nodes: as `http://127.0.0.1:8000`; none: those of the environment's `APUS_URL`.
    ///   - token: for a cluster that wants one; nil: that of the environment's `APUS_TOKEN`, if there is one.
    public init(_ nodes: String..., token: String? = nil) { self.init(cluster: Nodes(nodes, token: token)) }

    package init(cluster: any Cluster) { self.cluster = cluster }

    /// Returns once the task is safe. If an answer is lost the next node is asked under the same key: there is one task all
    /// the same.
    @discardableResult
    public func submit<Parameters: TaskParameters>(
        _ parameters: Parameters, options: TaskOptions = TaskOptions()
    ) async throws -> TaskHandle<Parameters> {
        let body = try Submission(parameters, options.filled(by: Parameters.options).keyed()).json()
        let headers = Declaration.header(of: Declaration.types(in: parameters))
        let answer = try await Trace.submitting(Parameters.taskType) {
            try await cluster.ask("POST", "/api/tasks", body, headers: headers)
        }
        return TaskHandle(id: try JSONDecoder().decode(Accepted.self, from: answer).id, cluster: cluster)
    }

    /// Everything else that nodes can do: `client.call("PATCH", "/api/queues/mail", ["rate_limit": 5])`.
    ///
    /// - Returns: the answer, as JSON.
    @discardableResult
    public func call(_ method: String, _ path: String, _ body: (any Encodable & Sendable)? = nil) async throws -> Data {
        try await cluster.ask(method, path, try body.map { try JSON.encoder().encode($0) })
    }

    /// A task that was submitted before, perhaps by another process.
    public func task<Parameters: TaskParameters>(_ type: Parameters.Type, id: String) -> TaskHandle<Parameters> {
        TaskHandle(id: id, cluster: cluster)
    }
}

/// What nodes answer to a task, a workflow or a file.
struct Accepted: Decodable { var id: String }
