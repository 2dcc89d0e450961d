public import Logging

/// The context of a handler that processes several tasks in one call.
public struct ChunkContext: Sendable {
    /// The context of each task, in the same order as the tasks.
    public let tasks: [TaskContext]
    /// The earliest deadline of the tasks in the chunk.
    public let deadline: ContinuousClock.Instant
    /// A logger with the task type in its metadata.
    public let logger: Logger
    /// A client for submitting more tasks to the same cluster.
    public let client: Client
}

extension Handlers {
    /// Registers a handler that processes tasks in chunks, for example to insert 200 rows with one statement.
    ///
    ///     handlers.add(chunksOf: 200, within: .seconds(2), Insert.self) { tasks, context in
    ///         try await database.insert(tasks.map(\.row))
    ///     }
    ///
    /// Each task keeps its own attempt count and result. If `run` throws, every task in the chunk fails.
    ///
    /// - Parameters:
    ///   - count: The maximum number of tasks in a chunk, from 1 to 1,000.
    ///   - maxWait: How long the first task waits for the chunk to fill. The wait counts toward the task's timeout.
    ///   - type: The task type to handle.
    ///   - run: The handler. It returns one result per task, in the same order as the tasks.
    @_disfavoredOverload  // A closure that only throws would otherwise be ambiguous.
    public mutating func add<Parameters: TaskParameters>(
        chunksOf count: Int, within maxWait: Duration, _ type: Parameters.Type,
        _ run: @escaping @Sendable ([Parameters], ChunkContext) async throws -> [Parameters.Output]
    ) {
        add(chunksOf: count, within: maxWait, type) { tasks, context in
            try await run(tasks, context).map { .success($0) }
        }
    }

    /// Registers a chunk handler for tasks that return no result.
    public mutating func add<Parameters: TaskParameters>(
        chunksOf count: Int, within maxWait: Duration, _ type: Parameters.Type,
        _ run: @escaping @Sendable ([Parameters], ChunkContext) async throws -> Void
    ) where Parameters.Output == NoOutput {
        add(chunksOf: count, within: maxWait, type) { tasks, context in
            try await run(tasks, context)
            return tasks.map { _ in .success(NoOutput()) }
        }
    }

    /// Registers a chunk handler that returns a `Result` per task, so that tasks can fail individually.
    @_disfavoredOverload
    public mutating func add<Parameters: TaskParameters>(
        chunksOf count: Int, within maxWait: Duration, _ type: Parameters.Type,
        _ run: @escaping @Sendable ([Parameters], ChunkContext) async throws -> [Result<Parameters.Output, any Error>]
    ) {
        precondition((1...1000).contains(count), "the chunk size must be between 1 and 1000, got \(count)")
        let chunks = ChunkCollector(count: count, maxWait: maxWait, run: run)
        registerHandler(for: type, chunkSize: count) { task, context in
            try await chunks.addToChunkAndAwaitResult(task, context: context)
        }
    }
}

