public import ApusPrimitives
public import ApusService
package import ApusTaskLedger

/// The response body of `GET /api/tasks/{id}`. Members that do not apply are written as null, unless noted otherwise.
/// Task lists omit `payload` and `result`, because a page of them could reach a gigabyte.
///
/// This type has many properties, because it mirrors a flat JSON object of the released API.
public struct TaskDocument: Hashable, Sendable, Decodable {
    public struct Retry: Hashable, Sendable, Codable {
        /// The backoff strategy: `exponential`, `linear`, `fixed` or `none`.
        public var backoff: String
        /// The delay before the first retry, in seconds.
        public var base: Double
        /// The maximum delay between retries, in seconds.
        public var max: Double
        /// The fraction by which each delay varies at random, from 0 to 1.
        public var jitter: Double
    }

    public struct Failure: Hashable, Sendable, Codable {
        public var type: String
        public var message: String
        public var isRetryable: Bool
        /// The line of the message that states the cause. Nil in the response of a node that runs an older version.
        public var cause: String?
        public var codeLocation: String?
        public var version: String?
        public var trace: String?
        /// The ID of the group of similar errors in `GET /api/errors`. Nil if this error is a dependency's error
        /// instead of the task's own.
        public var group: String?
        /// The attempt's last log lines, which can hold secrets. Nil except in the task's own document and events.
        public var logs: AttemptLogs?

        enum CodingKeys: String, CodingKey {
            case type, message, cause, codeLocation = "place", version, trace, group, logs
            case isRetryable = "retryable"
        }
    }

    /// The state of one dependency, as seen by the dependent task.
    public struct Parent: Hashable, Sendable, Decodable {
        public var id: TaskID
        /// The dependency's outcome: `completed`, `failed`, `cancelled`, `expired` or `lost`. Nil if the dependency has
        /// not finished, or its outcome is not known yet.
        public var status: String?
        public var resultBytes: UInt32
        /// The dependency's result. Omitted in task lists, and if the result is too large to pass inline.
        public var result: VerbatimJSON?
        public var error: Failure?
        /// The signal's name, if this entry describes a signal that an attempt waited for. Nil if the entry describes a
        /// task.
        public var signal: String?
        /// The dependency's step name within its workflow. Nil except in the response of `GET /api/tasks/{id}/parents`.
        public var ref: String?

        enum CodingKeys: String, CodingKey {
            case id, status, result, error, signal, ref
            case resultBytes = "result_bytes"
        }
    }

    /// The webhook that is called when the task finishes.
    public struct Callback: Hashable, Sendable, Decodable {
        public var url: String
        /// The ID of the task that delivers the webhook. Nil until the original task has finished.
        public var taskID: TaskID?
        /// The status of the delivery task. Nil if that task does not exist or its status is unknown.
        public var status: String?

        enum CodingKeys: String, CodingKey {
            case url, status
            case taskID = "task_id"
        }
    }

    /// The progress that the handler of the running attempt reported.
    public struct Progress: Hashable, Sendable, Decodable {
        /// The fraction of the work that is done, from 0 to 1.
        public var fraction: Double
        public var note: String?
        /// The time at which the progress was reported.
        public var at: Timestamp

        enum CodingKeys: String, CodingKey { case fraction, note, at }
    }

