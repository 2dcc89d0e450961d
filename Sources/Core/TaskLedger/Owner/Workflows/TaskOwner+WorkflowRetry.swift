public import ApusPrimitives

/// A replacement payload for a task that is retried.
public struct NewPayload: Hashable, Sendable {
    /// The ref of a workflow step, or empty for the retried task itself.
    public var ref: String
    public var payload: [UInt8]

    public init(ref: String, payload: [UInt8]) {
        self.ref = ref
        self.payload = payload
    }
}

/// Retries a workflow: the steps that did not complete run again, and the workflow continues from there.
///
/// 1. `amended` entries give steps their new payloads, and a `retried` entry starts the workflow's next run. The client
///    then gets its response.
/// 2. While the workflow's record has `isRestartingSteps` set, the owner starts a new run of each unsuccessful step.
///    `WorkflowRetry` determines which other steps run again. Dependent steps stay blocked during this phase.
/// 3. A `released` entry for the workflow ends the phase. A new owner that does not find this entry scans the steps
///    again.
///
/// Compensations and callbacks record the run that created them, so a second failure runs its own compensations and
/// callbacks.
///
/// A failed workflow can be retried while its ledger has all its steps. The steps are exempt from eviction for the
/// workflow's `result_ttl`, up to `Retention.retryableWorkflowTasks`. A workflow that pauses on failure is unfinished,
/// and always keeps its steps.
///
/// The workflow's outcome records its number of steps, and a retry requires that the ledger still has that many.
/// Because a new owner repeats the scan of phase 2, a step that has failed again in the meantime gets another run.
extension TaskOwner {
    private func workflowRetryRejection(for root: TaskRecord, _ payloads: [NewPayload], in index: Int)
        -> TaskChangeDecision?
    {
        guard !ledgers[index].recovery.isScanning, !root.isRestartingSteps else { return .unsettled }
        let members = ledgers[index].ungroupedTasks(ofWorkflow: root)
        switch root.status {
        case .completed: return .completed
        case .expired: return .ended
        case .cancelled where root.stepCount == 0 || root.spec.startingTask == nil: return .ended
        case .failed, .cancelled:
            guard ledgers[index].isRetainedForRetry(root.id), root.stepCount == ledgers[index].stepCount(of: root)
            else {
                return .notRetryable
            }
            // A manually retried compensation has to finish first.
            guard members.allSatisfy(\.status.isFinal) else { return .notEnded }
        case .blocked, .scheduled, .pending, .processing:
            let hasFailure =
                members.contains { $0.status.isFinal && $0.status != .completed }
                || !ledgers[index].groupFailures(of: root.id).isEmpty
            guard hasFailure, root.failedBy == nil, !root.isCancelRequested,
                !members.contains(where: \.spec.isEnqueuedByWorkflow)
            else { return .notEnded }
        }
        guard root.run <= Limits.workflowRetries else { return .notRetryable }
        guard payloads.allSatisfy({ unsuccessfulStep($0.ref, of: root.id, members, in: index) != nil }) else {
            return .noSuchFailedStep
        }
        return remainingCapacity > 0 && !ledgers[index].primary.isCongested ? nil : .full
    }

    private func unsuccessfulStep(_ ref: String, of root: TaskID, _ members: [TaskRecord], in index: Int) -> TaskID? {
        let member = members.first { $0.spec.workflow?.isStep == true && $0.spec.workflow?.ref == ref }?.id
        guard let id = member ?? groupStepIDs(forRefs: [ref], inWorkflow: root)?.first ?? nil,
            let status = ledgers[index].primary.state.status(of: id), status.isFinal, status != .completed
        else { return nil }
        return id
    }

    mutating func retryWorkflow(
        _ root: TaskRecord, with payloads: [NewPayload], in index: Int, at now: Instant, _ timestamp: Timestamp
    ) -> TaskChangeDecision {
        if let rejection = workflowRetryRejection(for: root, payloads, in: index) { return rejection }
        let members = ledgers[index].ungroupedTasks(ofWorkflow: root)
        for new in payloads {
            guard let id = unsuccessfulStep(new.ref, of: root.id, members, in: index) else { continue }
            amendTask(id, Amendment(payload: .replaced(new.payload)), in: index)
        }
        ledgers[index].workflows.clearOutcomeStored(root.id)
        dirtyWorkflows.insert(root.id)
        if root.status.isFinal {
            startNewRun(of: root, in: index, at: now, timestamp)
        } else {
            appendEvent(.retried(root.id, run: root.run + 1, enqueuedAt: now, at: timestamp), in: index)
        }
        return .done
    }

