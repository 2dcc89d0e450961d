import Foundation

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
package struct SuspensionBody: Codable, Sendable {
    package var seconds: Double?
    package var signals: [String]
    package var tasks: [String]
    package var any: Bool

    init(_ later: Later) {
        seconds = later.delay.map { max($0.seconds, 0) }
        (signals, tasks, any) = (later.signals, later.tasks, later.isAny)
    }
}

/// Waiting without occupying a worker slot.
///
/// The first call to `wait` throws `Later`. When the wait is over, the handler runs again from the beginning and the
/// same call returns immediately. Code before the call therefore runs again, so give any task that it submits an
/// `idempotencyKey`.
extension TaskContext {
    /// Suspends the task until a signal arrives. The handler then runs again from the beginning.
    ///
    /// - Returns: The value of the signal, or `nil` if it did not arrive within `limit`.
    public func wait<Value: Decodable>(
        forSignal name: String, as type: Value.Type = NoOutput.self, atMost limit: Duration? = nil
    ) async throws -> Value? {
        guard let signal = awaited.last(where: { $0.signal == name }) else { throw Later(limit, signals: [name]) }
        guard signal.status == "completed" else { return nil }
        return try await Parent(signal, at: client.cluster).result(type)
    }

    /// Suspends the task until another task finishes. The handler then runs again from the beginning.
    ///
    /// - Returns: The result of the other task, or `nil` if it did not finish within `limit`.
    /// - Throws: `TaskFailed` if the other task finished without a result.
    public func wait<Parameters>(
        for task: TaskHandle<Parameters>, atMost limit: Duration? = nil
    ) async throws -> Parameters.Output? {
        guard let awaitedTask = awaited.last(where: { $0.id == task.id.lowercased() }) else {
            throw Later(limit, tasks: [task.id])
        }
        guard let status = awaitedTask.status else { return nil }
        guard status == "completed" else {
            throw TaskFailed(id: task.id, status: status, failure: awaitedTask.error.map { ($0.type, $0.message) })
        }
        return try await Parent(awaitedTask, at: client.cluster).result(Parameters.Output.self)
    }
}
