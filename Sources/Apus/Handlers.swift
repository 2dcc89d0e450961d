import Foundation
public import Logging

/// What a worker does for tasks: a function for each kind of them. Complete before anything runs.
public struct Handlers: Sendable {
    /// The handler of a task, with what is around it.
    public typealias Next = @Sendable (any TaskParameters, TaskContext) async throws -> any Codable & Sendable
    /// A function around each attempt. It returns what the attempt returns.
    public typealias Around =
        @Sendable (any TaskParameters, TaskContext, @escaping Next) async throws -> any Codable & Sendable

    struct Kind: Sendable {
        let read: @Sendable (any Decoder) throws -> any TaskParameters
        let run: Next
        let isFinal: @Sendable (any Error) -> Bool
        let hasTextDates: Bool
        /// How many of its tasks are handled together; 1: each by itself.
        let chunk: Int
    }

    private(set) var kinds: [String: Kind] = [:]
    private var around: [Around] = []

    public init() {}

    /// Has `run` called for each task of this kind.
    ///
    /// - Precondition: there is none yet, under this name or a former one.
    @_disfavoredOverload  // A closure that only throws could be of either kind.
    public mutating func add<Parameters: TaskParameters>(
        _ type: Parameters.Type,
        _ run: @escaping @Sendable (Parameters, TaskContext) async throws -> Parameters.Output
    ) {
        register(type, chunk: 1, run)
    }

    mutating func register<Parameters: TaskParameters>(
        _ type: Parameters.Type, chunk: Int,
        _ run: @escaping @Sendable (Parameters, TaskContext) async throws -> Parameters.Output
    ) {
        let kind = Kind(
            read: { try Parameters(from: $0) },
            run: { task, context in
                guard let parameters = task as? Parameters else {
                    throw PermanentError(
                        "what is around the handler of \(Parameters.self) gave it a \(Swift.type(of: task))")
                }
                return try await run(parameters, context)
            }, isFinal: { Parameters.isFinal($0) }, hasTextDates: Parameters.hasTextDates, chunk: chunk)
        for name in [type.taskType] + type.formerTypes {
            precondition(kinds[name] == nil, "there is a handler for \"\(name)\" already")
            kinds[name] = kind
        }
    }

    /// The same for tasks that return nothing.
    public mutating func add<Parameters: TaskParameters>(
        _ type: Parameters.Type, _ run: @escaping @Sendable (Parameters, TaskContext) async throws -> Void
    ) where Parameters.Output == NoOutput {
        add(type) { parameters, context in
            try await run(parameters, context)
            return NoOutput()
        }
    }

    /// Puts a function around each attempt, whatever its kind. The first one is the outermost. It sees what the attempt throws, and may
    /// throw something else.
    ///
    ///     handlers.use { task, context, next in
    ///         let begin = ContinuousClock.now
    ///         defer { context.logger.info("took \(ContinuousClock.now - begin)") }
    ///         return try await next(task, context)
    ///     }
    ///
    /// It is not called for a task whose parameters cannot be read.
    public mutating func use(_ around: @escaping Around) { self.around.append(around) }

    /// Ascending.
    public var taskTypes: [String] { kinds.keys.sorted() }

    /// How many tasks of a type are handled together.
    package func chunk(of taskType: String) -> Int { kinds[taskType]?.chunk ?? 1 }

    /// Those for the types that fit.
    func only(_ fits: (Kind) -> Bool) -> Handlers {
        var handlers = self
        handlers.kinds = kinds.filter { fits($0.value) }
        return handlers
    }

    /// The handler of a kind, with all that is around it.
    func call(_ kind: Kind) -> Next {
        around.reversed().reduce(kind.run) { next, around in
            { task, context in try await around(task, context, next) }
        }
    }
}

/// What a handler may know of the attempt that it runs. Its Swift task is cancelled when nobody needs the result any more.
public struct TaskContext: Sendable {
    public let id: String
    public let taskType: String
    public let queue: String
    /// 1 is the first.
    public let attempt: Int
    /// Greater in each later attempt: for systems that can refuse what is older.
    public let token: String
    /// When the time of the attempt is up.
    public let deadline: ContinuousClock.Instant
    public let metadata: [String: String]
    /// How the tasks ended that this one has waited for, in the order of its `dependsOn`.
    public let parents: [Parent]
    /// Has the task, its type and the attempt as metadata.
    public let logger: Logger
    /// Submits further tasks to the same cluster.
    public let client: Client
    /// What an earlier attempt has saved: JSON; empty: nothing.
    let checkpoint: Data
    /// What earlier attempts have waited for.
    let awaited: [Parent.Outline]
    let hasPagedParents: Bool
    let voice: ProgressReporter
    /// Its place among the tasks that came together, and how many those are; nil: more may come, so a chunk waits for them.
    let company: (place: Int, count: Int)?
    let ending: Flag

    /// Whether the worker is to end. A long handler may save how far it is and throw `CancellationError`: then its task goes on elsewhere at
    /// once. One that does not look at this has the worker's `stopTime`.
    public var isStopping: Bool { ending.isSet }

    /// Says how far the attempt is, of 1, to those who look at the task. Neither waits nor fails: as often as you like.
    public func progress(_ fraction: Double, _ note: String? = nil) { voice.progress(fraction, note) }

    /// Leaves something for the next attempt, in case that this one does not end: at most 4 KiB as JSON. Returns once it is
    /// safe. It costs about as much as a task that is submitted: save each second, not each row.
    ///
    /// - Throws: `CancellationError` if nobody needs the result any more, `Unavailable` if no node can take it.
    public func save(_ checkpoint: some Encodable & Sendable) async throws { try await voice.save(checkpoint) }

    /// What an earlier attempt has saved, if any has.
    public func saved<Checkpoint: Decodable>(_ type: Checkpoint.Type) throws -> Checkpoint? {
        checkpoint.isEmpty ? nil : try JSON.decoder().decode(type, from: checkpoint)
    }
}
