import Foundation

/// A dependency of the running task.
public struct Parent: Sendable {
    public let id: String
    /// `completed`, `failed`, `cancelled`, `expired` or `lost`, or `nil` if the dependency was still unfinished when
    /// the running task was released to start.
    public let status: String?
    /// The dependency's step name in its workflow, or `nil` unless `TaskContext.results()` fetched the dependency in a
    /// page.
    public let ref: String?
    private let inlineResult: AnyJSON?
    private let cluster: any ClusterTransport

    /// A dependency as it appears in a lease. A large result is omitted.
    struct Summary: Decodable {
        var id: String
        var status: String?
        var result: AnyJSON?
        var ref: String?
        var signal: String?
        var error: Failure?

        private enum CodingKeys: String, CodingKey { case id, status, result, ref, signal, error }

        init(from decoder: any Decoder) throws {
            let container = try decoder.container(keyedBy: CodingKeys.self)
            id = try container.decode(String.self, forKey: .id)
            status = try container.decodeIfPresent(String.self, forKey: .status)
            result = try container.decodeIfPresent(AnyJSON.self, forKey: .result)
            ref = try container.decodeIfPresent(String.self, forKey: .ref)
            signal = try container.decodeIfPresent(String.self, forKey: .signal)
            error = try container.decodeIfPresent(Failure.self, forKey: .error)
            // A dependency with a step name comes from a paged list, in which `null` is the actual result, not an
            // omitted one. Keeping the null avoids one extra request per step of a group.
            if result == nil, ref != nil, container.contains(.result) { result = .null }
        }
    }

    struct Failure: Decodable {
        var type: String
        var message: String
    }

    private struct TaskResponse: Decodable { var result: AnyJSON? }

    init(_ summary: Summary, at cluster: any ClusterTransport) {
        id = summary.id
        status = summary.status
        ref = summary.ref
        inlineResult = summary.result
        self.cluster = cluster
    }

    /// Decodes the dependency's result. If the dependency did not complete, the result is JSON `null`.
    public func result<Output: Decodable>(_ type: Output.Type) async throws -> Output {
        var result = inlineResult
        if result == nil, status == "completed" {
            result = try JSONDecoder().decode(
                TaskResponse.self, from: try await cluster.sendWithRetry("GET", "/api/tasks/\(id)")
            ).result
        }
        return try JSON.decoder().decode(type, from: try JSONEncoder().encode(result ?? .null))
    }
}
