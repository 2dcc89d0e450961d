import ApusPrimitives
import ApusService
import ApusTaskLedger

/// The record of the workflows that clients have submitted, and of the responses.
///
/// `@unchecked`: used only on the simulation thread.
final class SubmittedWorkflows: @unchecked Sendable {
    struct KnownWorkflow {
        let draft: WorkflowDraft
        let sentAt: Instant
        var acceptedAt: Instant?
        var isCancelRequested = false
        /// The final status that clients saw for each run. Retrying a step starts a new run of its workflow.
        var reportedStatuses: [UInt32: TaskStatus] = [:]
        /// The names (`ref`) of the steps that clients have requested to add to the workflow.
        var addable: Set<String> = []
    }

    /// The time at which each workflow was first sent, by name. Never iterated, because dictionary order is not
    /// deterministic.
    private var firstSentAt: [String: Instant] = [:]
    private var known: [TaskID: KnownWorkflow] = [:]
    /// The first acknowledged ID for each workflow name. Never iterated, because dictionary order is not deterministic.
    private var ids: [String: TaskID] = [:]
    /// The acknowledged workflows, in the order of their acknowledgment.
    private(set) var accepted: [TaskID] = []

    subscript(id: TaskID) -> KnownWorkflow? { known[id] }

    /// Records a workflow that a client is about to send. Resending a workflow that has a key keeps the first send
    /// time.
    func recordSent(_ draft: WorkflowDraft, at now: Instant) {
        let name = draft.name ?? ""
        if firstSentAt[name] == nil { firstSentAt[name] = now }
    }

    /// Returns the ID of the first acknowledged workflow with this name, or nil if there is none.
    func workflowID(named name: String) -> TaskID? { ids[name] }

    func recordResponse(_ draft: WorkflowDraft, _ submission: WorkflowSubmissionOutcome?, at now: Instant) {
        guard let sentAt = firstSentAt[draft.name ?? ""] else { return }
        switch submission {
        case .accepted(let tasks):
            if let id = tasks.first?.id { registerWorkflow(id, draft: draft, sentAt: sentAt, acceptedAt: now) }
        case .repeated(let id): registerWorkflow(id, draft: draft, sentAt: sentAt, acceptedAt: now)
        case .rejected, .unknownTaskTypes, nil: break
        }
    }

    private func registerWorkflow(_ id: TaskID, draft: WorkflowDraft, sentAt: Instant, acceptedAt now: Instant) {
        guard known[id] == nil else { return }
        known[id] = KnownWorkflow(draft: draft, sentAt: sentAt, acceptedAt: now)
        accepted.append(id)
        if ids[draft.name ?? ""] == nil { ids[draft.name ?? ""] = id }
    }

    /// The confirmed additions of steps by clients, in the order of their confirmation.
    private(set) var additions: [Observations.Addition] = []

    func recordRequestToAddSteps(refs: [String], to id: TaskID) { known[id]?.addable.formUnion(refs) }

    func recordAddedSteps(_ addition: Observations.Addition) { additions.append(addition) }

    func recordCancelRequest(_ id: TaskID) { known[id]?.isCancelRequested = true }

    /// Records the final status of a workflow that was reported to a client.
    /// - Returns: A violation if a different final status was reported for the same run.
    func recordAndCheckFinalStatus(of id: TaskID, run: UInt32, status: TaskStatus, at now: Instant) -> Violation? {
        guard let reportedStatus = known[id]?.reportedStatuses[run] else {
            known[id]?.reportedStatuses[run] = status
            return nil
        }
        guard reportedStatus != status else { return nil }
        return Violation(
            .twoOutcomes, "the workflow \(id) was reported as \(reportedStatus.name), and now as \(status.name)",
            at: now)
    }
}
