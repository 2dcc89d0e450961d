public import Logging

/// Information about the running attempt, passed to its handler.
///
/// The handler's Swift task is cancelled when the Apus task is cancelled, times out or loses its lease.
public struct TaskContext: Sendable {
    /// The ID of the task.
    public let id: String
    /// The name under which the task was submitted.
    public let taskType: String
    /// The name of the task's queue.
    public let queue: String
    /// The attempt number, starting at 1.
    public let attempt: Int
    /// A fencing token that increases with each attempt. External systems can use it to reject writes from stale
    /// attempts.
    public let token: String
    /// The time at which this attempt times out.
    public let deadline: ContinuousClock.Instant
    /// The labels that were submitted with the task.
    public let metadata: [String: String]
    /// The task's dependencies and their results, in the order of `dependsOn`.
    public let parents: [Parent]
    /// A logger with the task ID, task type and attempt number in its metadata.
    public let logger: Logger
    /// A client for submitting more tasks to the same cluster.
    public let client: Client
    /// The value that an earlier attempt passed to `save`.
    let checkpoint: RawJSON?
    let hasPagedParents: Bool
    let progressReporter: ProgressReporter
    /// The task's index among the tasks that were leased together, and the number of those tasks. The value is set only
    /// if no more tasks will follow, so that a chunk handler can run without waiting for a full chunk. Nil otherwise.
    let batchPosition: (place: Int, count: Int)?
    let stopFlag: AtomicFlag
    let state: AttemptState

    /// The executor on which the handler runs.
    var executor: HandlerExecutor? { state.attempt.executor }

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
    /// once per second rather than for every item. A task that uses steps cannot save a checkpoint.
    ///
    /// - Throws: `CancellationError` if the attempt is no longer current, or `Unavailable` if no node can store the
    ///   checkpoint.
    public func save(_ checkpoint: some Encodable & Sendable) async throws {
        try await state.save(RawJSON(unchecked: JSON.encode(checkpoint)))
    }

    /// Returns the last checkpoint saved by an earlier attempt, or `nil` if there is none.
    public func saved<Checkpoint: Decodable>(_ type: Checkpoint.Type) throws -> Checkpoint? {
        try checkpoint?.decode(type)
    }
}
