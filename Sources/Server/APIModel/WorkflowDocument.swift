public import ApusPrimitives
public import ApusService
import ApusTaskLedger

/// The response body of `GET /api/workflows/{id}`: the dependency graph and the state of every task.
public struct WorkflowDocument: Hashable, Sendable, Decodable {
    public struct Task: Hashable, Sendable, Decodable {
        /// The task's name within the workflow. A step has the name that the client gave it, a callback is named after
        /// its triggering event, and a compensation is named after the step that it undoes.
        public var ref: String
        public var id: TaskID
        /// The task's role in the workflow: `step`, `compensation` or `callback`.
        public var role: String
        public var taskType: String
        public var status: String
        /// The task's dependencies: step names for steps of this workflow, and task IDs for other tasks.
        public var dependsOn: [String]
        public var attempt: UInt32
        public var worker: String?
        public var startedAt: Timestamp?
        public var finishedAt: Timestamp?
        public var error: TaskDocument.Failure?
        // `group` and `afterGroup` are omitted from the JSON when they are nil.
        public var group: String?
        public var afterGroup: String?

        enum CodingKeys: String, CodingKey {
            case ref, id, role, status, attempt, worker, error, group
            case afterGroup = "after_group"
            case taskType = "task_type"
            case dependsOn = "depends_on"
            case startedAt = "started_at"
            case finishedAt = "finished_at"
        }
    }

    public struct Edge: Hashable, Sendable, Decodable {
        public var from: String
        public var to: String

        enum CodingKeys: String, CodingKey { case from, to }
    }

    /// Counts of a workflow's steps by status.
    public struct Progress: ResponseDocument {
        @Field("total") public var total: Int
        @Field("completed") public var completed: Int
        /// The number of steps that failed or expired.
        @Field("failed") public var failed: Int
        @Field("cancelled") public var cancelled: Int
        @Field("running") public var running: Int
        @Field("waiting") public var waiting: Int

        public init() {}

        init(total: Int, completed: Int, failed: Int, cancelled: Int, running: Int, waiting: Int) {
            (self.total, self.completed, self.failed) = (total, completed, failed)
            (self.cancelled, self.running, self.waiting) = (cancelled, running, waiting)
        }
    }

    /// The step counts of one named group of steps. The counts cover the whole group, although the workflow's `tasks`
    /// list contains only a sample of its steps.
    public struct Group: ResponseDocument {
        @Field("name") public var name: String
        @Field("steps") public var steps: Progress

        public init() {}
    }

    public var id: TaskID
    public var name: String?
    /// The workflow's status: `running`, `paused`, `failing` (no more steps start), `compensating`, `calling_back`,
    /// `completed`, `failed` or `cancelled`.
    public var status: String
    /// The node that owns the workflow.
    public var node: String?
    /// The policy for a failed step: `stop`, `continue` or `pause`.
    public var onTaskFailure: String
    public var isCancelRequested: Bool
    /// The name of the step that caused the workflow to fail. Nil if no step has done so.
    public var failedBy: String?
    public var createdAt: Timestamp
    public var finishedAt: Timestamp?
    public var error: TaskDocument.Failure?
    /// The webhook that is called when the workflow finishes, or nil if there is none. Its `status` is always nil in
    /// this document.
    public var callback: TaskDocument.Callback?
    public var progress: Progress
    public var tasks: [Task]
    public var edges: [Edge]
    /// The workflow's named groups of steps. Nil, and omitted from the JSON, if there are none.
    public var groups: [Group]?

    enum CodingKeys: String, CodingKey {
        case id, name, status, node, error, callback, progress, tasks, edges, groups
        case onTaskFailure = "on_task_failure"
        case isCancelRequested = "cancel_requested"
        case failedBy = "failed_by"
        case createdAt = "created_at"
        case finishedAt = "finished_at"
    }

