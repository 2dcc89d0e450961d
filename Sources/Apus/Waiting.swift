import Foundation

/// Thrown by a handler, and by `TaskContext.wait`: the attempt ends, and a later one begins anew with what it has saved.
///
/// The slot is free meanwhile, and no retry is used. Code that catches errors around a wait has to throw this one on.
public struct Later: Error, Sendable {
    /// After which the next attempt begins in any case; nil: a year.
    public let rest: Duration?
    public let signals: [String]
    /// Their ids.
    public let tasks: [String]
    /// The first of the signals and tasks is enough.
    public let isAny: Bool

    /// One run may wait for 100 different signals and tasks.
    public init(_ rest: Duration? = nil, signals: [String] = [], tasks: [String] = [], isAny: Bool = false) {
        self.rest = rest
        self.signals = signals
        self.tasks = tasks
        self.isAny = isAny
    }
}

/// The member `wait` of an outcome.
package struct WaitWish: Codable, Sendable {
    package var seconds: Double?
    package var signals: [String]
    package var tasks: [String]
    package var any: Bool

    init(_ later: Later) {
        seconds = later.rest.map { max($0.seconds, 0) }
        (signals, tasks, any) = (later.signals, later.tasks, later.isAny)
    }
}

/// Waiting without a slot. The first call throws `Later`. When the wait is over the handler begins anew, and the same call returns at
/// once. So what stands before it runs again: give tasks that are submitted there an `idempotencyKey`.
extension TaskContext {
    /// - Returns: the value of the signal; nil: it had not come in time.
    public func wait<Value: Decodable>(
        forSignal name: String, as type: Value.Type = NoOutput.self, atMost limit: Duration? = nil
    ) async throws -> Value? {
        guard let signal = awaited.last(where: { $0.signal == name }) else { throw Later(limit, signals: [name]) }
        guard signal.status == "completed" else { return nil }
        return try await Parent(signal, at: client.cluster).result(type)
    }

    /// - Returns: the result of the task; nil: it had not ended in time.
    /// - Throws: `TaskFailed` if it has ended without one.
    public func wait<Parameters>(
        for task: TaskHandle<Parameters>, atMost limit: Duration? = nil
    ) async throws -> Parameters.Output? {
        guard let end = awaited.last(where: { $0.id == task.id.lowercased() }) else {
            throw Later(limit, tasks: [task.id])
        }
        guard let status = end.status else { return nil }
        guard status == "completed" else {
            throw TaskFailed(id: task.id, status: status, failure: end.error.map { ($0.type, $0.message) })
        }
        return try await Parent(end, at: client.cluster).result(Parameters.Output.self)
    }
}
