public import ApusPrimitives
public import ApusTaskLedger

/// Runs the tasks of one type. A single handler runs many tasks concurrently.
public protocol TaskHandler: Sendable {
    /// The `task_type` that this handler runs.
    var taskType: String { get }

    /// Runs one attempt and returns its result as JSON of at most `Limits.resultBytes`.
    ///
    /// Throw `HandlerError` to describe a failure and state whether it is retryable; any other error is retried. The
    /// handler must cooperate with cancellation: its Swift task is cancelled when the task is cancelled or times out.
    func run(_ attempt: TaskAttempt) async throws -> [UInt8]

    /// Returns whether to run the task inline, that is, directly on the node's event loop. Return true only for a task
    /// that takes at most a few microseconds, where a thread switch would cost more than the work. Slower work on the
    /// event loop stalls the whole node. An inline task runs before its lease is written to the ledger, so it must not
    /// be able to crash the process.
    ///
    /// `noop` and `echo` tasks with a small payload run inline. When such a task runs on the node that owns it, its
    /// `accepted`, `leased` and outcome ledger entries share one commit. The HTTP 202 response still reports the status
    /// `pending`.
    func runsInline(_ spec: TaskSpec) -> Bool

    /// A handler that runs the same tasks in subprocesses, where a crash cannot kill the node. That handler throws
    /// `HandlerError.processEnded` if the subprocess crashes. Nil if the tasks cannot be isolated.
    var subprocessHandler: (any TaskHandler)? { get }
}

extension TaskHandler {
    public func runsInline(_ spec: TaskSpec) -> Bool { false }
    public var subprocessHandler: (any TaskHandler)? { nil }
}

/// The input and context that a handler receives for one attempt.
public struct TaskAttempt: Sendable {
    public let id: TaskID
    /// The task as the client submitted it, including its type, its queue and its metadata (in `labels`).
    public let spec: TaskSpec
    /// The fencing token of this attempt. Later attempts have greater tokens, so external systems can use it to reject
    /// older attempts.
    public let token: FencingToken
    /// The attempt number, starting at 1 in each run. A manual retry starts a new run.
    public var number: UInt32
    /// The time at which the attempt times out, by this node's clock.
    public let deadline: Timestamp
    /// The local directory in which handlers may write files.
    public let workDirectory: String
    /// The node that runs the attempt.
    public let node: NodeName
    /// The tasks that this task depends on, in the order in which the client listed them.
    public let parents: [ParentTask]
    /// The task's workflow, or nil if the task is not a workflow step.
    public let workflow: WorkflowAccess?
    /// The JSON checkpoint that an earlier attempt saved. Empty if there is none.
    public let checkpoint: [UInt8]
    /// The tasks and signals that earlier attempts of this run waited for, with their outcomes. See `AttemptSuspended`.
    public var awaited: [Awaited] = []
    /// The attempt's lease, for requests that must name it. Nil if the attempt runs in a subprocess.
    public var lease: WorkerLease?
    /// Whether a failure of this attempt is not retried.
    public var isLastAttempt = false
    /// Access to the cluster, or nil if the attempt runs where the cluster is unreachable.
    public var cluster: (any ClusterAccess)?
    private let reporter: AttemptReporter
    /// Fetches a parent's result that was too large to include in the assignment.
    private let fetchResult: @Sendable (TaskID) async -> [UInt8]?

    public init(
        id: TaskID, spec: TaskSpec, token: FencingToken, deadline: Timestamp, workDirectory: String, node: NodeName,
        parents: [ParentTask] = [], workflow: WorkflowAccess? = nil, checkpoint: [UInt8] = [],
        reporter: AttemptReporter = .silent,
        fetchResult: @escaping @Sendable (TaskID) async -> [UInt8]? = { _ in nil }
    ) {
        self.id = id
        self.spec = spec
        self.token = token
        number = token.attempt
        self.deadline = deadline
        self.workDirectory = workDirectory
        self.node = node
        self.parents = parents
        self.workflow = workflow
        self.checkpoint = checkpoint
        self.reporter = reporter
        self.fetchResult = fetchResult
    }

    /// The JSON payload, byte for byte as the client sent it.
    public var payload: [UInt8] { spec.payload }

