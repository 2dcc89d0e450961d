import ApusPrimitives

/// The in-memory state of one ledger's workflows, by root task. A new owner rebuilds it during the recovery scan.
struct WorkflowTable: Sendable {
    private var indexes: [TaskID: WorkflowIndex] = [:]  // Bound: one entry per task of the ledger.
    /// The workflows whose outcome is stored in the registry.
    private var stored: Set<TaskID> = []  // Bound: one entry per task of the ledger.

    /// The index of a workflow's tasks, or nil if none of its tasks was indexed.
    subscript(root: TaskID) -> WorkflowIndex? { indexes[root] }

    /// Indexes a task of the workflow that was added or has changed its status.
    mutating func update(_ record: TaskRecord, of root: TaskID) {
        indexes[root, default: WorkflowIndex()].update(record)
    }

    /// Records that a task's outcome is committed, and returns whether the task was the last one of its group, or the
    /// last one outside of groups.
    mutating func markOutcomeCommitted(_ record: TaskRecord, of root: TaskID) -> Bool {
        indexes[root]?.markOutcomeCommitted(record) ?? false
    }

    mutating func remove(_ record: TaskRecord, of root: TaskID) { indexes[root]?.remove(record) }

    mutating func removeWorkflow(_ root: TaskID) {
        indexes[root] = nil
        stored.remove(root)
    }

    /// Returns whether the registry has the outcome of the workflow's current run.
    func isOutcomeStored(_ root: TaskID) -> Bool { stored.contains(root) }
    mutating func markOutcomeStored(_ root: TaskID) { stored.insert(root) }
    mutating func clearOutcomeStored(_ root: TaskID) { stored.remove(root) }

    /// Removes and returns the progress of a workflow's retry, so that the caller mutates it without copy-on-write.
    mutating func takeRetry(of root: TaskID) -> WorkflowRetry? { indexes[root]?.retry.take() }
    mutating func saveRetry(_ retry: WorkflowRetry, of root: TaskID) { indexes[root]?.retry = retry }
}

/// An in-memory index of one workflow's tasks, which avoids scanning the records whenever a task finishes.
struct WorkflowIndex: Sendable {
    /// The tasks outside of groups.
    private(set) var members: Set<TaskID> = []  // Bound: `Limits.workflowTasks`, plus each run's follow-up tasks.
    /// The members without a committed outcome.
    private var uncommitted: Set<TaskID> = []  // Bound: the size of `members`.
    /// The latest end time of any task of the workflow, in milliseconds since 1970.
    private(set) var latestEndMilliseconds = Int64.min
    /// The progress of a retry, while the workflow's steps are being restarted.
    fileprivate var retry: WorkflowRetry?
    /// The step groups, sorted by name and at most `Limits.workflowGroups`.
    private(set) var groups: [StepGroup] = []

    mutating func update(_ record: TaskRecord) {
        if let name = record.spec.group {
            updateGroup(named: name) { $0.updateStep(record) }
        } else {
            members.insert(record.id)
            uncommitted.insert(record.id)
        }
        if let end = record.finishedAt?.milliseconds { latestEndMilliseconds = max(latestEndMilliseconds, end) }
    }

    func group(_ name: String) -> StepGroup? { groups.first { $0.name == name } }

    private mutating func updateGroup(named name: String, _ change: (inout StepGroup) -> Void) {
        let position = groups.firstIndex { $0.name >= name } ?? groups.count
        if position == groups.count || groups[position].name != name {
            groups.insert(StepGroup(name: name), at: position)
        }
        change(&groups[position])
    }

    /// Records that a task's outcome is committed.
    ///
    /// - Returns: Whether the task was the last one of its group, or the last one outside of groups.
    mutating func markOutcomeCommitted(_ record: TaskRecord) -> Bool {
        guard let name = record.spec.group else {
            uncommitted.remove(record.id)
            return uncommitted.isEmpty
        }
        updateGroup(named: name) { $0.markOutcomeCommitted(record.id) }
        return group(name)?.isComplete ?? true
    }

    mutating func remove(_ record: TaskRecord) {
        if let name = record.spec.group { return updateGroup(named: name) { $0.remove(record) } }
        members.remove(record.id)
        uncommitted.remove(record.id)
    }
}