    public init(_ workflow: WorkflowSnapshot) {
        let root = workflow.root
        let refs = Dictionary(
            workflow.tasks.filter { $0.spec.workflow?.isStep == true }.map { ($0.id, $0.spec.workflow?.ref ?? "") },
            uniquingKeysWith: { first, _ in first })
        id = root.id
        name = root.spec.metadata.first { $0.key == WorkflowDraft.nameLabel }?.value
        node = root.owner?.rawValue
        let plan = root.spec.plan ?? WorkflowPlan()
        onTaskFailure = plan.pausesOnFailure ? "pause" : plan.stopsOnFailure ? "stop" : "continue"
        isCancelRequested = root.isCancelRequested
        failedBy = workflow.failedBy.map { refs[$0] ?? $0.description }
        createdAt = root.createdAt
        finishedAt = root.finishedAt
        callback = root.spec.callbackURL.map { TaskDocument.Callback(url: $0, taskID: root.webhookTaskID, status: nil) }
        error = root.failure.map { TaskDocument.Failure($0) }
        tasks = workflow.tasks.map { task in
            Task(task) { refs[$0] ?? $0.description }
        }
        edges = tasks.filter { $0.role == "step" }.flatMap { task in
            task.dependsOn.map { Edge(from: $0, to: task.ref) }
        }
        var steps = StepCounts()
        for task in workflow.tasks where task.spec.workflow?.isStep == true && task.spec.group == nil {
            steps.addStep(withStatus: task.status)
        }
        for group in root.groups { steps.add(group) }
        progress = Progress(steps)
        groups = root.groups.isEmpty ? nil : root.groups.map { Group($0) }
        let roles = Set(tasks.map(\.role))
        status =
            root.status.isFinal
            ? root.status.name
            : roles.contains("callback")
                ? "calling_back"
                : roles.contains("compensation")
                    ? "compensating"
                    : workflow.failedBy != nil ? "failing" : root.unfinishedWorkflowStatus(stepCounts: steps)
    }
}

extension TaskSnapshot {
    /// Returns the API status of an unfinished workflow: `running`, `paused` or `failing`.
    package func unfinishedWorkflowStatus(stepCounts steps: StepCounts?) -> String {
        if isCancelRequested { return "failing" }
        return spec.plan?.pausesOnFailure == true && steps?.isStuck == true ? "paused" : "running"
    }
}

extension WorkflowDocument.Group {
    fileprivate init(_ group: GroupCounts) {
        var counts = StepCounts()
        counts.add(group)
        name = group.name
        steps = WorkflowDocument.Progress(counts)
    }
}

extension WorkflowDocument {
    /// A copy of the document without dependency lists and edges, for storing in the registry. With them, a workflow of
    /// a thousand steps, each with a hundred long dependency names, would exceed the registry's size limit.
    public var withoutEdges: WorkflowDocument {
        var copy = self
        copy.edges = []
        for index in tasks.indices { copy.tasks[index].dependsOn = [] }
        return copy
    }
}

extension WorkflowDocument.Task {
    fileprivate init(_ task: TaskSnapshot, _ name: (TaskID) -> String) {
        ref = task.spec.workflow?.ref ?? ""
        id = task.id
        switch task.spec.workflow?.role {
        case .compensation: role = "compensation"
        case .callback: role = "callback"
        case .step, .root, nil: role = "step"
        }
        taskType = task.spec.type
        status = task.status.name
        dependsOn = task.spec.dependencies.parents.map(name)
        attempt = task.attempt
        worker = task.worker?.rawValue
        startedAt = task.startedAt
        finishedAt = task.finishedAt
        error = task.failure.map { TaskDocument.Failure($0) }
        group = task.spec.group
        afterGroup = task.spec.join?.group
    }
}

extension WorkflowDocument: JSONWritable {
    public func write(to json: inout JSONWriter) {
        json.writeObject(keyedBy: CodingKeys.self) { object in
            object.writeMember(.id, id)
            object.writeMember(.name, name)
            object.writeMember(.status, status)
            object.writeMember(.node, node)
            object.writeMember(.onTaskFailure, onTaskFailure)
            object.writeMember(.isCancelRequested, isCancelRequested)
            object.writeMember(.failedBy, failedBy)
            object.writeMember(.createdAt, createdAt)
            object.writeMember(.finishedAt, finishedAt)
            object.writeMember(.error, error)
            object.writeMember(.callback, callback)
            object.writeMember(.progress, progress)
            object.writeMember(.tasks, tasks)
            object.writeMember(.edges, edges)
            if let groups { object.writeMember(.groups, groups) }
        }
    }
}

extension WorkflowDocument.Task: JSONWritable {
    public func write(to json: inout JSONWriter) {
        json.writeObject(keyedBy: CodingKeys.self) { object in
            object.writeMember(.ref, ref)
            object.writeMember(.id, id)
            object.writeMember(.role, role)
            object.writeMember(.taskType, taskType)
            object.writeMember(.status, status)
            object.writeMember(.dependsOn, dependsOn)
            object.writeMember(.attempt, attempt)
            object.writeMember(.worker, worker)
            object.writeMember(.startedAt, startedAt)
            object.writeMember(.finishedAt, finishedAt)
            object.writeMember(.error, error)
            if let group { object.writeMember(.group, group) }
            if let afterGroup { object.writeMember(.afterGroup, afterGroup) }
        }
    }
}

extension WorkflowDocument.Edge: JSONWritable {
    public func write(to json: inout JSONWriter) {
        json.writeObject(keyedBy: CodingKeys.self) { object in
            object.writeMember(.from, from)
            object.writeMember(.to, to)
        }
    }
}

