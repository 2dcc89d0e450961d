public import ApusPrimitives
public import ApusService
public import ApusTaskLedger
public import ApusViews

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
        json.writeObject(CodingKeys.self) { object in
            object.put(.leases, tasks.map(LeaseDocument.init))
            object.put(.stop, stopped.map(StoppedLeaseDocument.init))
            object.put(.outcomes, verdicts)
        }
    }
}

/// A task that is leased to a worker, together with its lease ID.
private struct LeaseDocument: JSONWritable {
    let task: LeasedTask

    init(_ task: LeasedTask) { self.task = task }

    private enum CodingKeys: String, CodingKey { case lease, task }

    func write(to json: inout JSONWriter) {
        json.writeObject(CodingKeys.self) { object in
            object.put(.lease, task.lease.description)
            object.put(.task, LeasedTaskDocument(task: task))
        }
    }
}

private struct LeasedTaskDocument: JSONWritable {
    let task: LeasedTask

    private enum CodingKeys: String, CodingKey {
        case id, queue, priority, payload, run, attempt, token, timeout, metadata, parents, checkpoint, awaited
        case hasPagedParents = "paged_parents"
        case isLastAttempt = "last_attempt"
        case taskType = "task_type"
        case createdAt = "created_at"
        case submittedBy = "submitted_by"
    }

    func write(to json: inout JSONWriter) {
        let (spec, attempt) = (task.spec, task.lease.attempt)
        json.writeObject(CodingKeys.self) { object in
            object.put(.id, attempt.id)
            object.put(.taskType, spec.type)
            object.put(.queue, spec.queue)
            object.put(.priority, Int(spec.priority.rawValue))
            object.put(.payload, RawJSON(spec.payload))
            object.put(.run, attempt.token.run)
            object.put(.attempt, attempt.token.attempt)
            object.put(.token, attempt.token.description)
            object.put(.timeout, Double(spec.timeout) / 1000)
            object.put(.metadata, spec.labels)
            object.put(.createdAt, attempt.id.createdAt)
            object.put(.submittedBy, spec.submittedBy)
            object.put(.parents, TaskDocument.Parent.list(from: spec.dependencies.parents, task.parents))
            object.put(.checkpoint, task.checkpoint.isEmpty ? nil : RawJSON(task.checkpoint))
            if !task.awaited.isEmpty { object.put(.awaited, task.awaited.map { TaskDocument.Parent($0) }) }
            if spec.hasPagedParents { object.put(.hasPagedParents, true) }
            object.put(.isLastAttempt, task.isLastAttempt)
        }
    }
}

private struct StoppedLeaseDocument: JSONWritable {
    let stopped: StoppedLease

    init(_ stopped: StoppedLease) { self.stopped = stopped }

    private enum CodingKeys: String, CodingKey { case lease, reason }

    func write(to json: inout JSONWriter) {
        json.writeObject(CodingKeys.self) { object in
            object.put(.lease, stopped.lease.description)
            object.put(.reason, stopped.reason.name)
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

    /// Creates the response for an outcome that could not be confirmed. The worker must report the outcome again.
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
        json.writeObject(CodingKeys.self) { object in
            object.put(.lease, lease.description)
            object.put(.isRecorded, isRecorded)
            object.put(.status, status?.name)
            object.put(.nextAttemptAt, nextAttemptAt)
            object.put(.error, error)
        }
    }
}

/// The response body of `POST /api/leases/outcomes`.
public struct VerdictsDocument: Sendable, JSONWritable {
    private let outcomes: [VerdictDocument]

    public init(_ outcomes: [VerdictDocument]) { self.outcomes = outcomes }

    private enum CodingKeys: String, CodingKey { case outcomes }

    public func write(to json: inout JSONWriter) { json.writeObject(CodingKeys.self) { $0.put(.outcomes, outcomes) } }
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
        json.writeObject(CodingKeys.self) { object in
            object.put(.lease, lease.description)
            object.put(.leaseDuration, Double(leaseDuration.milliseconds) / 1000)
        }
    }
}

/// The response body of `POST /api/leases/{lease}/progress`.
public struct RecordedProgressDocument: Sendable, JSONWritable {
    private let lease: WorkerLease

    public init(_ lease: WorkerLease) { self.lease = lease }

    private enum CodingKeys: String, CodingKey { case lease }

    public func write(to json: inout JSONWriter) {
        json.writeObject(CodingKeys.self) { $0.put(.lease, lease.description) }
    }
}

/// The response body of `GET /api/task-types`.
public struct TaskTypesDocument: Sendable, JSONWritable {
    private let types: [TaskTypeReport]

    public init(_ types: [TaskTypeReport]) { self.types = types }

    private enum CodingKeys: String, CodingKey { case types = "task_types" }

    public func write(to json: inout JSONWriter) {
        json.writeObject(CodingKeys.self) { $0.put(.types, types.map(TaskTypeDocument.init)) }
    }
}

private struct TaskTypeDocument: JSONWritable {
    let type: TaskTypeReport

    init(_ type: TaskTypeReport) { self.type = type }

    private enum CodingKeys: String, CodingKey {
        case name, nodes, settings, breakers, running, recent
        case workersSince = "workers_since"
        case declaredAt = "declared_at"
    }

    func write(to json: inout JSONWriter) {
        json.writeObject(CodingKeys.self) { object in
            object.put(.name, type.name)
            object.put(.nodes, type.nodes.map(\.rawValue))
            object.put(.workersSince, type.lastServedAt)
            object.put(.declaredAt, type.declaredAt)
            object.put(.settings, TypeSettingsDocument(type.settings))
            object.put(.breakers, type.breakers.map { BreakerDocument(node: $0.node, until: $0.until) })
            object.put(.running, type.stats?.running ?? 0)
            object.put(.recent, type.stats.map(TaskTypeStatsDocument.Recent.init))
        }
    }
}

private struct BreakerDocument: JSONWritable {
    let node: NodeName
    let until: Timestamp?

    private enum CodingKeys: String, CodingKey { case node, state, until }

    func write(to json: inout JSONWriter) {
        json.writeObject(CodingKeys.self) { object in
            object.put(.node, node.rawValue)
            object.put(.state, until == nil ? "half_open" : "open")
            object.put(.until, until)
        }
    }
}

/// The settings of a task type, as returned by `PATCH /api/task-types/{type}`.
public struct TypeSettingsDocument: Sendable, JSONWritable {
    private let settings: TypeSettings

    public init(_ settings: TypeSettings) { self.settings = settings }

    private enum CodingKeys: String, CodingKey {
        case endpoint, breaker
        case concurrency = "concurrency_per_node"
    }

    private struct Breaker: JSONWritable {
        let breaker: TypeSettings.Breaker

        private enum CodingKeys: String, CodingKey { case failures, cooldown = "rest" }

        func write(to json: inout JSONWriter) {
            json.writeObject(CodingKeys.self) { object in
                object.put(.failures, breaker.failures)
                object.put(.cooldown, Double(breaker.cooldown) / 1000)
            }
        }
    }

    public func write(to json: inout JSONWriter) {
        json.writeObject(CodingKeys.self) { object in
            object.put(.endpoint, settings.endpoint)
            object.put(.concurrency, settings.concurrency)
            object.put(.breaker, settings.breaker.map(Breaker.init))
        }
    }
}
