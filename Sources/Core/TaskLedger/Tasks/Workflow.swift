public import ApusPrimitives

/// A compensation or callback task that a workflow enqueues later.
public struct FollowUp: Hashable, Sendable {
    public var type: String
    public var payload: [UInt8]
    public var queue: String
    public var priority: Priority
    public var retry: RetryPolicy
    /// Milliseconds that one attempt may take.
    public var timeout: UInt32
    public var delivery = TaskSpec.Delivery.atLeastOnce
    /// Milliseconds for which the outcome is kept. Nil means the default.
    public var resultTTL: UInt64?
    public var fairnessKey: String?
    /// The ordering key, which the task claims when it is enqueued.
    public var orderingKey: String?

    public init(
        type: String, payload: [UInt8] = Array("null".utf8), queue: String = "default", priority: Priority = .normal,
        retry: RetryPolicy = RetryPolicy(), timeout: UInt32 = 300_000
    ) {
        self.type = type
        self.payload = payload
        self.queue = queue
        self.priority = priority
        self.retry = retry
        self.timeout = timeout
    }

    var cost: Int { 64 + payload.count + type.utf8.count + queue.utf8.count + keyBytes }

    private var keyBytes: Int { (fairnessKey?.utf8.count ?? 0) + (orderingKey?.utf8.count ?? 0) }
}

/// A workflow's failure policy and callbacks.
public struct WorkflowPlan: Hashable, Sendable {
    public enum Occasion: UInt8, Sendable, CaseIterable {
        case success = 1
        case failure
        case always

        /// The API name of the workflow outcome that triggers a callback.
        public var name: String {
            switch self {
            case .success: "on_success"
            case .failure: "on_failure"
            case .always: "always"
            }
        }
    }

    public struct Callback: Hashable, Sendable {
        public var occasion: Occasion
        public var followUp: FollowUp

        public init(_ occasion: Occasion, _ followUp: FollowUp) {
            self.occasion = occasion
            self.followUp = followUp
        }
    }

    /// Whether a failed step cancels all steps that have not started. If false, steps that do not depend on the failed
    /// step continue.
    public var stopsOnFailure: Bool
    /// Whether a workflow with failed steps waits for a client to retry or cancel it, instead of running compensations.
    public var pausesOnFailure = false
    /// The callback tasks to run when the workflow ends, at most one for each kind of outcome (`Occasion`).
    public var callbacks: [Callback]

    public init(stopsOnFailure: Bool = true, callbacks: [Callback] = []) {
        self.stopsOnFailure = stopsOnFailure
        self.callbacks = callbacks
    }

    var cost: Int { callbacks.reduce(16) { $0 + $1.followUp.cost } }
}

/// A task's membership and role in a workflow.
public struct WorkflowPart: Hashable, Sendable {
    public enum Role: Hashable, Sendable {
        /// The workflow's own record, which never runs and is `blocked` until the workflow finishes.
        case root(WorkflowPlan)
        case step
        /// A task that undoes the completed step with this ID.
        case compensation(TaskID)
        case callback(WorkflowPlan.Occasion)
    }

    /// The ID of the workflow's root record.
    public var workflow: TaskID
    /// The client's name for the task, unique among the workflow's steps.
    public var ref: String
    public var role: Role
    /// The task that undoes this step if the workflow fails, or nil if the step has no compensation.
    public var compensation: FollowUp?

    public init(workflow: TaskID, ref: String, role: Role, compensation: FollowUp? = nil) {
        self.workflow = workflow
        self.ref = ref
        self.role = role
        self.compensation = compensation
    }

    public var isStep: Bool { role == .step }

    var cost: Int {
        var cost = 48 + ref.utf8.count + (compensation?.cost ?? 0)
        if case .root(let plan) = role { cost += plan.cost }
        return cost
    }

    /// A copy without the payloads of compensations and callbacks.
    var withoutPayloads: WorkflowPart {
        var copy = self
        copy.compensation?.payload = []
        if case .root(var plan) = role {
            for index in plan.callbacks.indices { plan.callbacks[index].followUp.payload = [] }
            copy.role = .root(plan)
        }
        return copy
    }
}

extension TaskSpec {
    /// The metadata key under which a task stores the topic name, if the task was created for a published message. The
    /// subscription name is stored under `subscriptionLabel`.
    public static let topicLabel = "topic"
    public static let subscriptionLabel = "subscription"

    /// Whether the task delivers a published message to a subscription.
    public var isSubscriptionTask: Bool {
        workflow != nil && metadata.contains { $0.key == Self.topicLabel }
            && metadata.contains { $0.key == Self.subscriptionLabel && $0.value == workflow?.ref }
    }

    /// Whether the task is a compensation or callback, which the workflow's owner creates and clients cannot submit.
    var isEnqueuedByWorkflow: Bool {
        switch workflow?.role {
        case .compensation, .callback: true
        case .root, .step, nil: false
        }
    }
}

extension Limits {
    /// The approximate limit on the total bytes of all tasks in one workflow submission. The whole submission becomes a
    /// single ledger entry.
    public static let workflowBytes = 4 << 20
}
