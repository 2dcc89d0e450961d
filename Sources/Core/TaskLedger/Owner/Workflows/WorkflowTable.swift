import ApusPrimitives

/// The in-memory indexes of one ledger's workflows, keyed by the ID of each workflow's root task. A new owner rebuilds
/// them by scanning the ledger after a failover.
struct WorkflowTable: Sendable {
    private var indexes: [TaskID: WorkflowIndex] = [:]  // Bound: one entry per task of the ledger.
    /// The workflows whose outcome is stored in the registry.
    private var stored: Set<TaskID> = []  // Bound: one entry per task of the ledger.

    /// The index of a workflow's tasks, or nil if none of its tasks was indexed.
    subscript(root: TaskID) -> WorkflowIndex? { indexes[root] }

    /// Adds a task to its workflow's index, or updates the index after the task's status has changed.
    mutating func indexTask(_ record: TaskRecord, inWorkflow root: TaskID) {
        indexes[root, default: WorkflowIndex()].indexTask(record)
    }

    /// Records that a task's outcome is committed, and returns whether the task was the last of its step group to
    /// commit an outcome. Tasks without a group count as one group.
    mutating func markOutcomeCommittedAndReturnIfLast(_ record: TaskRecord, inWorkflow root: TaskID) -> Bool {
        indexes[root]?.markOutcomeCommittedAndReturnIfLast(record) ?? false
    }

    mutating func removeTask(_ record: TaskRecord, fromWorkflow root: TaskID) { indexes[root]?.remove(record) }

    mutating func removeWorkflow(_ root: TaskID) {
        indexes[root] = nil
        stored.remove(root)
    }

    /// Returns whether the registry has the outcome of the workflow's current run.
    func isOutcomeStored(ofWorkflow root: TaskID) -> Bool { stored.contains(root) }
    mutating func markOutcomeStored(ofWorkflow root: TaskID) { stored.insert(root) }
    mutating func markOutcomeNotStored(ofWorkflow root: TaskID) { stored.remove(root) }

    /// Removes and returns the progress of a workflow's retry, so that the caller can mutate it without triggering
    /// copy-on-write. Returns nil if no retry is in progress.
    mutating func takeRetryState(ofWorkflow root: TaskID) -> WorkflowRetry? { indexes[root]?.retry.take() }
    mutating func saveRetryState(_ retry: WorkflowRetry, ofWorkflow root: TaskID) { indexes[root]?.retry = retry }
}

/// An in-memory index of one workflow's tasks, which avoids scanning the records whenever a task finishes.
struct WorkflowIndex: Sendable {
    /// The IDs of the workflow's tasks that belong to no step group.
    /// Bound: at most `Limits.workflowTasks` steps, plus each run's compensations and callbacks.
    private(set) var members: Set<TaskID> = []
    /// The IDs of the ungrouped tasks whose outcome is not committed yet.
    private var uncommitted: Set<TaskID> = []  // Bound: at most one entry per task in `members`.
    /// The latest end time of any task of the workflow, in milliseconds since 1970.
    private(set) var latestEndMilliseconds = Int64.min
    /// The progress of the workflow's retry. Nil unless its steps are being restarted.
    fileprivate var retry: WorkflowRetry?
    /// The workflow's step groups, sorted by name. There are at most `Limits.workflowGroups`.
    private(set) var groups: [StepGroup] = []

    mutating func indexTask(_ record: TaskRecord) {
        if let name = record.spec.group {
            updateGroup(named: name) { $0.addOrUpdateStep(record) }
        } else {
            members.insert(record.id)
            uncommitted.insert(record.id)
        }
        if let end = record.finishedAt?.milliseconds { latestEndMilliseconds = max(latestEndMilliseconds, end) }
    }

    func group(named name: String) -> StepGroup? { groups.first { $0.name == name } }

    private mutating func updateGroup(named name: String, _ change: (inout StepGroup) -> Void) {
        let position = groups.firstIndex { $0.name >= name } ?? groups.count
        if position == groups.count || groups[position].name != name {
            groups.insert(StepGroup(name: name), at: position)
        }
        change(&groups[position])
    }

    /// Records that a task's outcome is committed, and returns whether the task was the last of its step group to
    /// commit an outcome. Tasks without a group count as one group.
    mutating func markOutcomeCommittedAndReturnIfLast(_ record: TaskRecord) -> Bool {
        guard let name = record.spec.group else {
            uncommitted.remove(record.id)
            return uncommitted.isEmpty
        }
        updateGroup(named: name) { $0.markOutcomeCommitted(record.id) }
        return group(named: name)?.isComplete ?? true
    }

    mutating func remove(_ record: TaskRecord) {
        if let name = record.spec.group { return updateGroup(named: name) { $0.remove(record) } }
        members.remove(record.id)
        uncommitted.remove(record.id)
    }
}