    public var id: TaskID
    /// The task's status: `scheduled`, `blocked`, `pending`, `processing`, `completed`, `failed`, `cancelled` or
    /// `expired`.
    public var status: String
    public var taskType: String
    public var queue: String
    /// The priority, from 1 (lowest) to 10 (highest).
    public var priority: Int
    /// The node that owns the task. Nil if the owner is unknown.
    public var node: String?
    /// The number of attempts started in the current run.
    public var attempt: UInt32
    /// The run number, starting at 1. Each manual retry starts a new run.
    public var run: UInt32
    public var interruptions: UInt32
    public var maxRetries: Int
    /// The number of automatic retries that the current run has used. Nil in the response of an older node.
    public var retriesUsed: UInt32?
    public var retry: Retry
    /// The time limit for each attempt, in seconds.
    public var timeout: Double
    /// The delivery guarantee: `at_least_once` or `at_most_once`.
    public var delivery: String
    /// The number of seconds to keep the task's outcome.
    public var resultTTL: Double
    public var metadata: [String: String]
    public var idempotencyKey: String?
    public var orderingKey: String?
    public var fairnessKey: String?
    public var submittedBy: String?
    /// The name of the schedule that submitted the task, or nil if no schedule did. `scheduledFor` is the time at which
    /// that run of the schedule was due.
    public var schedule: String?
    public var scheduledFor: Timestamp?
    public var workflow: TaskID?
    /// Why the task is waiting, as a `WaitReason` name. Set only in task lists, and nil if the task is not waiting.
    public var waiting: String?
    public var createdAt: Timestamp
    /// The time at which a scheduled task is due.
    public var runAt: Timestamp?
    public var expiresAt: Timestamp?
    public var startedAt: Timestamp?
    public var finishedAt: Timestamp?
    /// The node or worker that is running or ran the latest attempt. Nil if no attempt has started.
    public var worker: String?
    /// The node or worker that ran the latest attempt in place of the task's owner. Nil if the owner ran the attempt,
    /// or no attempt has started.
    public var stolenBy: String?
    /// True if `stolenBy` is a node, as opposed to a worker. Otherwise nil, and omitted from the JSON.
    public var isStolen: Bool?
    /// When the visibility timeout ends. Nil, and omitted from the JSON, unless an SQS consumer holds the task.
    public var visibleAt: Timestamp?
    public var isCancelRequested: Bool
    public var duplicatesDiscarded: UInt32
    /// The running attempt's progress. Nil if no attempt is running, or its handler has reported no progress.
    public var progress: Progress?
    public var error: Failure?
    public var dependsOn: [TaskID]
    /// The policy for a failed dependency: `fail`, `run` or `cancel`. Nil if the task has no dependencies.
    public var onDependencyFailure: String?
    public var parents: [Parent]
    public var callback: Callback?
    // `unique`, `awaited`, `group` and `afterGroup` are omitted from the JSON when they are nil.
    public var unique: Unique?
    /// The tasks and signals that the attempts of the current run have waited for. Nil if there are none.
    public var awaited: [Parent]?
    public var group: String?
    public var afterGroup: String?
    public var payload: VerbatimJSON?
    /// The state that an attempt saved for the next attempt. Nil if none was saved, and in task lists.
    public var checkpoint: VerbatimJSON?
    /// The result of a completed task.
    ///
    /// If this value is nil but `resultBytes` is set, the task has a large result that could not be fetched. Either the
    /// nodes in `resultHolders` are unreachable, or that list is empty because the result was lost with the disks that
    /// stored it.
    public var result: VerbatimJSON?
    public var resultBytes: UInt32?
    /// The nodes that store a large result. Empty if the result is stored with the task or was lost. Nil in task lists.
    public var resultHolders: [String]?

    enum CodingKeys: String, CodingKey {
        case id, status, queue, priority, node, attempt, run, interruptions, retry, timeout, delivery, metadata, worker,
            error
        case payload, result, parents, schedule, callback, progress, checkpoint, workflow, waiting, unique, awaited,
            group
        case afterGroup = "after_group"
        case resultBytes = "result_bytes"
        case resultHolders = "result_holders"
        case scheduledFor = "scheduled_for"
        case dependsOn = "depends_on"
        case onDependencyFailure = "on_dependency_failure"
        case taskType = "task_type"
        case idempotencyKey = "idempotency_key"
        case orderingKey = "ordering_key"
        case maxRetries = "max_retries"
        case resultTTL = "result_ttl"
        case fairnessKey = "fairness_key"
        case submittedBy = "submitted_by"
        case createdAt = "created_at"
        case runAt = "run_at"
        case expiresAt = "expires_at"
        case startedAt = "started_at"
        case finishedAt = "finished_at"
        case stolenBy = "stolen_by"
        case isStolen = "stolen"
        case visibleAt = "visible_at"
        case retriesUsed = "retries_used"
        case isCancelRequested = "cancel_requested"
        case duplicatesDiscarded = "duplicates_discarded"
    }

