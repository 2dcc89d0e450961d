/// The functions that run tasks, one per task type. Register all handlers before creating a worker or node.
public struct Handlers: Sendable {
    /// The rest of the middleware chain, ending in the task's handler.
    public typealias Next = @Sendable (any TaskParameters, TaskContext) async throws -> any Codable & Sendable
    /// A function that wraps each attempt and returns the attempt's result.
    public typealias Middleware =
        @Sendable (any TaskParameters, TaskContext, @escaping Next) async throws -> any Codable & Sendable

    struct Registration: Sendable {
        let decode: @Sendable (_ payload: RawJSON, _ textDateFlag: AtomicFlag) throws -> any TaskParameters
        let run: Next
        let isFinal: @Sendable (any Error) -> Bool
        let hasTextDates: Bool
        /// The number of tasks that the handler processes in one call. 1 for an ordinary handler.
        let chunkSize: Int
        /// Whether the handler takes a list of tasks, even if `chunkSize` is 1.
        let takesChunks: Bool
    }

    private(set) var registrations: [String: Registration] = [:]
    private var middlewareChain: [Middleware] = []

    /// Creates an empty set of handlers.
    public init() {}

    /// Registers the handler for a task type.
    ///
    /// - Precondition: No handler is registered yet for the type's name or any of its former names.
    @_disfavoredOverload  // A closure that only throws would otherwise be ambiguous.
    public mutating func add<Parameters: TaskParameters>(
        _ type: Parameters.Type,
        _ run: @escaping @Sendable (Parameters, TaskContext) async throws -> Parameters.Output
    ) {
        registerHandler(for: type, chunkSize: nil, run)
    }

    mutating func registerHandler<Parameters: TaskParameters>(
        for type: Parameters.Type, chunkSize: Int?,
        _ run: @escaping @Sendable (Parameters, TaskContext) async throws -> Parameters.Output
    ) {
        let registration = Registration(
            decode: { try JSON.decode(Parameters.self, from: $0.data, textDateFlag: $1) },
            run: { task, context in
                guard let parameters = task as? Parameters else {
                    throw PermanentError(
                        "middleware passed a \(Swift.type(of: task)) to a handler that expects \(Parameters.self)")
                }
                return try await run(parameters, context)
            }, isFinal: { Parameters.isFinal($0) }, hasTextDates: Parameters.hasTextDates, chunkSize: chunkSize ?? 1,
            takesChunks: chunkSize != nil)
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
