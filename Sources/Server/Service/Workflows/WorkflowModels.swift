public import ApusPrimitives
public import ApusTaskLedger

/// A workflow as submitted by a client. Its steps have no task IDs yet, so they refer to each other by index.
public struct WorkflowDraft: Sendable, Hashable {
    public struct Step: Sendable, Hashable {
        public var ref: String
        /// The step's task. The dependencies in the spec refer to existing tasks outside the workflow.
        public var spec: TaskSpec
        /// The steps that this step depends on, as indices into `steps`.
        public var parents: [Int]
        public var compensation: FollowUp?

        public init(ref: String, spec: TaskSpec, parents: [Int] = [], compensation: FollowUp? = nil) {
            self.ref = ref
            self.spec = spec
            self.parents = parents
            self.compensation = compensation
        }
    }

    public var name: String?
    public var plan: WorkflowPlan
    /// The workflow's steps. There must be between 1 and `Limits.workflowTasks` of them, without dependency cycles.
    public var steps: [Step]
    /// The idempotency key, which covers the workflow and all its tasks. Nil if the client gave none.
    public var idempotency: TaskSpec.Idempotency?
    /// The URL that receives a webhook when the whole workflow has finished. Nil sends no webhook.
    public var callbackURL: String?
    /// Whether this is the last batch of steps. Used only when steps are added to an existing workflow.
    public var isLastPart = false
    /// The running task that needs the workflow, if the workflow has to pass a limit. See `CallerLease`.
    public var addedBy: TaskID?

    public init(
        name: String? = nil, plan: WorkflowPlan = WorkflowPlan(), steps: [Step],
        idempotency: TaskSpec.Idempotency? = nil, callbackURL: String? = nil
    ) {
        self.name = name
        self.plan = plan
        self.steps = steps
        self.idempotency = idempotency
        self.callbackURL = callbackURL
    }

    /// The task type of a workflow's root task. No handler runs tasks of this type.
    public static let taskType = "workflow"
    /// The metadata key under which a workflow's name is stored.
    public static let nameLabel = "name"

    public static let sizeLimitMessage =
        "a workflow can have at most \(Limits.workflowTasks) ungrouped steps, and at most \(Limits.workflowGroups) groups with \(Limits.groupedSteps) steps in total"

    /// Returns the spec of the workflow's root task, followed by the specs of its steps. `ids` holds their task IDs in
    /// the same order.
    public func rootAndStepSpecs(ids: [TaskID]) -> [TaskSpec] {
        [rootSpec(id: ids[0])] + stepSpecs(inWorkflow: ids[0], stepIDs: Array(ids.dropFirst()))
    }

    /// Returns the specs of the steps as members of `workflow`. `stepIDs` holds one task ID per step.
    public func stepSpecs(inWorkflow workflow: TaskID, stepIDs: [TaskID]) -> [TaskSpec] {
        let hasCompensations = steps.contains { $0.compensation != nil }
        return steps.map { step in
            var spec = step.spec
            if hasCompensations, spec.saga == nil { spec.saga = .ownWorkflow }
            spec.dependencies.parents = step.parents.map { stepIDs[$0] } + spec.dependencies.parents
            spec.workflow = WorkflowPart(
                workflow: workflow, ref: step.ref, role: .step, compensation: step.compensation)
            return spec
        }
    }

    private func rootSpec(id: TaskID) -> TaskSpec {
        var root = TaskSpec(type: Self.taskType)
        if let name { root.metadata = [TaskSpec.Label(key: Self.nameLabel, value: name)] }
        root.resultTTL = steps.map(\.spec.resultTTL).max() ?? root.resultTTL
        root.workflow = WorkflowPart(workflow: id, ref: "", role: .root(plan))
        root.idempotency = idempotency
        root.addedBy = addedBy
        root.callbackURL = callbackURL
        return root
    }

    /// The approximate size of the workflow in bytes.
    public var cost: Int {
        steps.reduce(0) { $0 + $1.spec.cost + ($1.compensation?.payload.count ?? 0) + 128 }
            + plan.callbacks.reduce(0) { $0 + $1.followUp.payload.count + 128 }
    }