    /// Creates the document for a task.
    ///
    /// - Parameters:
    ///   - isSummary: Whether to omit the payload and the result, as task lists do.
    ///   - callbackStatus: The status of the task that delivers the webhook, if known.
    public init(_ task: TaskSnapshot, isSummary: Bool = false, callbackStatus: String? = nil) {
        let spec = task.spec
        id = task.id
        status = task.status.name
        taskType = spec.type
        queue = spec.queue
        priority = Int(spec.priority.rawValue)
        node = task.owner?.rawValue
        attempt = task.attempt
        run = task.run
        interruptions = task.interruptions
        maxRetries = Int(spec.retry.maxRetries)
        retry = Retry(spec.retry)
        timeout = Double(spec.timeout) / 1000
        delivery = spec.delivery.name
        resultTTL = Double(spec.resultTTL) / 1000
        metadata = spec.labels
        let firing = spec.firing
        schedule = firing?.schedule
        scheduledFor = firing?.time
        // A task that a schedule submitted has internally generated idempotency and ordering keys, which are hidden
        // from clients.
        idempotencyKey = firing == nil ? spec.idempotency?.key : nil
        let hasOwnKey = firing == nil || spec.keyClaim != nil
        orderingKey = hasOwnKey && spec.displayedUnique == nil ? spec.displayedOrderingKey : nil
        fairnessKey = spec.fairnessKey
        submittedBy = spec.submittedBy
        createdAt = task.createdAt
        runAt = task.dueAt
        // Report no expiry for an `apus.wait` task that still has unfinished dependencies, because its expiry period
        // starts only when they have all finished.
        let expiry = spec.kind.isCompletedExternally && task.parents.contains(nil) ? nil : spec.expiry
        expiresAt = expiry.map { Timestamp(milliseconds: task.createdAt.milliseconds &+ Int64(clamping: $0)) }
        startedAt = task.startedAt
        finishedAt = task.finishedAt
        worker = task.worker?.rawValue
        stolenBy = task.stolenBy?.rawValue
        isStolen = task.isStolen ? true : nil
        visibleAt = task.visibleAt
        retriesUsed = task.retriesUsed
        isCancelRequested = task.isCancelRequested
        duplicatesDiscarded = task.duplicatesDiscarded
        progress = task.progress.map {
            Progress(fraction: Double($0.thousandths) / 1000, note: $0.note, at: $0.at)
        }
        error = task.failure.map { Failure($0, of: spec.type, includesLogs: !isSummary) }
        workflow = spec.workflow?.workflow
        waiting = task.waiting?.name
        dependsOn = spec.dependencies.parents
        onDependencyFailure = spec.dependencies.isEmpty ? nil : spec.dependencies.onFailure.name
        parents = Parent.makeDependencyList(ids: spec.dependencies.parents, outcomes: task.parents)
        callback = spec.callbackURL.map { Callback(url: $0, taskID: task.webhookTaskID, status: callbackStatus) }
        unique = spec.displayedUnique.map { Unique($0, mergedInto: task.mergedInto) }
        awaited = task.awaited.isEmpty ? nil : task.awaited.map { Parent($0) }
        group = spec.group
        afterGroup = spec.join?.group
        payload = isSummary ? nil : VerbatimJSON(spec.payload)
        checkpoint = isSummary || task.checkpoint.isEmpty ? nil : VerbatimJSON(task.checkpoint)
        result = isSummary ? nil : task.result.map { VerbatimJSON($0) }
        resultBytes = isSummary ? nil : task.detached?.byteCount ?? task.result.map { UInt32(clamping: $0.count) }
        resultHolders = isSummary ? nil : task.detached?.holders.map(\.name.rawValue) ?? []
    }
}

extension TaskDocument: JSONWritable {
    public func write(to json: inout JSONWriter) {
        json.writeObject(keyedBy: CodingKeys.self) { object in
            object.writeMember(.id, id)
            object.writeMember(.status, status)
            object.writeMember(.taskType, taskType)
            object.writeMember(.queue, queue)
            object.writeMember(.priority, priority)
            object.writeMember(.node, node)
            object.writeMember(.attempt, attempt)
            object.writeMember(.run, run)
            object.writeMember(.interruptions, interruptions)
            object.writeMember(.createdAt, createdAt)
            object.writeMember(.runAt, runAt)
            object.writeMember(.startedAt, startedAt)
            object.writeMember(.finishedAt, finishedAt)
            object.writeMember(.expiresAt, expiresAt)
            object.writeMember(.worker, worker)
            object.writeMember(.stolenBy, stolenBy)
            if let isStolen { object.writeMember(.isStolen, isStolen) }
            if let visibleAt { object.writeMember(.visibleAt, visibleAt) }
            object.writeMember(.maxRetries, maxRetries)
            if let retriesUsed { object.writeMember(.retriesUsed, retriesUsed) }
            object.writeMember(.retry, retry)
            object.writeMember(.timeout, timeout)
            object.writeMember(.delivery, delivery)
            object.writeMember(.resultTTL, resultTTL)
            object.writeMember(.metadata, metadata)
            object.writeMember(.idempotencyKey, idempotencyKey)
            object.writeMember(.orderingKey, orderingKey)
            object.writeMember(.fairnessKey, fairnessKey)
            object.writeMember(.submittedBy, submittedBy)
            object.writeMember(.schedule, schedule)
            object.writeMember(.scheduledFor, scheduledFor)
            object.writeMember(.isCancelRequested, isCancelRequested)
            object.writeMember(.duplicatesDiscarded, duplicatesDiscarded)
            object.writeMember(.progress, progress)
            object.writeMember(.error, error)
            object.writeMember(.dependsOn, dependsOn)
            object.writeMember(.onDependencyFailure, onDependencyFailure)
            object.writeMember(.parents, parents)
            object.writeMember(.callback, callback)
            object.writeMember(.workflow, workflow)
            if let unique { object.writeMember(.unique, unique) }
            if let awaited { object.writeMember(.awaited, awaited) }
            if let group { object.writeMember(.group, group) }
            if let afterGroup { object.writeMember(.afterGroup, afterGroup) }
            if payload == nil { object.writeMember(.waiting, waiting) }
            if let payload {
                object.writeMember(.resultBytes, resultBytes)
                object.writeMember(.resultHolders, resultHolders)
                object.writeMember(.checkpoint, checkpoint)
                object.writeMember(.payload, payload)
                object.writeMember(.result, result)
            }
        }
    }
}