/// Groups tasks of one type into chunks, and calls the chunk handler once per chunk. A chunk runs when it is full, or
/// when its first task has waited for `maxWait`. Each task still gets its own outcome, as if an ordinary handler had
/// run it.
private actor ChunkCollector<Parameters: TaskParameters> {
    typealias Run =
        @Sendable ([Parameters], ChunkContext) async throws -> [Result<Parameters.Output, any Error>]

    private struct Member {
        let id: Int
        let task: Parameters
        let context: TaskContext
    }

    private let count: Int
    private let maxWait: Duration
    private let run: Run
    private var lastID = 0
    private var waiting: [Member] = []
    private var flushTimer: Task<Void, Never>?
    /// The continuation of each task that is waiting for its result, keyed by `Member.id`.
    private var continuations: [Int: CheckedContinuation<Parameters.Output, any Error>] = [:]
    /// The tasks of running chunks that were cancelled. Their attempts end only with the call, which still works on them.
    private var cancelled: Set<Int> = []
    /// The running handler calls, each keyed by the `Member.id` of the first task in its chunk.
    private var running: [Int: (members: [Int], work: Task<Void, Never>)] = [:]

    init(count: Int, maxWait: Duration, run: @escaping Run) {
        self.count = count
        self.maxWait = maxWait
        self.run = run
    }

    func addToChunkAndAwaitResult(_ task: Parameters, context: TaskContext) async throws -> Parameters.Output {
        lastID += 1
        let id = lastID
        return try await withTaskCancellationHandler {
            try await withCheckedThrowingContinuation { continuation in
                continuations[id] = continuation
                waiting.append(Member(id: id, task: task, context: context))
                if waiting.count >= min(count, context.batchPosition?.count ?? count) {
                    runWaitingTasksAsChunk()
                } else if waiting.count == 1 {
                    flushTimer = Task(executorPreference: context.executor) { @Sendable [maxWait] in
                        // A stopping worker gets no more tasks, so the chunk must not wait for them.
                        let deadline = ContinuousClock.now + maxWait
                        while .now < deadline, !context.isStopping, !Task.isCancelled {
                            await Task.sleepUnlessCancelled(for: min(deadline - .now, .milliseconds(100)))
                        }
                        await self.runWaitingTasksUnlessCancelled()
                    }
                }
            }
        } onCancel: {
            Task(executorPreference: context.executor) { await self.cancelChunkMember(withID: id) }
        }
    }

    /// Removes a cancelled task from its chunk, unless that is running. A running handler call is cancelled once every task
    /// in its chunk has been cancelled.
    private func cancelChunkMember(withID id: Int) {
        guard let (members, work) = running.values.first(where: { $0.members.contains(id) }) else {
            waiting.removeAll { $0.id == id }
            if waiting.isEmpty { flushTimer?.cancel() }
            continuations.removeValue(forKey: id)?.resume(throwing: CancellationError())
            return
        }
        cancelled.insert(id)
        if members.allSatisfy(cancelled.contains) { work.cancel() }
    }

    private func runWaitingTasksUnlessCancelled() {
        if !Task.isCancelled { runWaitingTasksAsChunk() }
    }

    private func runWaitingTasksAsChunk() {
        flushTimer?.cancel()
        let members = waiting.sorted {
            ($0.context.batchPosition?.place ?? $0.id) < ($1.context.batchPosition?.place ?? $1.id)
        }
        waiting = []
        guard let first = members.first else { return }
        var logger = first.context.logger
        (logger[metadataKey: "task"], logger[metadataKey: "attempt"]) = (nil, nil)
        // The lines may be about any task of the chunk, and a token may be restricted to one of their queues.
        logger.captureBuffers =
            !logger.captureBuffers.isEmpty && members.allSatisfy { $0.context.queue == first.context.queue }
            ? members.flatMap(\.context.logger.captureBuffers) : []
        let context = ChunkContext(
            tasks: members.map(\.context), deadline: members.map(\.context.deadline).min() ?? first.context.deadline,
            logger: logger, client: first.context.client)
        let work = Task(executorPreference: first.context.executor) { @Sendable [run] in
            do {
                let results = try await run(members.map(\.task), context)
                guard results.count == members.count else {
                    throw PermanentError("the handler returned \(results.count) results for \(members.count) tasks")
                }
                await self.deliverResults(to: members, results: results)
            } catch {
                await self.deliverResults(to: members, results: members.map { _ in .failure(error) })
            }
        }
        running[first.id] = (members.map(\.id), work)
    }

    private func deliverResults(to members: [Member], results: [Result<Parameters.Output, any Error>]) {
        if let first = members.first { running[first.id] = nil }
        for (member, result) in zip(members, results) {
            let isCancelled = cancelled.remove(member.id) != nil
            continuations.removeValue(forKey: member.id)?.resume(
                with: isCancelled ? .failure(CancellationError()) : result)
        }
    }
}
