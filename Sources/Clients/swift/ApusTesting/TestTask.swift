import Apus
import Foundation

/// The fields of a task submission that the test cluster supports.
struct TestSubmission: Decodable {
    let taskType: String
    var payload: RawJSON
    let queue: String
    let priority: Int
    let delay: Double
    let runAt: Date?
    let expiresIn: Double?
    let expiresAt: Date?
    let maxRetries: Int
    let timeout: Double
    let retry: TaskOptions.RetryPolicy
    var metadata: [String: String]
    let key: String?
    /// The dependencies: task IDs, and `{"signal": NAME}` objects.
    let dependsOn: [RawJSON]
    let unique: TestUnique?
    /// The dependency failure policy: `fail`, `run` or `cancel`.
    let onDependencyFailure: String

    /// Whether a client completes the task instead of a handler.
    var awaitsExternalCompletion: Bool { taskType == Approval<NoOutput>.taskType }

    private enum CodingKeys: String, CodingKey {
        case payload, queue, priority, delay, timeout, retry, metadata, unique
        case taskType = "task_type"
        case runAt = "run_at"
        case expiresIn = "expires_in"
        case expiresAt = "expires_at"
        case maxRetries = "max_retries"
        case key = "idempotency_key"
        case dependsOn = "depends_on"
        case onDependencyFailure = "on_dependency_failure"
    }

    init(from decoder: any Decoder) throws {
        let values = try decoder.container(keyedBy: CodingKeys.self)
        taskType = try values.decode(String.self, forKey: .taskType)
        payload = try values.decodeIfPresent(RawJSON.self, forKey: .payload) ?? .null
        queue = try values.decodeIfPresent(String.self, forKey: .queue) ?? "default"
        priority = try values.decodeIfPresent(Int.self, forKey: .priority) ?? 5
        delay = try values.decodeIfPresent(Double.self, forKey: .delay) ?? 0
        runAt = try values.decodeIfPresent(Date.self, forKey: .runAt)
        expiresIn = try values.decodeIfPresent(Double.self, forKey: .expiresIn)
        expiresAt = try values.decodeIfPresent(Date.self, forKey: .expiresAt)
        maxRetries = try values.decodeIfPresent(Int.self, forKey: .maxRetries) ?? 3
        timeout = try values.decodeIfPresent(Double.self, forKey: .timeout) ?? 300
        retry = try values.decodeIfPresent(TaskOptions.RetryPolicy.self, forKey: .retry) ?? .exponential()
        metadata = try values.decodeIfPresent([String: String].self, forKey: .metadata) ?? [:]
        key = try values.decodeIfPresent(String.self, forKey: .key)
        dependsOn = try values.decodeIfPresent([RawJSON].self, forKey: .dependsOn) ?? []
        unique = try values.decodeIfPresent(TestUnique.self, forKey: .unique)
        onDependencyFailure = try values.decodeIfPresent(String.self, forKey: .onDependencyFailure) ?? "fail"
    }
}

struct TestTask {
    enum Status: String, Encodable { case pending, processing, completed, failed, cancelled, expired }

    /// The task as `GET /api/tasks/{id}` returns it.
    struct Document: Encodable {
        var id: String
        /// The task's status. Nil for an awaited task that was still unfinished when the wait ended.
        var status: Status?
        var result = RawJSON.null
        var error: OutcomeBody.Failure?
        var signal: String?
    }

    /// The task as it appears in a lease.
    private struct LeasePayload: Encodable {
        let id, taskType, queue, token: String
        let payload: RawJSON
        let attempt: Int
        let timeout: Double
        let metadata: [String: String]
        let parents, awaited: [Document]
        let checkpoint: RawJSON?
        let isLastAttempt: Bool

        private enum CodingKeys: String, CodingKey {
            case id, queue, token, payload, attempt, timeout, metadata, parents, awaited, checkpoint
            case isLastAttempt = "last_attempt"
            case taskType = "task_type"
        }
    }

    private static let maxCheckpointBytes = 4096

