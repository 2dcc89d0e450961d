public import ApusPrimitives
public import ApusTaskLedger

/// Reads and extends workflows, whichever node owns them. `SubmissionService` accepts new workflows.
public protocol WorkflowService: Sendable {
    /// Adds tasks to an unfinished workflow atomically: either all of them are added, or none.
    func extendWorkflow(_ id: TaskID, with additionalSteps: WorkflowDraft) async throws(TaskLookupError)
        -> WorkflowExtensionOutcome

    /// Returns a workflow with the state of all its tasks.
    func workflow(_ id: TaskID) async throws(TaskLookupError) -> WorkflowSnapshot

    /// Returns the task IDs of the grouped steps whose names are in `refs`, keyed by name. Names that match no grouped
    /// step are omitted.
    func idsOfGroupedSteps(named refs: [String], inWorkflow workflow: TaskID) async throws(TaskLookupError) -> [String:
        TaskID]

    /// Returns one page of a task's dependencies. `cursor` is nil for the first page. Only a task with
    /// `TaskSpec.hasPagedParents` can have several pages. Those pages are available until the task's workflow finishes.
    func parents(of task: TaskID, after cursor: TaskID?) async throws(TaskLookupError) -> ParentPage

    /// Returns the progress of these workflows, omitting workflows whose owners do not respond.
    func workflowProgress(of workflows: [TaskSnapshot]) async -> [TaskID: WorkflowProgress]
}
