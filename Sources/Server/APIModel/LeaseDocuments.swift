public import ApusPrimitives
public import ApusService
public import ApusTaskLedger

/// The response body of `POST /api/leases`.
public struct LeasesDocument: Sendable, JSONWritable {
    private let tasks: [LeasedTask]
    private let stopped: [StoppedLease]
    private let verdicts: [VerdictDocument]

    public init(_ tasks: [LeasedTask], stopped: [StoppedLease], verdicts: [VerdictDocument] = []) {
        self.tasks = tasks
        self.stopped = stopped
        self.verdicts = verdicts
    }

    private enum CodingKeys: String, CodingKey { case leases, stop, outcomes }

    public func write(to json: inout JSONWriter) {
        json.writeObject(keyedBy: CodingKeys.self) { object in
            object.writeMember(.leases, tasks.map(LeaseDocument.init))
            object.writeMember(.stop, stopped.map(StoppedLeaseDocument.init))
            object.writeMember(.outcomes, verdicts)
        }
    }
}

/// A task that is leased to a worker, together with its lease ID.
private struct LeaseDocument: JSONWritable {
    let task: LeasedTask

    init(_ task: LeasedTask) { self.task = task }

    private enum CodingKeys: String, CodingKey {
        case lease, task, prefetched
        case maxRunning = "max_running"
    }

    func write(to json: inout JSONWriter) {
        json.writeObject(keyedBy: CodingKeys.self) { object in
            object.writeMember(.lease, task.lease)
            object.writeMember(.task, LeasedTaskDocument(task: task))
            if task.isPrefetched { object.writeMember(.prefetched, true) }
            if let most = task.maxRunning { object.writeMember(.maxRunning, most) }
        }
    }
}

private struct LeasedTaskDocument: JSONWritable {
    let task: LeasedTask

    private enum CodingKeys: String, CodingKey {
        case id, queue, priority, payload, run, attempt, token, timeout, metadata, parents, checkpoint, awaited,
            delivery
        case hasPagedParents = "paged_parents"
        case isLastAttempt = "last_attempt"
        case taskType = "task_type"
        case createdAt = "created_at"
        case submittedBy = "submitted_by"
    }

    func write(to json: inout JSONWriter) {
        let (spec, attempt) = (task.spec, task.lease.attempt)
        json.writeObject(keyedBy: CodingKeys.self) { object in
            object.writeMember(.id, attempt.id)
            object.writeMember(.taskType, spec.type)
            object.writeMember(.queue, spec.queue)
            object.writeMember(.priority, Int(spec.priority.rawValue))
            object.writeMember(.payload, VerbatimJSON(spec.payload))
            object.writeMember(.run, attempt.token.run)
            object.writeMember(.attempt, task.attemptNumber)
            object.writeMember(.token, attempt.token.description)
            object.writeMember(.timeout, Double(spec.timeout) / 1000)
            object.writeMember(.metadata, spec.labels)
            object.writeMember(.createdAt, attempt.id.createdAt)
            object.writeMember(.submittedBy, spec.submittedBy)
            object.writeMember(
                .parents, TaskDocument.Parent.makeDependencyList(ids: spec.dependencies.parents, outcomes: task.parents)
            )
            object.writeMember(.checkpoint, task.checkpoint.isEmpty ? nil : VerbatimJSON(task.checkpoint))
            if !task.awaited.isEmpty { object.writeMember(.awaited, task.awaited.map { TaskDocument.Parent($0) }) }
            if spec.hasPagedParents { object.writeMember(.hasPagedParents, true) }
            object.writeMember(.isLastAttempt, task.isLastAttempt)
            object.writeMember(.delivery, spec.delivery.name)
        }
    }
}

private struct StoppedLeaseDocument: JSONWritable {
    let stopped: StoppedLease

    init(_ stopped: StoppedLease) { self.stopped = stopped }

    private enum CodingKeys: String, CodingKey { case lease, reason }

    func write(to json: inout JSONWriter) {
        json.writeObject(keyedBy: CodingKeys.self) { object in
            object.writeMember(.lease, stopped.lease)
            object.writeMember(.reason, stopped.reason.name)
        }
    }
}

extension StoppedLease.Reason {
    public var name: String {
        switch self {
        case .cancelled: "cancelled"
        case .timeout: "timeout"
        case .lost: "lost"
        }
    }
}

/// The server's response to one attempt outcome that a worker reported.
public struct VerdictDocument: Sendable, JSONWritable {
    private let lease: WorkerLease
    private let isRecorded: Bool
    private let status: TaskStatus?
    private let nextAttemptAt: Timestamp?
    private let error: ProblemDocument?

    public init(_ lease: WorkerLease, isRecorded: Bool, status: TaskStatus?, nextAttemptAt: Timestamp?) {
        self.lease = lease
        self.isRecorded = isRecorded
        self.status = status
        self.nextAttemptAt = nextAttemptAt
        error = nil
    }

