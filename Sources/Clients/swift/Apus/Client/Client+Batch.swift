import Foundation

extension Client {
    /// Submits any number of tasks in order, and returns once all of them are durably stored.
    ///
    /// If a response is lost or a node is at capacity, the client resends the affected tasks without creating
    /// duplicates.
    ///
    /// - Parameters:
    ///   - tasks: The tasks to submit.
    ///   - options: Options for every task. The index of each task is appended to `idempotencyKey` (`import-7/0`,
    ///     `import-7/1` and so on), so a program can safely repeat the call after a crash.
    /// - Throws: `PartlyRefused` if only some tasks were accepted, or the first task's error if none was.
    @discardableResult
    public func submit<Parameters: TaskParameters>(
        contentsOf tasks: some Sequence<Parameters>, options: TaskOptions = TaskOptions()
    ) async throws -> [TaskHandle<Parameters>] {
        let options = options.merging(defaults: Parameters.options)
        let kind = KeyGenerator.TaskKind(type: Parameters.taskType, queue: options.queue)
        let all = try tasks.enumerated().map { index, parameters in
            var options = options
            options.idempotencyKey = options.idempotencyKey.map { "\($0)/\(index)" }
            // A node's advice covers only one batch. Random keys spread the further tasks over all nodes.
            options = options.withIdempotencyKey {
                index < BatchRequest.maxTasks ? cluster.keys?.nextKey(for: kind) : nil
            }
            return BatchRequest.Body(
                index: index, json: try encodingTasks(in: Submission(parameters, options).encodedJSON()))
        }
        var bodies = all[...]
        var ids = [String?](repeating: nil, count: all.count)
        var refused: [Int: any Error] = [:]
        var backoff = ResubmitBackoff(timeout: timeout)
        while !bodies.isEmpty {
            let part = BatchRequest.nextBatch(from: bodies)
            bodies = bodies.dropFirst(part.count)
            let results: [BatchRequest.Response.Result]
            do {
                results = try await TracePropagation.withSubmitSpan(taskType: Parameters.taskType) {
                    try await BatchRequest.submit(
                        encodedTasks: part.map(\.json), of: kind, through: self,
                        headers: DeclaredTypes.header(declaring: Parameters.self))
                }
            } catch let error where !(error is CancellationError) {
                for body in part + bodies { refused[body.index] = error }
                break
            }
            var retryable: ArraySlice<BatchRequest.Body> = []
            for (body, result) in zip(part, results) {
                ids[body.index] = result.id
                refused[body.index] =
                    result.id == nil
                    ? result.error?.error
                        ?? Unavailable(reason: "the response has neither an ID nor an error for this task") : nil
                if refused[body.index] is Unavailable { retryable.append(body) }
            }
            if try await backoff.waitAndShouldContinue(pendingTasks: retryable.count, outOf: part.count) {
                bodies = retryable + bodies
            }
        }
        LibraryMetrics.countSubmissions(all.count - refused.count, ofType: Parameters.taskType)
        guard refused.isEmpty else {
            let accepted = ids.enumerated().compactMap { index, id in id.map { (index, $0) } }
            if accepted.isEmpty, let first = refused.min(by: { $0.key < $1.key }) { throw first.value }
            throw PartlyRefused(accepted: Dictionary(uniqueKeysWithValues: accepted), refused: refused)
        }
        return ids.compactMap { $0 }.map { TaskHandle(id: $0, client: self) }
    }
}

/// An error that reports that only some tasks of a batch were accepted. The accepted tasks run normally.
public struct PartlyRefused: Error, Sendable, CustomStringConvertible {
    /// The IDs of the accepted tasks, keyed by their index in the batch.
    public let accepted: [Int: String]
    /// The `Refused` or `Unavailable` error of each remaining task, keyed by its index in the batch.
    public let refused: [Int: any Error]

    /// The number of refused tasks, and the first error.
    public var description: String {
        let first = refused.min { $0.key < $1.key }.map { "; the first error is at index \($0.key): \($0.value)" } ?? ""
        return "\(refused.count) of \(accepted.count + refused.count) tasks were not accepted\(first)"
    }
}

/// Builds and sends `POST /api/tasks/batch` requests.
private enum BatchRequest {
    struct Body {
        let index: Int
        let json: Data
    }

    struct Response: Decodable {
        struct Result: Decodable {
            var id: String?
            var error: ProblemDetails?
        }
        var results: [Result]
    }

    /// The maximum number of tasks that a node accepts in one batch request. `maxBytes` limits the total size of the
    /// batch to half of the 16 MiB that a node accepts as a request body.
    static let maxTasks = 10_000
    private static let maxBytes = 8 << 20

    /// Returns the longest prefix of `bodies` that fits in one request, with at least one task.
    static func nextBatch(from bodies: ArraySlice<Body>) -> ArraySlice<Body> {
        var total = 0
        let fitting = bodies.prefix(maxTasks).prefix { body in
            total += body.json.count + 1
            return total <= maxBytes
        }
        return bodies.prefix(max(1, fitting.count))
    }

    static func submit(
        encodedTasks bodies: [Data], of kind: KeyGenerator.TaskKind, through client: Client, headers: [String: String]
    ) async throws -> [Response.Result] {
        // Allow extra time for the response, because the node needs longer to write a batch to disk than a single task.
        var request = ClusterRequest(
            "POST", "/api/tasks/batch", .jsonArray(of: bodies), headers: headers, extraTime: .seconds(20),
            isIdempotent: true)
        request.submittedKind = kind
        let results = try JSON.decode(Response.self, from: try await client.send(request)).results
        guard results.count == bodies.count else {
            throw Unavailable(reason: "the batch response has \(results.count) results, expected \(bodies.count)")
        }
        return results
    }
}

/// Exponential backoff for resubmitting tasks that a node was temporarily unable to accept.
private struct ResubmitBackoff {
    private let timeout: Duration
    private var delay = Duration.milliseconds(50)
    private var deadline: ContinuousClock.Instant

    init(timeout: Duration) { (self.timeout, deadline) = (timeout, .now + timeout) }

    /// Sleeps before the next retry if any tasks are still pending. Returns false if the caller should give up, because
    /// no task has been accepted within `timeout`.
    mutating func waitAndShouldContinue(pendingTasks count: Int, outOf all: Int) async throws -> Bool {
        if count < all { self = ResubmitBackoff(timeout: timeout) }
        guard count > 0 else { return true }
        guard .now + delay < deadline else { return false }
        try await Task.sleep(for: delay * Double.random(in: 0.5...1))
        delay = min(.seconds(1), delay * 2)
        return true
    }
}