    let id = UUID().uuidString.lowercased()
    var submission: TestSubmission
    /// The name of the schedule that submitted the task. Nil if the task was submitted directly.
    let schedule: String?
    let submittedAt: Duration
    var due: Duration
    var expiry: Duration?
    /// The IDs of the task's dependencies.
    var parents: [String] = []
    /// The task's queue, type and unique key, which together identify its duplicates. Nil if the task has no unique
    /// key.
    var uniqueKey: [String]?
    /// The unique key of a task with dependencies, until the task has its place among the tasks of that key.
    var deferredUniqueKey: [String]?
    /// The task's place among the tasks of its unique key, and when it took that place.
    var uniquePlace = (position: 0, time: Duration.zero)
    /// The ID of the task whose outcome this duplicate takes.
    var mergedInto: String?
    /// True if the task's dependencies have finished and it is waiting for a client to complete it.
    var isAwaitingCompletion = false
    /// The tasks and signals that the task is waiting for, and the deadline of the wait. Nil unless the task is
    /// suspended on a task or signal.
    var suspension: (awaited: [Document], isAny: Bool, until: Duration?)?
    /// The tasks and signals that earlier attempts waited for.
    var awaited: [Document] = []
    /// The number of attempts that ended by suspending the task, which do not count as retries.
    var suspensionCount = 0
    var status = Status.pending
    var attempt = 0
    var checkpoint: RawJSON?
    var result = RawJSON.null
    var error: OutcomeBody.Failure?

    /// Creates a pending task.
    ///
    /// - Parameter start: The real date that corresponds to virtual time zero.
    init(_ submission: TestSubmission, at time: Duration, since start: Date, by schedule: String? = nil) {
        self.submission = submission
        self.schedule = schedule
        submittedAt = time
        func virtualTime(at date: Date?, orAfterSeconds seconds: Double?) -> Duration? {
            date.map { .seconds($0.timeIntervalSince(start)) } ?? seconds.map { time + .seconds($0) }
        }
        due = max(time, virtualTime(at: submission.runAt, orAfterSeconds: submission.delay) ?? time)
        // For an externally completed task, the expiry period starts when its dependencies have finished.
        if !submission.awaitsExternalCompletion || submission.dependsOn.isEmpty {
            expiry = virtualTime(at: submission.expiresAt, orAfterSeconds: submission.expiresIn)
        }
    }

    /// Returns the virtual time at which the task becomes due, stops waiting or expires. Returns nil if no such event
    /// is scheduled.
    func nextEventTime(isBlocked: Bool) -> Duration? {
        guard status == .pending else { return nil }
        return isBlocked ? [expiry, suspension?.until].compactMap { $0 }.min() : min(due, expiry ?? due)
    }

    /// Marks the task as expired if it has not started by its expiry time.
    mutating func expireIfDue(at time: Duration) {
        if let expiry, expiry <= time { status = .expired }
    }

    var isUnfinished: Bool { status == .pending || status == .processing }
    private var isLastAttempt: Bool { attempt - suspensionCount > submission.maxRetries }
    var document: Document { Document(id: id, status: status, result: result, error: error) }

    func encodedLease(parents: [TestTask]) -> Data {
        let leased = LeasePayload(
            id: id, taskType: submission.taskType, queue: submission.queue, token: "1.1.\(attempt)",
            payload: submission.payload, attempt: attempt, timeout: submission.timeout, metadata: submission.metadata,
            parents: parents.map(\.document), awaited: awaited, checkpoint: checkpoint, isLastAttempt: isLastAttempt)
        return (try? JSON.encode(leased)) ?? Data()  // Dropped: values decoded from JSON always encode.
    }

    mutating func setCheckpoint(_ value: RawJSON) throws {
        guard value.data.count <= Self.maxCheckpointBytes else {
            throw Refused(
                status: 422,
                detail: "/checkpoint: must be at most \(Self.maxCheckpointBytes) bytes, got \(value.data.count)")
        }
        checkpoint = value
    }

    /// Fails or cancels the task because a dependency did not complete.
    mutating func failOrCancel(becauseOfDependency parent: TestTask) {
        status = submission.onDependencyFailure == "cancel" ? .cancelled : .failed
        error = OutcomeBody.Failure(
            type: "dependency_failed",
            message: "task \(parent.id), which it depends on, is \(parent.status.rawValue)", retryable: false)
    }

    /// Fails the task or schedules a retry. The retry delay has no jitter, so that tests are deterministic.
    mutating func recordFailure(_ failure: OutcomeBody.Failure, at time: Duration) {
        error = failure
        error?.logs = nil  // A test cluster stores no logs.
        guard failure.retryable, !isLastAttempt else {
            status = .failed
            return
        }
        status = .pending
        due = time + .seconds(failure.retryAfter ?? submission.retry.delaySeconds(afterAttempts: attempt))
    }
}