    /// Creates the response for a reported outcome that the cluster could not confirm as recorded. The worker must
    /// report the outcome again.
    public init(_ lease: WorkerLease, _ error: ProblemDocument) {
        self.lease = lease
        isRecorded = false
        status = nil
        nextAttemptAt = nil
        self.error = error
    }

    private enum CodingKeys: String, CodingKey {
        case lease, status, error
        case isRecorded = "recorded"
        case nextAttemptAt = "next_attempt_at"
    }

    public func write(to json: inout JSONWriter) {
        json.writeObject(keyedBy: CodingKeys.self) { object in
            object.writeMember(.lease, lease)
            object.writeMember(.isRecorded, isRecorded)
            object.writeMember(.status, status?.name)
            object.writeMember(.nextAttemptAt, nextAttemptAt)
            object.writeMember(.error, error)
        }
    }
}

/// The response body of `POST /api/leases/outcomes`.
public struct VerdictsDocument: Sendable, JSONWritable {
    private let outcomes: [VerdictDocument]

    public init(_ outcomes: [VerdictDocument]) { self.outcomes = outcomes }

    private enum CodingKeys: String, CodingKey { case outcomes }

    public func write(to json: inout JSONWriter) {
        json.writeObject(keyedBy: CodingKeys.self) { $0.writeMember(.outcomes, outcomes) }
    }
}

/// The response body of `POST /api/leases/{lease}/extend`.
public struct ExtendedLeaseDocument: Sendable, JSONWritable {
    private let lease: WorkerLease
    private let leaseDuration: Duration

    public init(lease: WorkerLease, leaseDuration: Duration) {
        self.lease = lease
        self.leaseDuration = leaseDuration
    }

    private enum CodingKeys: String, CodingKey {
        case lease
        case leaseDuration = "lease_seconds"
    }

    public func write(to json: inout JSONWriter) {
        json.writeObject(keyedBy: CodingKeys.self) { object in
            object.writeMember(.lease, lease)
            object.writeMember(.leaseDuration, Double(leaseDuration.milliseconds) / 1000)
        }
    }
}

/// The response body of `POST /api/leases/{lease}/progress`.
public struct RecordedProgressDocument: Sendable, JSONWritable {
    private let lease: WorkerLease

    public init(_ lease: WorkerLease) { self.lease = lease }

    private enum CodingKeys: String, CodingKey { case lease }

    public func write(to json: inout JSONWriter) {
        json.writeObject(keyedBy: CodingKeys.self) { $0.writeMember(.lease, lease) }
    }
}

extension Schemas {
    package static let lease = described(string, "An opaque lease ID. Send it back unchanged.")

    package static let leases = object([
        "leases": array(
            object(
                [
                    "lease": lease,
                    "prefetched": described(
                        boolean, "True if the task was leased beyond `max`, because of Apus-Prefetch."),
                    "max_running": described(
                        count,
                        "The most tasks that the worker may run at once while it holds this one, which may crash workers."
                    ),
                    "task": object(
                        [
                            "id": uuid, "task_type": string, "queue": string, "priority": count,
                            "payload": described([:], "The payload, exactly as submitted."), "run": count,
                            "attempt": count,
                            "token": described(
                                string,
                                "The fencing token. Pass it to external systems so that they can reject stale attempts. To order two tokens, compare their numeric parts from left to right."
                            ),
                            "timeout": described(number, "Time limit for this attempt, in seconds."),
                            "metadata": ["type": "object", "additionalProperties": ["type": "string"]],
                            "created_at": time,
                            "submitted_by": nullable(string), "parents": array(["type": "object"]),
                            "checkpoint": described([:], "The checkpoint saved by an earlier attempt."),
                            "awaited": described(
                                array(parent),
                                "The tasks and signals that earlier attempts waited for, with their results or errors."),
                            "paged_parents": described(
                                boolean,
                                "True if the full list of dependencies must be fetched from /api/tasks/{id}/parents."),
                            "last_attempt": described(boolean, "True if a failure of this attempt is not retried."),
                            "delivery": described(string, "The delivery guarantee: `at_least_once` or `at_most_once`."),
                        ], optional: ["awaited", "paged_parents"]),
                ], optional: ["prefetched", "max_running"])),
        "stop": described(
            array(object(["lease": lease, "reason": stringEnum(StoppedLease.Reason.allCases.map(\.name))])),
            "Leases whose tasks the worker should stop."), "outcomes": array(reference(toSchema: "LeaseVerdict")),
    ])

    package static let leaseVerdict = object([
        "lease": lease,
        "recorded": described(
            boolean,
            "False if the report was ignored because the task had already finished or was leased to another worker."),
        "status": described(nullable(status), "The task's status. Null if the task is no longer stored."),
        "next_attempt_at": nullable(time),
        "error": described(
            nullable(reference(toSchema: "Problem")), "Set if the report could not be confirmed. Send it again."),
    ])

    package static let extendedLease = object(["lease": lease, "lease_seconds": number])

    package static let recordedProgress = object(["lease": lease])
}
