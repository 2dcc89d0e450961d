public import ApusPrimitives
public import ApusTaskLedger

/// A workflow as a client asks for it: its tasks are not accepted yet, so they name each other by their place.
public struct WorkflowDraft: Sendable, Hashable {
    public struct Step: Sendable, Hashable {
        public var ref: String
        /// Its dependencies name tasks outside of the workflow, which exist already.
        public var spec: TaskSpec
        /// Steps before it, by their place in `steps`.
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
    /// 1...`Limits.workflowTasks`; no cycles.
    public var steps: [Step]
    /// Its key stands for the workflow and all its tasks.
    public var idempotency: TaskSpec.Idempotency?
    /// Whom to tell when all of it has ended.
    public var callbackURL: String?
    /// For added steps: no further part follows.
    public var isLastPart = false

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

    /// The task type of workflows, which no node serves.
    public static let taskType = "workflow"
    /// The metadata under which a workflow has its name.
    public static let nameLabel = "name"

    public static let sizeLimitMessage =
        "a workflow can have at most \(Limits.workflowTasks) ungrouped steps, and at most \(Limits.workflowGroups) groups with \(Limits.groupedSteps) steps in total"

    /// The workflow and its tasks, under these ids.
    public func specs(ids: [TaskID]) -> [TaskSpec] {
        [rootSpec(id: ids[0])] + specs(of: ids[0], ids: Array(ids.dropFirst()))
    }

    /// The tasks alone, in a workflow that exists.
    public func specs(of workflow: TaskID, ids: [TaskID]) -> [TaskSpec] {
        let hasCompensations = steps.contains { $0.compensation != nil }
        return steps.map { step in
            var spec = step.spec
            if hasCompensations, spec.saga == nil { spec.saga = .ownWorkflow }
            spec.dependencies.parents = step.parents.map { ids[$0] } + spec.dependencies.parents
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
        root.callbackURL = callbackURL
        return root
    }

    /// About how many bytes it takes.
    public var cost: Int {
        steps.reduce(0) { $0 + $1.spec.cost + ($1.compensation?.payload.count ?? 0) + 128 }
            + plan.callbacks.reduce(0) { $0 + $1.followUp.payload.count + 128 }
    }

    /// Why no ledger takes it as it is; nil: one does.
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

    /// Whether anybody is to be told of the end of any of it.
    public var hasCallbacks: Bool { callbackURL != nil || steps.contains { $0.spec.callbackURL != nil } }

    /// Whether every member has to be newer than Apus 1.1 for it.
    public var needsNewFeatureLevel: Bool {
        plan.pausesOnFailure || steps.contains(where: \.spec.needsNewFeatureLevel)
            || taskTypes.contains(TaskSpec.nestedType)
    }

    /// Every task type that it needs.
    public var taskTypes: Set<String> {
        let followUps = steps.compactMap(\.compensation) + plan.callbacks.map(\.followUp)
        return Set(
            steps.flatMap(\.spec.requiredTypes)
                + followUps.flatMap { TaskSpec(type: $0.type, payload: $0.payload).requiredTypes })
    }
}

public enum WorkflowSubmissionOutcome: Sendable, Hashable {
    /// The workflow, then its tasks in the order of the steps.
    case accepted([AcceptedTask])
    /// It was accepted before, for the same request under the same idempotency key.
    case repeated(TaskID)
    /// Nothing was accepted. `step`: by whose fault, if it is that of one.
    case rejected(SubmissionRejection, step: Int?)
    /// No node of the cluster has handlers for these types: the nearest known name of the first.
    case unknownTaskTypes([String], nearest: String?)
}

/// A workflow and all its tasks.
public struct WorkflowSnapshot: Sendable, Hashable {
    public var root: TaskSnapshot
    /// In the order in which they were accepted.
    public var tasks: [TaskSnapshot]
    /// The step by which it fails, once that is decided.
    public var failedBy: TaskID?

    public init(root: TaskSnapshot, tasks: [TaskSnapshot], failedBy: TaskID?) {
        self.root = root
        self.tasks = tasks
        self.failedBy = failedBy
    }

    /// The ids of its steps, by their refs.
    public var refs: [String: TaskID] {
        let steps = tasks.filter { $0.spec.workflow?.isStep == true }
        return Dictionary(steps.map { ($0.spec.workflow?.ref ?? "", $0.id) }, uniquingKeysWith: { first, _ in first })
    }
}

/// What came of more tasks for a workflow.
public enum WorkflowExtensionOutcome: Sendable, Hashable {
    /// In the order of the steps.
    case accepted([TaskID])
    case rejected(SubmissionRejection, step: Int?)
    case unknownTaskTypes([String], nearest: String?)
    /// It takes no more tasks: 409.
    case closed
    /// Another one is called so since: 409.
    case refConflict
    /// It would have too many steps or groups: 422.
    case tooLarge
}

extension ClusterService {
    /// The ids of a workflow's steps by their refs: all outside of groups, and those of `refs` that are in one.
    public func stepIDs(_ refs: [String], of id: TaskID) async throws(TaskLookupError) -> [String: TaskID] {
        let workflow = try await workflow(id)
        let known = workflow.refs
        guard !workflow.root.groups.isEmpty else { return known }
        return known.merging(try await groupedSteps(refs.filter { known[$0] == nil }, of: id)) { first, _ in first }
    }
}
