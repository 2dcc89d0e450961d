import Foundation

/// A dependency of the running task.
public struct Parent: Sendable {
    /// The ID of the dependency.
    public let id: String
    /// The dependency's final status: `completed`, `failed`, `cancelled`, `expired` or `lost`. The value is `nil` if
    /// the running task was allowed to start before this dependency had finished.
    public let status: String?
    /// The dependency's step name in its workflow. The name is set only for dependencies that `TaskContext.results()`
    /// fetches from the cluster page by page, and is `nil` otherwise.
    public let ref: String?
    private let inlineResult: RawJSON?
    private let client: Client

    /// The JSON form of a dependency, as a worker receives it with a leased task. The node omits the dependency's
    /// result if the result is large.
    struct Summary: Decodable {
        var id: String
        var status: String?
        var result: RawJSON?
        var ref: String?
        var signal: String?
        var error: Failure?

        private enum CodingKeys: String, CodingKey { case id, status, result, ref, signal, error }

        init(from decoder: any Decoder) throws {
            let container = try decoder.container(keyedBy: CodingKeys.self)
            id = try container.decode(String.self, forKey: .id)
            status = try container.decodeIfPresent(String.self, forKey: .status)
            result = try container.decodeIfPresent(RawJSON.self, forKey: .result)
            ref = try container.decodeIfPresent(String.self, forKey: .ref)
            signal = try container.decodeIfPresent(String.self, forKey: .signal)
            error = try container.decodeIfPresent(Failure.self, forKey: .error)
            // Only the paged list of dependencies sets `ref`. In that list, a `null` result is the real result and does
            // not mean "omitted". Storing the null avoids an extra request to fetch each such result.
            if result == nil, ref != nil, container.contains(.result) { result = .null }
        }
    }

    struct Failure: Decodable {
        var type: String
        var message: String
    }

    private struct TaskResponse: Decodable { var result: RawJSON? }

    init(_ summary: Summary, client: Client) {
        id = summary.id
        status = summary.status
        ref = summary.ref
        inlineResult = summary.result
        self.client = client
    }

    /// Decodes the dependency's result. If the dependency did not complete, the result is JSON `null`.
    public func result<Output: Decodable>(_ type: Output.Type) async throws -> Output {
        var result = inlineResult
        if result == nil, status == "completed" {
            result = try JSON.decode(TaskResponse.self, from: try await client.call("GET", "/api/tasks/\(id)")).result
        }
        return try client.decoded(result ?? .null, subject: "result of a dependency").decode(type)
    }
}
