public import ApusPrimitives

/// Workflows: related tasks that one entry accepts into one ledger.
///
/// A workflow has its own record (the *root*), which never runs. Its steps are ordinary tasks in the same ledger that
/// refer to the root (`WorkflowPart`). The next action is not stored: `advanceWorkflows` derives it from the records
/// when a task's outcome is committed, and after a failover. Each decision is a ledger entry, so it is made once, by
/// whichever node is the owner.
///
/// | State of the records | Action |
/// | --- | --- |
/// | a step finished unsuccessfully, its failure is not tolerated, and the plan stops on failure | `workflowFailing`, which holds for the rest of the run |
/// | the workflow is failing or being cancelled | steps without a lease are `cancelled`; running steps continue, and nested workflows are cancelled |
/// | all steps of a group have finished | steps that wait for the group are `released` or finish (see `TaskOwner+StepGroups.swift`) |
/// | all steps have finished, some unsuccessfully, and the plan pauses | none, until a client retries or cancels the workflow |
/// | all steps have finished, some unsuccessfully | compensations run one at a time, in reverse order of completion; each is accepted when the previous outcome is committed |
/// | all steps and compensations have finished | the matching callbacks are all `accepted` at once |
/// | the callbacks have finished | `workflowEnded`: completed, failed or cancelled |
///
/// - Steps wait for each other like any tasks (see `TaskOwner+Dependencies.swift`). A step whose parent fails is
///   cancelled.
/// - A step's failure is tolerated if the step has dependents, and each dependent either needs only some of its parents
///   or has a tolerated failure itself. In a group, a failure is tolerated if every step that waits for the group has
///   `wait_at_most`.
/// - End times within a workflow never decrease, regardless of the owners' clocks. Compensations are ordered by these
///   times, so compensations and the steps that have one get strictly increasing end times.
/// - A compensation depends on its step, and a callback depends on the last steps. Both therefore receive those
///   results, and start only when their acceptance is committed. After a failover, uncommitted compensations and
///   callbacks are not recovered, because the new primary decides on them again. A compensation that fails permanently
///   does not stop the others, and the workflow's error names it.
/// - A workflow's records are kept until the workflow has finished and the registry has its outcome. Until then they
///   are not in the eviction list, where they would block the eviction of other tasks.
extension TaskOwner {
    /// Accepts a workflow and its steps, or additional steps, as a single ledger entry. If `acceptances` includes the
    /// workflow's root record, that record must come first.
    mutating func acceptAtomically(_ acceptances: [Acceptance], inLedgerAt index: Int) {
        for acceptance in acceptances { recoverTaskIfNotYetScanned(acceptance.id, inLedgerAt: index) }
        let known = acceptances.map { ledgers[index].primary.state.status(of: $0.id) }
        ledgers[index].primary.append(.acceptedTogether(acceptances))
        for (acceptance, before) in zip(acceptances, known) {
            guard let record = ledgers[index].primary.state[acceptance.id] else { continue }
            updateDerivedState(for: record, previousStatus: before, inLedgerAt: index)
        }
    }

    /// Updates the workflow's index after one of its tasks was added or changed its status.
    mutating func addToWorkflowIndex(_ record: TaskRecord, inLedgerAt index: Int) {
        guard let part = record.spec.workflow else { return }
        guard part.workflow != record.id else {
            dirtyWorkflows.insert(record.id)
            return
        }
        ledgers[index].workflows.indexTask(record, inWorkflow: part.workflow)
        guard let root = ledgers[index].primary.state[part.workflow] else { return }
        // Evaluate the workflow now only if it is failing or being cancelled. Otherwise its next action changes only
        // when a task's outcome is committed, which is handled separately.
        if root.failedBy != nil || root.isCancelRequested { dirtyWorkflows.insert(part.workflow) }
    }

    /// Records in the workflow's index that a task's outcome is committed, and schedules the workflow for evaluation if
    /// that outcome can change its next action.
    mutating func recordWorkflowTaskOutcome(_ record: TaskRecord, inLedgerAt index: Int) {
        guard let part = record.spec.workflow, part.workflow != record.id else { return }
        let wasLast = ledgers[index].workflows.markOutcomeCommittedAndReturnIfLast(record, inWorkflow: part.workflow)
        // Evaluate the workflow if the task was unsuccessful, was the last to finish, or is the placeholder step that
        // waits for more steps to be submitted. Other successes only unblock dependent steps, which needs no
        // evaluation.
        if record.status != .completed || wasLast || record.spec.kind == .gate {
            dirtyWorkflows.insert(part.workflow)
        }
    }

    /// Whether `advanceWorkflows` has work to do.
    public var hasDirtyWorkflows: Bool { !dirtyWorkflows.isEmpty }

    /// Evaluates each workflow whose tasks have changed, and records its next actions in the ledger. Call this once per
    /// event loop turn.
    public mutating func advanceWorkflows(at now: Instant, timestamp: Timestamp, microsecondsSince1970: UInt64) {
        for root in dirtyWorkflows.indexSorted() {
            // After a failover, a workflow can be evaluated only when the scan of the ledger has found all of its
            // tasks.
            if let index = ledgerIndex(of: root), ledgers[index].recovery.isScanning { continue }
            dirtyWorkflows.remove(root)
            guard let index = ledgerIndex(of: root), let record = ledgers[index].primary.state[root],
                !record.status.isFinal,
                case .root(let plan) = record.spec.workflow?.role
            else { continue }
            if record.awaitsSteps, !record.isCancelRequested { continue }
            guard
                !record.isRestartingSteps
                    || tryFinishWorkflowRetry(of: root, inLedgerAt: index, at: now, timestamp: timestamp)
            else {
                continue
            }
            WorkflowEvaluator(
                root: root, plan: plan, index: index, now: now, timestamp: timestamp,
                microseconds: microsecondsSince1970
            ).advanceWorkflow(on: &self)
        }
    }

    /// Returns a workflow's root record followed by its tasks, including only a sample of the steps of each group.
    /// Returns nil if this node does not own the workflow, or is still scanning the ledger after a failover.
    public func workflowRecords(forRoot root: TaskID) -> [TaskRecord]? {
        ledgerIndex(of: root).flatMap { ledgers[$0].workflowRecords(ofWorkflow: root) }
    }
}