/// The response body of `POST /api/workflows`.
public struct AcceptedWorkflowDocument: Hashable, Sendable, Decodable {
    public struct Task: Hashable, Sendable, Decodable {
        public var ref: String
        public var id: TaskID

        enum CodingKeys: String, CodingKey { case ref, id }
    }

    public var id: TaskID
    public var status: String
    public var node: String
    public var durability: AcceptedDocument.Durability
    public var tasks: [Task]

    enum CodingKeys: String, CodingKey { case id, status, node, durability, tasks }

    /// Creates the response for an accepted workflow. Returns nil if `accepted` does not match `draft`.
    ///
    /// - Parameter accepted: The task that represents the workflow, followed by the workflow's steps.
    public init?(_ accepted: [AcceptedTask], of draft: WorkflowDraft) {
        guard let root = accepted.first, accepted.count == draft.steps.count + 1 else { return nil }
        id = root.id
        status = "running"
        node = root.owner.rawValue
        durability = AcceptedDocument.Durability(
            level: root.durability.rawValue, holders: root.holders.map(\.rawValue))
        tasks = zip(draft.steps, accepted.dropFirst()).map { Task(ref: $0.ref, id: $1.id) }
    }
}

extension AcceptedWorkflowDocument: JSONWritable {
    public func write(to json: inout JSONWriter) {
        json.writeObject(keyedBy: CodingKeys.self) { object in
            object.writeMember(.id, id)
            object.writeMember(.status, status)
            object.writeMember(.node, node)
            object.writeMember(.durability, durability)
            object.writeMember(.tasks, tasks)
        }
    }
}

extension AcceptedWorkflowDocument.Task: JSONWritable {
    public func write(to json: inout JSONWriter) {
        json.writeObject(keyedBy: CodingKeys.self) { object in
            object.writeMember(.ref, ref)
            object.writeMember(.id, id)
        }
    }
}

/// The response body of `POST /api/workflows/{id}/tasks`: the step names and IDs of the workflow's tasks.
public struct ExtendedWorkflowDocument: Hashable, Sendable, Decodable {
    public var id: TaskID
    /// The tasks, sorted by step name (`ref`).
    public var tasks: [AcceptedWorkflowDocument.Task]

    enum CodingKeys: String, CodingKey { case id, tasks }

    public init(id: TaskID, refs: [String: TaskID]) {
        self.id = id
        tasks = refs.indexSorted { $0.key < $1.key }.map { AcceptedWorkflowDocument.Task(ref: $0.key, id: $0.value) }
    }
}

extension ExtendedWorkflowDocument: JSONWritable {
    public func write(to json: inout JSONWriter) {
        json.writeObject(keyedBy: CodingKeys.self) { object in
            object.writeMember(.id, id)
            object.writeMember(.tasks, tasks)
        }
    }
}

extension Schemas {
    package static let workflowState = object(
        [
            "id": uuid, "name": nullable(string), "status": workflowStatus, "node": nullable(string),
            "on_task_failure": stringEnum(["stop", "continue", "pause"]), "cancel_requested": boolean,
            "failed_by": described(nullable(string), "The step that caused the workflow to fail."), "created_at": time,
            "finished_at": nullable(time), "error": nullable(failure),
            "callback": nullable(object(["url": string, "task_id": nullable(uuid), "status": nullable(status)])),
            "progress": WorkflowDocument.Progress.schema,
            "tasks": array(
                object(
                    [
                        "ref": string, "id": uuid, "role": workflowRole, "task_type": string,
                        "status": status, "depends_on": array(string), "attempt": count, "worker": nullable(string),
                        "started_at": nullable(time), "finished_at": nullable(time), "error": nullable(failure),
                        "group": string, "after_group": string,
                    ], optional: ["group", "after_group"])), "edges": array(object(["from": string, "to": string])),
            "groups": described(
                array(WorkflowDocument.Group.schema),
                "Step counts for each group. `tasks` lists up to \(Limits.sampledStepsPerGroup) steps per group, failed ones first."
            ),
        ], optional: ["groups"])

    package static let acceptedWorkflow = object([
        "id": uuid, "status": string, "node": string,
        "durability": object([
            "level": stringEnum(["replicated", "degraded", "local"]), "holders": array(string),
        ]), "tasks": array(object(["ref": string, "id": uuid])),
    ])

    package static let extendedWorkflow = object([
        "id": uuid, "tasks": array(object(["ref": string, "id": uuid])),
    ])

    static let workflowStatus = stringEnum([
        "running", "paused", "failing", "compensating", "calling_back", "completed", "failed", "cancelled",
    ])

    static let workflowRole = stringEnum(["step", "compensation", "callback"])
}
