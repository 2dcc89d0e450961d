public import Foundation

/// A task that waits until a client completes or fails it. No handler runs it.
///
/// Set `expiresIn` to limit how long it waits.
///
///     let approval = try await client.submit(Approval<Bool>("Buy the boat?"), options: TaskOptions(expiresIn: 86_400))
///     try await client.complete(approval.id, with: true)
public struct Approval<Output: Codable & Sendable>: TaskParameters {
    /// The name of the built-in type.
    public static var taskType: String { "apus.wait" }
    /// The prompt shown to the person who approves or rejects the task, or `nil` for no prompt.
    public var question: String?

    /// Creates an approval with an optional prompt.
    public init(_ question: String? = nil) { self.question = question }
}

/// Client methods that complete or fail `Approval` tasks, send signals, and upload or download files. These methods
/// encode dates in results and signal values as RFC 3339 strings.
extension Client {
    /// Completes an `Approval` with a result.
    ///
    /// - Returns: `false` if the task had already finished. This can also happen when the client retried the request
    ///   after losing the first response.
    /// - Throws: `Refused` if the task is not an `Approval`, or if its dependencies have not finished.
    @discardableResult
    public func complete(_ id: String, with result: some Encodable & Sendable = NoOutput()) async throws -> Bool {
        try await postAndReturnWhetherRecorded(
            to: "/api/tasks/\(try Self.escapedPathSegment(id))/complete", body: ["result": result])
    }

    /// Fails an `Approval` with an error.
    ///
    /// - Parameters:
    ///   - id: The ID of the task.
    ///   - message: The error message.
    ///   - type: A machine-readable error type.
    /// - Returns: `false` if the task had already finished.
    /// - Throws: `Refused` if the task is not an `Approval`, or if its dependencies have not finished.
    @discardableResult
    public func fail(_ id: String, message: String, type: String = "rejected") async throws -> Bool {
        try await postAndReturnWhetherRecorded(
            to: "/api/tasks/\(try Self.escapedPathSegment(id))/fail", body: ["type": type, "message": message])
    }

    /// Sends a signal to the tasks that are waiting for it, or that start waiting for it within `ttl`.
    ///
    /// - Parameters:
    ///   - name: The name of the signal, 1 to 200 bytes long.
    ///   - value: The value that waiting tasks receive.
    ///   - ttl: How long the cluster keeps the signal. The default is one week.
    /// - Returns: `false` if the signal had already been sent, in which case the new value is ignored.
    @discardableResult
    public func signal(_ name: String, _ value: some Encodable & Sendable = NoOutput(), ttl: Duration? = nil)
        async throws -> Bool
    {
        let query = ttl.map { "?ttl=\($0.components.seconds)" } ?? ""
        return try await postAndReturnWhetherRecorded(
            to: "/api/signals/\(try Self.escapedPathSegment(name))" + query, body: value)
    }

    /// Stores a file of up to 12 MB in the cluster, where every node and worker can read it.
    ///
    /// The file expires after `ttl`, which defaults to one day.
    ///
    /// - Returns: The ID of the file.
    public func upload(
        _ content: Data, name: String? = nil, contentType: String = "application/octet-stream", ttl: Duration? = nil
    ) async throws -> String {
        let response = try await send(Self.uploadRequest(content, name: name, contentType: contentType, ttl: ttl))
        return try JSON.decode(AcceptedResponse.self, from: response).id
    }

    static func uploadRequest(_ content: Data, name: String?, contentType: String, ttl: Duration?) throws
        -> ClusterRequest
    {
        let fields = [
            try name.map { "name=\(try escapedPathSegment($0))" }, ttl.map { "ttl=\($0.components.seconds)" },
        ]
        let query = fields.compactMap { $0 }.joined(separator: "&")
        return ClusterRequest(
            "POST", "/api/files" + (query.isEmpty ? "" : "?" + query), content, headers: ["Content-Type": contentType],
            extraTime: fileTransferTimeout)
    }

    /// Returns the contents of an uploaded file.
    ///
    /// - Throws: `Refused` if the file does not exist or has expired.
    public func download(_ id: String) async throws -> Data {
        try await send(
            ClusterRequest("GET", "/api/files/\(try Self.escapedPathSegment(id))", extraTime: Self.fileTransferTimeout))
    }

    /// The time added to the normal request timeout for a file upload or download.
    private static let fileTransferTimeout = Duration.seconds(50)

    private func postAndReturnWhetherRecorded(to path: String, body: some Encodable) async throws -> Bool {
        let response = try await call("POST", path, RawJSON(encoding: body))
        return try JSON.decode(CompletionResponse.self, from: response).recorded
    }

    /// Percent-encodes an ID or name as one segment of a URL path. The input may be untrusted, for example taken from
    /// the URL of a web page.
    static func escapedPathSegment(_ name: String) throws -> String {
        let plain = CharacterSet(charactersIn: "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789._-")
        // Names with a `.` or `..` segment are rejected. A proxy may decode the escaped slashes and resolve those
        // segments, which would send the request to a different route.
        let hasDots = name.utf8.split(separator: UInt8(ascii: "/")).contains { "..".utf8.starts(with: $0) }
        guard !name.isEmpty, !hasDots, let text = name.addingPercentEncoding(withAllowedCharacters: plain) else {
            throw Refused(status: 0, detail: "\"\(name)\" is not a valid name or ID")
        }
        return text
    }
}

private struct CompletionResponse: Decodable { var recorded: Bool }
