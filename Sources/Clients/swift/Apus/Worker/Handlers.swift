import Foundation
public import Logging

/// The functions that run tasks, one per task type. Register all handlers before creating a worker or node.
public struct Handlers: Sendable {
    /// The rest of the middleware chain, ending in the task's handler.
    public typealias Next = @Sendable (any TaskParameters, TaskContext) async throws -> any Codable & Sendable
    /// A function that wraps each attempt and returns the attempt's result.
    public typealias Middleware =
        @Sendable (any TaskParameters, TaskContext, @escaping Next) async throws -> any Codable & Sendable

    struct Registration: Sendable {
        let decode: @Sendable (any Decoder) throws -> any TaskParameters
        let run: Next
        let isFinal: @Sendable (any Error) -> Bool
        let hasTextDates: Bool
        /// The number of tasks that the handler processes in one call. 1 for an ordinary handler.
        let chunkSize: Int
    }

    private(set) var registrations: [String: Registration] = [:]
    private var middlewareChain: [Middleware] = []

    public init() {}

    /// Registers the handler for a task type.
    ///
    /// - Precondition: No handler is registered yet for the type's name or any of its former names.
    @_disfavoredOverload  // A closure that only throws would otherwise be ambiguous.
    public mutating func add<Parameters: TaskParameters>(
        _ type: Parameters.Type,
        _ run: @escaping @Sendable (Parameters, TaskContext) async throws -> Parameters.Output
    ) {
        registerHandler(for: type, chunkSize: 1, run)
    }

    mutating func registerHandler<Parameters: TaskParameters>(
        for type: Parameters.Type, chunkSize: Int,
        _ run: @escaping @Sendable (Parameters, TaskContext) async throws -> Parameters.Output
    ) {
        let registration = Registration(
            decode: { try Parameters(from: $0) },
            run: { task, context in
                guard let parameters = task as? Parameters else {
                    throw PermanentError(
                        "middleware passed a \(Swift.type(of: task)) to a handler that expects \(Parameters.self)")
                }
                return try await run(parameters, context)
            }, isFinal: { Parameters.isFinal($0) }, hasTextDates: Parameters.hasTextDates, chunkSize: chunkSize)
        for name in [type.taskType] + type.formerTypes {
            precondition(registrations[name] == nil, "a handler for \"\(name)\" is already registered")
            registrations[name] = registration
        }
    }

    /// Registers the handler for a task type that returns no result.
    public mutating func add<Parameters: TaskParameters>(
        _ type: Parameters.Type, _ run: @escaping @Sendable (Parameters, TaskContext) async throws -> Void
    ) where Parameters.Output == NoOutput {
        add(type) { parameters, context in
            try await run(parameters, context)
            return NoOutput()
        }
    }

    /// Adds middleware that wraps every attempt of every task type.
    ///
    /// The first middleware added is the outermost. Middleware can catch the handler's error and throw a different one.
    ///
    ///     handlers.use { task, context, next in
    ///         let begin = ContinuousClock.now
    ///         defer { context.logger.info("took \(ContinuousClock.now - begin)") }
    ///         return try await next(task, context)
    ///     }
    ///
    /// Middleware is not called for a task whose payload cannot be decoded.
    public mutating func use(_ middleware: @escaping Middleware) { middlewareChain.append(middleware) }

    /// The names of the registered task types, in ascending order.
    public var taskTypes: [String] { registrations.keys.sorted() }

    /// Returns the number of tasks of a type that are handled in one call.
    package func chunkSize(forTaskType taskType: String) -> Int { registrations[taskType]?.chunkSize ?? 1 }

    /// Returns a copy with only the handlers that satisfy the predicate.
    func keepingHandlers(where isIncluded: (Registration) -> Bool) -> Handlers {
        var handlers = self
        handlers.registrations = registrations.filter { isIncluded($0.value) }
        return handlers
    }

    /// Returns the registered handler, wrapped in all middleware.
    func handlerWithMiddleware(for registration: Registration) -> Next {
        middlewareChain.reversed().reduce(registration.run) { next, layer in
            { task, context in try await layer(task, context, next) }
        }
    }
}

/// Information about the running attempt, passed to its handler.
///
/// The handler's Swift task is cancelled when the Apus task is cancelled, times out or loses its lease.
public struct TaskContext: Sendable {
    /// The ID of the task.
    public let id: String
    public let taskType: String
    public let queue: String
    /// The attempt number, starting at 1.
    public let attempt: Int
    /// A fencing token that increases with each attempt. External systems can use it to reject writes from stale
    /// attempts.
    public let token: String
    /// The time at which this attempt times out.
    public let deadline: ContinuousClock.Instant
    public let metadata: [String: String]
    /// The task's dependencies and their results, in the order of `dependsOn`.
    public let parents: [Parent]
    /// A logger with the task ID, task type and attempt number in its metadata.
    public let logger: Logger
    /// A client for submitting more tasks to the same cluster.
    public let client: Client
    /// The JSON checkpoint saved by an earlier attempt. Empty if there is none.
    let checkpoint: Data
    /// The signals and tasks that earlier attempts waited for.
    let awaited: [Parent.Summary]
    let hasPagedParents: Bool
    let progressReporter: ProgressReporter
    /// The task's index among the tasks that were leased together, and the number of those tasks. The value is set only
    /// if no more tasks will follow, so that a chunk handler can run without waiting for a full chunk. Nil otherwise.
    let batchPosition: (place: Int, count: Int)?
    let stopFlag: AtomicFlag

    /// Whether the worker is shutting down.
    ///
    /// A long-running handler can save a checkpoint and throw `CancellationError`, so that another worker resumes the
    /// task immediately. Otherwise the handler has until the worker's `shutdownTimeout` to finish.
    public var isStopping: Bool { stopFlag.isSet }

    /// Reports the attempt's progress as a fraction from 0 to 1, with an optional note.
    ///
    /// This method never blocks or fails, and updates are sent at most once per second, so it is safe to call often.
    public func progress(_ fraction: Double, _ note: String? = nil) {
        progressReporter.reportProgress(fraction, note: note)
    }

    /// Saves a checkpoint from which a later attempt can resume, and returns once it is durably stored.
    ///
    /// A checkpoint is limited to 4 KiB of JSON. Saving one costs about as much as submitting a task, so save about
    /// once per second rather than for every item.
    ///
    /// - Throws: `CancellationError` if the attempt is no longer current, or `Unavailable` if no node can store the
    ///   checkpoint.
    public func save(_ checkpoint: some Encodable & Sendable) async throws {
        try await progressReporter.saveCheckpoint(checkpoint)
    }

    /// Returns the last checkpoint saved by an earlier attempt, or `nil` if there is none.
    public func saved<Checkpoint: Decodable>(_ type: Checkpoint.Type) throws -> Checkpoint? {
        checkpoint.isEmpty ? nil : try JSON.decoder().decode(type, from: checkpoint)
    }
}
