public import Foundation

/// A task that no handler runs: it waits until a client completes or fails it. `expiresIn` says for how long.
///
///     let asked = try await client.submit(Approval<Bool>("Buy the boat?"), options: TaskOptions(expiresIn: 86_400))
///     try await client.complete(asked.id, with: true)
public struct Approval<Output: Codable & Sendable>: TaskParameters {
    public static var taskType: String { "apus.wait" }
    /// For the people who look at the task.
    public var question: String?

    public init(_ question: String? = nil) { self.question = question }
}

/// Answers from outside, and files. Dates in these values are written as RFC 3339.
extension Client {
    /// Completes an `Approval`.
    ///
    /// - Returns: false: it had ended before, perhaps by this very call, whose first answer was lost.
    /// - Throws: `Refused` if a handler runs the task, or tasks that it depends on have not ended.
    @discardableResult
    public func complete(_ id: String, with result: some Encodable & Sendable = NoOutput()) async throws -> Bool {
        try await answer("/api/tasks/\(try Self.segment(id))/complete", ["result": result])
    }

    /// Fails an `Approval`, as `complete` completes it.
    ///
    /// - Parameter type: a stable word for programs.
    @discardableResult
    public func fail(_ id: String, message: String, type: String = "rejected") async throws -> Bool {
        try await answer("/api/tasks/\(try Self.segment(id))/fail", ["type": type, "message": message])
    }

    /// Gives a signal its value, for tasks that wait for it now or within `ttl`.
    ///
    /// - Parameters:
    ///   - name: 1...200 bytes.
    ///   - ttl: how long the value is kept; nil: a week.
    /// - Returns: false: it had a value before, which stays.
    @discardableResult
    public func signal(_ name: String, _ value: some Encodable & Sendable = NoOutput(), ttl: Duration? = nil)
        async throws -> Bool
    {
        let query = ttl.map { "?ttl=\($0.components.seconds)" } ?? ""
        return try await answer("/api/signals/\(try Self.segment(name))" + query, value)
    }

    /// Has the cluster keep a file of up to 12 MB, so that every node and worker can read it.
    ///
    /// - Parameter ttl: for how long; nil: a day.
    /// - Returns: its id.
    public func upload(
        _ content: Data, name: String? = nil, contentType: String = "application/octet-stream", ttl: Duration? = nil
    ) async throws -> String {
        let fields = [try name.map { "name=\(try Self.segment($0))" }, ttl.map { "ttl=\($0.components.seconds)" }]
        let query = fields.compactMap { $0 }.joined(separator: "&")
        let answer = try await cluster.ask(
            "POST", "/api/files" + (query.isEmpty ? "" : "?" + query), content, headers: ["Content-Type": contentType],
            wait: Self.fileTime)
        return try JSONDecoder().decode(Accepted.self, from: answer).id
    }

    /// - Throws: `Refused` if there is no such file, or its time is over.
    public func download(_ id: String) async throws -> Data {
        try await cluster.ask("GET", "/api/files/\(try Self.segment(id))", wait: Self.fileTime)
    }

    /// How much longer a file may be on its way than other requests.
    private static let fileTime = Duration.seconds(50)

    private func answer(_ path: String, _ body: some Encodable) async throws -> Bool {
        let answer = try await cluster.ask("POST", path, try JSON.encoder(hasTextDates: true).encode(body))
        return try JSONDecoder().decode(Answered.self, from: answer).recorded
    }

    /// An id or a name as one part of a path. It may come from a stranger, as from the URL of a page.
    static func segment(_ name: String) throws -> String {
        let plain = CharacterSet(charactersIn: "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789._-")
        // A proxy may undo the escapes, and then follows the dots to another route.
        let hasDots = name.utf8.split(separator: UInt8(ascii: "/")).contains { "..".utf8.starts(with: $0) }
        guard !name.isEmpty, !hasDots, let text = name.addingPercentEncoding(withAllowedCharacters: plain) else {
            throw Refused(status: 0, detail: "\"\(name)\" can be no name and no id")
        }
        return text
    }
}

private struct Answered: Decodable { var recorded: Bool }