    /// Describes the size limit that the workflow exceeds. Nil if a ledger can accept the workflow.
    public var limitViolation: String? {
        guard steps.count <= Limits.workflowTasks else {
            return "a workflow can have at most \(Limits.workflowTasks) tasks, got \(steps.count)"
        }
        for step in steps {
            var spec = step.spec
            spec.workflow = WorkflowPart(workflow: TaskID(high: 0, low: 0), ref: step.ref, role: .step)
            if let limitViolation = spec.limitViolation { return "task \"\(step.ref)\" is invalid: \(limitViolation)" }
        }
        guard cost <= Limits.workflowBytes else {
            return "the tasks total about \(cost) bytes, which exceeds the limit of \(Limits.workflowBytes)"
        }
        return nil
    }

    /// Whether the workflow or any of its steps has a callback URL.
    public var hasCallbacks: Bool { callbackURL != nil || steps.contains { $0.spec.callbackURL != nil } }

    /// All task types that the workflow uses.
    public var taskTypes: Set<String> {
        let followUps = steps.compactMap(\.compensation) + plan.callbacks.map(\.followUp)
        return Set(
            steps.flatMap(\.spec.requiredTypes)
                + followUps.flatMap { TaskSpec(type: $0.type, payload: $0.payload).requiredTypes })
    }
}

public enum WorkflowSubmissionOutcome: Sendable, Hashable {
    /// The workflow was accepted. The list holds its root task, followed by its tasks in the order of the steps.
    case accepted([AcceptedTask])
    /// An identical request with the same idempotency key was already accepted as this workflow.
    case repeated(TaskID)
    /// No task was accepted. `step` is the index of the step that caused the rejection, if a single step did.
    case rejected(SubmissionRejection, step: Int?)
    /// No node has handlers for these types. `nearest` is the known type that is most similar to the first of them.
    case unknownTaskTypes([String], nearest: String?)
}

/// A workflow and all its tasks.
public struct WorkflowSnapshot: Sendable, Hashable {
    public var root: TaskSnapshot
    /// The workflow's tasks, in the order in which they were accepted.
    public var tasks: [TaskSnapshot]
    /// The step that caused the workflow to fail. Nil if no step has failed the workflow.
    public var failedBy: TaskID?

    public init(root: TaskSnapshot, tasks: [TaskSnapshot], failedBy: TaskID?) {
        self.root = root
        self.tasks = tasks
        self.failedBy = failedBy
    }

    /// The task IDs of the workflow's steps, keyed by step name (ref).
    public var refs: [String: TaskID] {
        let steps = tasks.filter { $0.spec.workflow?.isStep == true }
        return Dictionary(steps.map { ($0.spec.workflow?.ref ?? "", $0.id) }, uniquingKeysWith: { first, _ in first })
    }
}

/// The outcome of adding tasks to a workflow.
public enum WorkflowExtensionOutcome: Sendable, Hashable {
    /// The tasks were added. The list holds their IDs in the order of the steps.
    case accepted([TaskID])
    case rejected(SubmissionRejection, step: Int?)
    case unknownTaskTypes([String], nearest: String?)
    /// The workflow no longer accepts tasks (HTTP 409).
    case closed
    /// Another request has concurrently added a step with the same name (ref) as one of the new steps (HTTP 409).
    case refConflict
    /// The workflow would exceed its limit on steps or groups (HTTP 422).
    case tooLarge
    /// The steps would close a dependency cycle with existing steps (HTTP 422).
    case cycle
}

extension WorkflowService {
    /// Returns the task IDs of a workflow's steps, keyed by step name (ref). The result includes all ungrouped steps,
    /// but only those grouped steps that are listed in `refs`.
    public func stepIDsByRef(includingRefs refs: [String], inWorkflow id: TaskID) async throws(TaskLookupError)
        -> [String: TaskID]
    {
        let workflow = try await workflow(id)
        let known = workflow.refs
        guard !workflow.root.groups.isEmpty else { return known }
        return known.merging(try await idsOfGroupedSteps(named: refs.filter { known[$0] == nil }, inWorkflow: id)) {
            first, _ in first
        }
    }
}

extension WorkflowDraft {
    public static let cycleMessage =
        "would create a dependency cycle: a step must not depend, even indirectly, on its workflow or on a step that waits for its group"
}
