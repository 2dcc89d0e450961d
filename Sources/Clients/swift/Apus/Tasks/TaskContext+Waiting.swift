/// An error that suspends a task until a delay elapses, signals arrive or other tasks finish.
///
/// Handlers and `TaskContext.wait` throw it to end the current attempt, which frees the worker slot and does not use a
/// retry. The next attempt runs the handler from the beginning and can read the saved checkpoint. Code that catches
/// errors around a wait must rethrow this one.
public struct Later: Error, Sendable {
    /// The maximum time to wait before the next attempt. If it is `nil`, the task waits for up to a year.
    public let delay: Duration?
    /// The names of the signals to wait for.
    public let signals: [String]
    /// The IDs of the tasks to wait for.
    public let tasks: [String]
    /// Whether the wait ends as soon as one signal arrives or one task finishes. If `false`, the task waits for all of
    /// them.
    public let isAny: Bool
    /// Whether the library threw it, for a wait, a sleep or a shutdown.
    var isFromLibrary = false
    /// The changes to the `WaitCounter` that apply only if this error ends the attempt.
    var waitCounts: [String: Int] = [:]

    /// Creates an error that suspends the task. A task can wait for at most 100 distinct signals and tasks in total,
    /// counted across all attempts of one run.
    public init(_ delay: Duration? = nil, signals: [String] = [], tasks: [String] = [], isAny: Bool = false) {
        self.delay = delay
        self.signals = signals
        self.tasks = tasks
        self.isAny = isAny
    }
}

/// The JSON form of a handler's request to suspend its task, sent as the `wait` member of the attempt's outcome.
package struct SuspensionBody: Codable, Error {
    package var seconds: Double?
    package var signals: [String]
    package var tasks: [String]
    package var any: Bool
    /// The node stores it atomically with the suspension. Nil keeps the stored checkpoint, and `null` removes it.
    package var checkpoint: RawJSON?

    init(_ later: Later, checkpoint: RawJSON?) {
        self.checkpoint = checkpoint
        seconds = later.delay.map { max($0.seconds, 0) }
        (signals, tasks, any) = (later.signals, later.tasks, later.isAny)
    }

    package init(from decoder: any Decoder) throws {
        let container = try decoder.container(keyedBy: CodingKeys.self)
        seconds = try container.decodeIfPresent(Double.self, forKey: .seconds)
        signals = try container.decode([String].self, forKey: .signals)
        tasks = try container.decode([String].self, forKey: .tasks)
        any = try container.decode(Bool.self, forKey: .any)
        checkpoint = container.contains(.checkpoint) ? try container.decode(RawJSON.self, forKey: .checkpoint) : nil
    }
}

/// Waiting without occupying a worker slot.
///
/// The first call to `wait` throws `Later`. When the wait is over, the handler runs again from the beginning and the
/// same call returns immediately. Code before the call therefore runs again, so put its effects into a `step`.
///
/// After a wait has timed out, another call for the same signal or task waits again. Calls are told apart by their
/// order, so every attempt must make the same calls, except for those inside a step.
extension TaskContext {
    /// Suspends the task until a signal arrives. The handler then runs again from the beginning.
    ///
    /// - Returns: The value of the signal, or `nil` if it did not arrive within `limit`.
    public func wait<Value: Decodable>(
        forSignal name: String, as type: Value.Type = NoOutput.self, atMost limit: Duration? = nil
    ) async throws -> Value? {
        let signal = try await state.wait(for: WaitCounter.key(signal: name), or: Later(limit, signals: [name]))
        guard let signal, signal.status == "completed" else { return nil }
        return try await Parent(signal, client: client).result(type)
    }

    /// Suspends the task until another task finishes. The handler then runs again from the beginning.
    ///
    /// - Returns: The result of the other task, or `nil` if it did not finish within `limit`.
    /// - Throws: `TaskFailed` if the other task finished without a result.
    public func wait<Parameters>(
        for task: TaskHandle<Parameters>, atMost limit: Duration? = nil
    ) async throws -> Parameters.Output? {
        let awaitedTask = try await state.wait(for: WaitCounter.key(task: task.id), or: Later(limit, tasks: [task.id]))
        guard let awaitedTask, let status = awaitedTask.status else { return nil }
        guard status == "completed" else {
            throw TaskFailed(id: task.id, status: status, failure: awaitedTask.error.map { ($0.type, $0.message) })
        }
        return try await Parent(awaitedTask, client: client).result(Parameters.Output.self)
    }
}
