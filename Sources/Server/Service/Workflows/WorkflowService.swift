public import ApusPrimitives
public import ApusTaskLedger

/// Reads and extends workflows, whichever node owns them. `SubmissionService` accepts new workflows.
public protocol WorkflowService: Sendable {
    /// Adds tasks to an unfinished workflow atomically: either all of them are added, or none.
    func extendWorkflow(_ id: TaskID, with more: WorkflowDraft) async throws(TaskLookupError)
        -> WorkflowExtensionOutcome

    /// Returns a workflow with the state of all its tasks.
    func workflow(_ id: TaskID) async throws(TaskLookupError) -> WorkflowSnapshot

    /// Returns the task IDs of those `refs` that name a step in one of the workflow's groups.
    func groupStepIDs(forRefs refs: [String], inWorkflow workflow: TaskID) async throws(TaskLookupError) -> [String:
        TaskID]

    /// Returns one page of the parents of a task with `TaskSpec.hasPagedParents`. The pages are available until the
    /// task's workflow finishes.
    func parents(of task: TaskID, after cursor: TaskID?) async throws(TaskLookupError) -> ParentPage

    /// Returns the progress of these workflows, omitting workflows whose owners do not respond.
    func workflowProgress(of workflows: [TaskSnapshot]) async -> [TaskID: WorkflowProgress]
}
