public import ApusPrimitives
public import ApusTaskLedger

/// What runs tasks of one type. A value of it serves many tasks at a time.
public protocol TaskHandler: Sendable {
    /// The `task_type` that it serves.
    var taskType: String { get }

    /// Runs one attempt. Returns the result as JSON of at most `Limits.resultBytes`. Throws `HandlerError` to say what went
    /// wrong and whether trying again may help; any other error is retried. Cooperates with cancellation: a task that
    /// was cancelled, or whose time is up, has its Swift task cancelled.
    func run(_ attempt: TaskAttempt) async throws -> [UInt8]

    /// Whether this task takes a few microseconds at most. It runs on the loop of its node then: another thread would cost
    /// more than the work. Anything that is slower there holds up the whole node. It runs before its lease is written, so it must not
    /// be able to end its process.
    ///
    /// `noop` and `echo` tasks with a small payload are brief. When a brief task runs on its owner, its `accepted`,
    /// `leased` and outcome entries share one commit. The 202 response still reports the status `pending`.
    func runsInline(_ spec: TaskSpec) -> Bool

    /// What runs the same tasks in processes of their own: an attempt that ends its process ends no node there. Nil: nothing does.
    /// It throws `HandlerError.processEnded` for such an attempt.
    var subprocessHandler: (any TaskHandler)? { get }
}

extension TaskHandler {
    public func runsInline(_ spec: TaskSpec) -> Bool { false }
    public var subprocessHandler: (any TaskHandler)? { nil }
}

/// What a handler is told about the attempt that it runs.
public struct TaskAttempt: Sendable {
    public let id: TaskID
    /// What its client has asked for: its type and queue, its metadata in `labels`, and all else.
    public let spec: TaskSpec
    /// Ordered: a greater token was granted later. Hand it to systems that can refuse what is older.
    public let token: FencingToken
    /// When its time is up, by the clock of this node.
    public let deadline: Timestamp
    /// Where handlers may write files: a folder of this node.
    public let workDirectory: String
    /// Which node runs it.
    public let node: NodeName
    /// The tasks that this one has waited for, in the order in which its client named them.
    public let parents: [ParentTask]
    /// Nil: it is no step of a workflow.
    public let workflow: WorkflowAccess?
    /// What an earlier attempt has saved for this one: JSON; empty: nothing.
    public let checkpoint: [UInt8]
    /// What earlier attempts of this run have waited for, and how that ended. See `AttemptWaits`.
    public var awaited: [Awaited] = []
    /// Nil: the attempt runs where the cluster cannot be asked.
    public var cluster: (any ClusterAccess)?
    private let reporter: AttemptReporter
    /// Asks the cluster for a result that is too large to be handed on.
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
        self.deadline = deadline
        self.workDirectory = workDirectory
        self.node = node
        self.parents = parents
        self.workflow = workflow
        self.checkpoint = checkpoint
        self.reporter = reporter
        self.fetchResult = fetchResult
    }

    /// JSON, byte for byte as the client sent it.
    public var payload: [UInt8] { spec.payload }
    /// 1 is the first one of its run: a manual retry begins a new run.
    public var number: UInt32 { token.attempt }

    /// Says how far the attempt is, of 1, to those who look at the task. Neither waits nor fails.
    public func reportProgress(_ fraction: Double, _ note: String? = nil) { reporter.progress(fraction, note) }

    /// Leaves something for the next attempt, in case that this one does not end: JSON of at most `Limits.checkpointBytes`.
    /// Returns once it is safe. Each costs about as much as a task that is submitted: save each second, not each row.
    ///
    /// - Throws: `CancellationError` if nobody needs the attempt any more.
    public func saveCheckpoint(_ checkpoint: [UInt8]) async throws { try await reporter.save(checkpoint) }

    /// What a task returned that this one has waited for; nil: nothing. A large result is fetched from its owner, or from
    /// the registry: if neither can be asked, or its time is up, this fails, and may be tried again.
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

/// How an attempt is heard of before it ends.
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

    /// Nobody listens.
    public static let silent = AttemptReporter(progress: { _, _ in }, save: { _ in })
}

/// A task that another one has waited for.
public struct ParentTask: Sendable {
    public let id: TaskID
    /// `completed`, `failed`, `cancelled`, `expired` or `lost` (nobody knew any more); nil: it had not ended when enough of the
    /// others had.
    public let status: String?
    /// JSON; nil as well if it is too large: `TaskAttempt.result(of:)` fetches it then.
    public let result: [UInt8]?
    /// Of the result, here or not.
    public let resultBytes: Int
    /// Why it failed: a stable word, and a sentence.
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
    /// A stable word for programs, `[a-z_]+`: `invalid_payload`, `too_large` ...
    public var type: String
    /// A sentence for people: what was wrong, what was expected, what to try.
    public var message: String
    /// Whether trying again may help. False sends the task to the dead letters at once.
    public var isRetryable: Bool
    /// How long to rest before the next attempt, whatever the task's policy says, at most a day: what a server's
    /// `Retry-After` told. Nil: as the policy says. It counts as one of the task's retries.
    public var retryAfter: Duration?

    public init(type: String, message: String, isRetryable: Bool, retryAfter: Duration? = nil) {
        self.type = type
        self.message = message
        self.isRetryable = isRetryable
        self.retryAfter = retryAfter
    }

    /// The type of an error that says that the process of the attempt has ended under it.
    public static let processEnded = TaskFailure.processEnded

    /// The payload is not what the handler takes: no retry can help.
    public static func invalidPayload(_ message: String) -> HandlerError {
        HandlerError(type: "invalid_payload", message: message, isRetryable: false)
    }

    public var description: String { "\(type): \(message)" }
}
