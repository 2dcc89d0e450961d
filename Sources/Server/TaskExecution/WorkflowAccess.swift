public import ApusPrimitives

/// A task that a running handler adds to its own workflow.
public struct ChildTask: Sendable, Hashable {
    /// The task's name within the workflow. A task whose name already exists is not added again, so a retried attempt
    /// adds only the missing tasks.
    public var ref: String
    public var taskType: String
    /// The JSON payload.
    public var payload: [UInt8]
    /// The tasks that this task depends on, as indices of earlier tasks in the same call.
    public var dependsOn: [Int]
    /// The workflow group that the task belongs to, or nil for none. A workflow can exceed `Limits.workflowTasks` tasks
    /// only by putting them in groups.
    public var group: String?
    /// The group whose steps must all finish before this task starts. Nil if the task waits for no group.
    public var afterGroup: String?

    public init(ref: String, taskType: String, payload: [UInt8], dependsOn: [Int] = []) {
        self.ref = ref
        self.taskType = taskType
        self.payload = payload
        self.dependsOn = dependsOn
    }
}

/// A handler's access to the workflow that contains its task. The workflow cannot finish while the handler runs.
public struct WorkflowAccess: Sendable {
    public let id: TaskID
    /// The name of the handler's own task within the workflow.
    public let ref: String
    private let addTasks: @Sendable ([ChildTask]) async throws(HandlerError) -> [TaskID]

    public init(
        id: TaskID, ref: String, addTasks: @escaping @Sendable ([ChildTask]) async throws(HandlerError) -> [TaskID]
    ) {
        self.id = id
        self.ref = ref
        self.addTasks = addTasks
    }

    /// Adds up to `Limits.workflowTasks` tasks atomically. The new tasks inherit their queue, priority, retry policy
    /// and timeout from the handler's own task.
    ///
    /// - Returns: The task IDs in order, including the IDs of tasks that already existed.
    /// - Throws: `workflow_over` if the workflow accepts no more tasks, `unknown_task_type`, `workflow_full`, or the
    ///   retryable `workflow_unavailable`.
    public func addChildTasks(_ tasks: [ChildTask]) async throws(HandlerError) -> [TaskID] { try await addTasks(tasks) }
}