extension TaskDocument.Progress: JSONWritable {
    public func write(to json: inout JSONWriter) {
        json.writeObject(keyedBy: CodingKeys.self) { object in
            object.writeMember(.fraction, fraction)
            object.writeMember(.note, note)
            object.writeMember(.at, at)
        }
    }
}

extension TaskDocument.Retry: JSONWritable {
    private enum CodingKeys: String, CodingKey { case backoff, base, max, jitter }

    package init(_ policy: RetryPolicy) {
        backoff = policy.backoff.name
        base = Double(policy.base) / 1000
        max = Double(policy.maximum) / 1000
        jitter = Double(policy.jitter) / 1000
    }

    public func write(to json: inout JSONWriter) {
        json.writeObject(keyedBy: CodingKeys.self) { object in
            object.writeMember(.backoff, backoff)
            object.writeMember(.base, base)
            object.writeMember(.max, max)
            object.writeMember(.jitter, jitter)
        }
    }
}

extension TaskDocument.Parent: JSONWritable {
    static func makeDependencyList(ids: [TaskID], outcomes: [ParentOutcome?]) -> [Self] {
        zip(ids, outcomes).map { Self($0, $1) }
    }

    init(_ id: TaskID, _ outcome: ParentOutcome?) {
        self.init(
            id: id, status: outcome?.end.name, resultBytes: outcome?.resultBytes ?? 0,
            result: outcome?.result.map { VerbatimJSON($0) }, error: outcome?.failure.map { TaskDocument.Failure($0) })
    }

    init(_ awaited: Awaited) {
        self.init(awaited.id, awaited.outcome)
        signal = awaited.signal
    }

    public func write(to json: inout JSONWriter) {
        json.writeObject(keyedBy: CodingKeys.self) { object in
            object.writeMember(.id, id)
            if let signal { object.writeMember(.signal, signal) }
            if let ref { object.writeMember(.ref, ref) }
            object.writeMember(.status, status)
            object.writeMember(.resultBytes, resultBytes)
            if let result { object.writeMember(.result, result) }
            object.writeMember(.error, error)
        }
    }
}

extension TaskDocument.Callback: JSONWritable {
    public func write(to json: inout JSONWriter) {
        json.writeObject(keyedBy: CodingKeys.self) { object in
            object.writeMember(.url, url)
            object.writeMember(.taskID, taskID)
            object.writeMember(.status, status)
        }
    }
}

extension TaskDocument.Failure: JSONWritable {
    package init(_ failure: TaskFailure, of taskType: String? = nil, includesLogs: Bool = false) {
        let error = ErrorCause(of: failure)
        self.init(
            type: failure.type, message: failure.message, isRetryable: failure.isRetryable, cause: error.cause,
            codeLocation: error.location?.text, version: error.version, trace: error.trace,
            group: taskType.map { error.errorGroupID(forTaskType: $0).description },
            logs: includesLogs && !failure.logs.isEmpty ? AttemptLogs(json: failure.logs) : nil)
    }

    /// A one-line summary for tables, such as `PaymentError: card expired`.
    public var summaryLine: String { cause == "" ? type : "\(type): \(cause ?? message)" }

    public func write(to json: inout JSONWriter) {
        json.writeObject(keyedBy: CodingKeys.self) { object in
            object.writeMember(.type, type)
            object.writeMember(.message, message)
            object.writeMember(.isRetryable, isRetryable)
            object.writeMember(.cause, cause)
            object.writeMember(.codeLocation, codeLocation)
            object.writeMember(.version, version)
            object.writeMember(.trace, trace)
            object.writeMember(.group, group)
            if let logs { object.writeMember(.logs, logs) }
        }
    }
}