    /// Returns whether the task's workflow is restarting its steps, in which case the task's outcome may be obsolete.
    func isInRetryingWorkflow(_ record: TaskRecord) -> Bool {
        record.spec.workflow.flatMap { part in ledgers.findTask(part.workflow) { $0.isRestartingSteps }?.value }
            ?? false
    }

    /// Restarts the next batch of steps, and returns whether all steps are handled. If not, the workflow is marked
    /// dirty again after the commit.
    mutating func continueWorkflowRetry(_ root: TaskID, in index: Int, at now: Instant, _ timestamp: Timestamp) -> Bool
    {
        guard restartSteps(of: root, in: index, at: now, timestamp) else {
            dirtyWorkflows.remove(root)
            ledgers[index].deferUntilVisible(.markDirty(root))
            return false
        }

        appendEvent(.released(root, at: timestamp), in: index)
        parents.startRescan(at: now)
        return true
    }

    /// Continues the retry of a workflow for one turn.
    ///
    /// - Returns: Whether all steps are handled.
    private mutating func restartSteps(of root: TaskID, in index: Int, at now: Instant, _ timestamp: Timestamp) -> Bool
    {
        var retry =
            ledgers[index].workflows.takeRetry(of: root)
            ?? WorkflowRetry(
                members: (ledgers[index].workflows[root]?.members ?? []).sorted().compactMap {
                    ledgers[index].primary.state[$0]
                })
        // Writing an entry costs about four times as much as reading a record.
        var budget = settings.tasksPerStep
        while budget > 0, !ledgers[index].primary.isCongested {
            guard let id = retry.nextTask(groups: ledgers[index].workflows[root]?.groups ?? []) else {
                if retry.phase == .restartingCompensated { return true }
                retry.endPass()
                continue
            }
            budget -= 1
            if let task = ledgers[index].primary.state[id] {
                if retry.phase == .marking {
                    if task.spec.workflow?.isStep == true { retry.markIfStale(task, in: ledgers[index].primary.state) }
                } else if retry.needsRestartOrRemoval(task) {
                    guard isVisible(task), !task.hasPendingCallback else { break }
                    budget -= 3
                    restartOrRemove(task, retry, in: index, at: now, timestamp)
                }
            }
            retry.advance(past: id)
        }
        ledgers[index].workflows.saveRetry(retry, of: root)
        return false
    }

    private mutating func restartOrRemove(
        _ task: TaskRecord, _ retry: WorkflowRetry, in index: Int, at now: Instant, _ timestamp: Timestamp
    ) {
        guard task.spec.workflow?.isStep == true, !retry.obsolete.contains(task.id) else {
            return evict(task, in: index)
        }
        // A parent in a later run may have completed again already, with another result than the one recorded here.
        let outdated = zip(task.spec.dependencies.parents, task.parents).filter { parent, outcome in
            guard outcome?.end == .completed, !retry.obsolete.contains(parent) else { return false }
            return retry.stale.contains(parent)
                || ledgers[index].primary.state.tasks.withRecord(parent) {
                    $0.run > 1 && $0.spec.workflow?.workflow == task.spec.workflow?.workflow
                } == true
        }
        if !outdated.isEmpty { amendTask(task.id, Amendment(staleParents: outdated.map(\.0)), in: index) }
        startNewRun(of: task, timing: task.timingInWorkflow(at: now), in: index, at: now, timestamp)
    }
}

extension Limits {
    /// The maximum number of retries of one workflow.
    public static let workflowRetries: UInt32 = 100
    /// The maximum number of new payloads in one retry request.
    public static let newPayloads = 100
    /// The number of tasks of failed workflows that a ledger keeps: 1.5 times the size of the largest possible
    /// workflow.
    public static let retryableWorkflowTasks = 150_000
}