    /// Reports progress as a fraction from 0 to 1, for clients that inspect the task. Never blocks or fails.
    public func reportProgress(_ fraction: Double, _ note: String? = nil) { reporter.progress(fraction, note) }

    /// Saves state for the next attempt, in case this attempt does not finish. The checkpoint is JSON of at most
    /// `Limits.checkpointBytes`. Returns once the checkpoint is committed. A checkpoint costs about as much as
    /// submitting a task, so save about once per second rather than once per row.
    ///
    /// - Throws: `CancellationError` if the attempt is no longer needed.
    public func saveCheckpoint(_ checkpoint: [UInt8]) async throws { try await reporter.save(checkpoint) }

    /// Returns the result of a parent task, or nil if the parent has no result. A large result is fetched from its
    /// owner or from the registry. Throws a retryable error if neither is reachable or the result has expired.
    public func result(of parent: ParentTask) async throws(HandlerError) -> [UInt8]? {
        if let result = parent.result { return result }
        guard parent.resultBytes > 0 else { return nil }
        guard let result = await fetchResult(parent.id) else {
            throw HandlerError(
                type: "parent_result_unavailable",
                message:
                    "cannot fetch the result of task \(parent.id) (\(parent.resultBytes) bytes) from its "
                    + "owner node or from Redis", isRetryable: true)
        }
        return result
    }
}

/// The callbacks through which a running attempt reports progress and saves checkpoints.
public struct AttemptReporter: Sendable {
    let progress: @Sendable (Double, String?) -> Void
    let save: @Sendable ([UInt8]) async throws -> Void

    public init(
        progress: @escaping @Sendable (Double, String?) -> Void,
        save: @escaping @Sendable ([UInt8]) async throws -> Void
    ) {
        self.progress = progress
        self.save = save
    }

    /// A reporter that discards progress and checkpoints.
    public static let silent = AttemptReporter(progress: { _, _ in }, save: { _ in })
}

/// A task that another task depends on.
public struct ParentTask: Sendable {
    public let id: TaskID
    /// The parent's final status: `completed`, `failed`, `cancelled`, `expired`, or `lost` if the task is no longer
    /// known. Nil if the parent is unfinished, which happens when the dependent task needs only some of its parents.
    public let status: String?
    /// The JSON result. Nil if there is none, or if it is too large to include; `TaskAttempt.result(of:)` fetches a
    /// large result.
    public let result: [UInt8]?
    /// The size of the result in bytes. It is set even if `result` is nil because the result is too large.
    public let resultBytes: Int
    /// The error type and message. Nil unless the task failed.
    public let failure: (type: String, message: String)?

    public init(
        id: TaskID, status: String?, result: [UInt8]?, resultBytes: Int, failure: (type: String, message: String)? = nil
    ) {
        self.id = id
        self.status = status
        self.result = result
        self.resultBytes = resultBytes
        self.failure = failure
    }
}

/// A failure that a handler describes itself.
public struct HandlerError: Error, Hashable, Sendable, CustomStringConvertible {
    /// A stable, machine-readable error type that matches `[a-z_]+`, such as `invalid_payload` or `too_large`.
    public var type: String
    /// A human-readable message: what was wrong, what was expected and what to try.
    public var message: String
    /// Whether a retry may help. If false, the task becomes a dead letter immediately.
    public var isRetryable: Bool
    /// The delay before the next attempt, such as a server's `Retry-After`. Overrides the task's retry policy and is
    /// capped at one day. Nil uses the policy's delay. The attempt still counts as one of the task's retries.
    public var retryAfter: Duration?
    /// The attempt's last log lines, in the format of `TaskFailure.logs`.
    package var logs: [UInt8] = []

    public init(type: String, message: String, isRetryable: Bool, retryAfter: Duration? = nil) {
        self.type = type
        self.message = message
        self.isRetryable = isRetryable
        self.retryAfter = retryAfter
    }

    /// The error type that indicates that the attempt's subprocess crashed.
    public static let processEnded = TaskFailure.processEnded

    /// Returns a non-retryable error for a payload that the handler does not accept.
    public static func invalidPayload(_ message: String) -> HandlerError {
        HandlerError(type: "invalid_payload", message: message, isRetryable: false)
    }

    public var description: String { "\(type): \(message)" }
}
