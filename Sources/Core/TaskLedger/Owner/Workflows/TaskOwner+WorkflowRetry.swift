public import ApusPrimitives

/// A replacement payload for a task that is retried.
public struct NewPayload: Hashable, Sendable {
    /// The name of the workflow step that gets the payload, or empty if the payload is for the retried task itself.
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
/// workflow's `result_ttl`. A workflow that pauses on failure is unfinished,
/// and always keeps its steps.
///
/// The workflow's outcome records its number of steps, and a retry requires that the ledger still has that many.
/// Because a new owner repeats the scan of phase 2, a step that has failed again in the meantime gets another run.
extension TaskOwner {
    private func workflowRetryRejection(
        forWorkflow root: TaskRecord, newPayloads payloads: [NewPayload], inLedgerAt index: Int
    )
        -> TaskChangeDecision?
    {
        guard !ledgers[index].recovery.isScanning, !root.isRestartingSteps else { return .unsettled }
        let members = ledgers[index].ungroupedTasks(ofWorkflow: root)
        switch root.status {
        case .completed: return .completed
        case .expired: return .ended
        case .cancelled where root.stepCount == 0 || root.spec.startingTask == nil: return .ended
        case .failed, .cancelled:
            guard ledgers[index].isRetainedForRetry(workflow: root.id),
                root.stepCount == ledgers[index].stepCount(ofWorkflow: root)
            else {
                return .notRetryable
            }
            // Reject the workflow retry while any of its tasks is unfinished, such as a compensation task that a client
            // has retried manually.
            guard members.allSatisfy(\.status.isFinal) else { return .notEnded }
        case .blocked, .scheduled, .pending, .processing:
            let hasFailure =
                members.contains { $0.status.isFinal && $0.status != .completed }
                || !ledgers[index].oneUnsuccessfulStepPerGroup(ofWorkflow: root.id).isEmpty
            guard hasFailure, root.failedBy == nil, !root.isCancelRequested,
                !members.contains(where: \.spec.isEnqueuedByWorkflow)
            else { return .notEnded }
        }
        guard root.run <= Limits.workflowRetries else { return .notRetryable }
        guard
            payloads.allSatisfy({
                unsuccessfulStep(withRef: $0.ref, ofWorkflow: root.id, ungroupedTasks: members, inLedgerAt: index)
                    != nil
            })
        else {
            return .noSuchFailedStep
        }
        return remainingCapacity() > 0 && !ledgers[index].primary.isCongested ? nil : .full
    }

    private func unsuccessfulStep(
        withRef ref: String, ofWorkflow root: TaskID, ungroupedTasks members: [TaskRecord], inLedgerAt index: Int
    ) -> TaskID? {
        let member = members.first { $0.spec.workflow?.isStep == true && $0.spec.workflow?.ref == ref }?.id
        guard let id = member ?? idsOfGroupedSteps(withRefs: [ref], inWorkflow: root)?.first ?? nil,
            let status = ledgers[index].primary.state.status(of: id), status.isFinal, status != .completed
        else { return nil }
        return id
    }

    mutating func retryWorkflow(
        _ root: TaskRecord, with payloads: [NewPayload], inLedgerAt index: Int, at now: Instant, timestamp: Timestamp
    ) -> TaskChangeDecision {
        if let rejection = workflowRetryRejection(forWorkflow: root, newPayloads: payloads, inLedgerAt: index) {
            return rejection
        }
        let members = ledgers[index].ungroupedTasks(ofWorkflow: root)
        for new in payloads {
            guard
                let id = unsuccessfulStep(
                    withRef: new.ref, ofWorkflow: root.id, ungroupedTasks: members, inLedgerAt: index)
            else { continue }
            amendTask(id, Amendment(payload: .replaced(new.payload)), inLedgerAt: index)
        }
        ledgers[index].workflows.markOutcomeNotStored(ofWorkflow: root.id)
        dirtyWorkflows.insert(root.id)
        if root.status.isFinal {
            startNewRun(of: root, inLedgerAt: index, at: now, timestamp: timestamp)
        } else {
            appendEvent(.retried(root.id, run: root.run + 1, enqueuedAt: now, at: timestamp), inLedgerAt: index)
        }
        return .done
    }

    /// Returns whether the task belongs to a workflow that is being retried and is still restarting its steps. If so,
    /// the task may be about to run again, and its outcome may be obsolete.
    func isInRetryingWorkflow(_ record: TaskRecord) -> Bool {
        record.spec.workflow.flatMap { part in ledgers.findTask(part.workflow) { $0.isRestartingSteps }?.value }
            ?? false
    }

    /// Restarts the next batch of a retried workflow's steps, and returns whether all steps have been handled. If steps
    /// remain, the workflow is evaluated again after the commit.
    mutating func tryFinishWorkflowRetry(of root: TaskID, inLedgerAt index: Int, at now: Instant, timestamp: Timestamp)
        -> Bool
    {
        guard tryRestartRemainingSteps(ofWorkflow: root, inLedgerAt: index, at: now, timestamp: timestamp) else {
            dirtyWorkflows.remove(root)
            ledgers[index].deferUntilVisibleToClients(.markDirty(root))
            return false
        }

        appendEvent(.released(root, at: timestamp), inLedgerAt: index)
        parents.startRescan(at: now)
        return true
    }

    /// Restarts as many of a retried workflow's steps as fit in one turn of the event loop.
    ///
    /// - Returns: Whether all steps have been handled.
    private mutating func tryRestartRemainingSteps(
        ofWorkflow root: TaskID, inLedgerAt index: Int, at now: Instant, timestamp: Timestamp
    ) -> Bool {
        var retry =
            ledgers[index].workflows.takeRetryState(ofWorkflow: root)
            ?? WorkflowRetry(
                members: (ledgers[index].workflows[root]?.members ?? []).indexSorted().compactMap {
                    ledgers[index].primary.state[$0]
                })
        // Limit the work in this event loop turn. The budget counts record reads, and writing a ledger entry counts as
        // four reads.
        var budget = settings.tasksPerSlice
        while budget > 0, !ledgers[index].primary.isCongested {
            guard let id = retry.nextTaskToVisit(groups: ledgers[index].workflows[root]?.groups ?? []) else {
                if retry.phase == .restartingCompensated { return true }
                retry.finishPassAndAdvancePhase()
                continue
            }
            budget -= 1
            if let task = ledgers[index].primary.state[id] {
                if retry.phase == .marking {
                    if task.spec.workflow?.isStep == true { retry.markIfStale(task, in: ledgers[index].primary.state) }
                } else if retry.needsRestartOrRemoval(task) {
                    guard isVisible(task), !task.hasPendingCallback else { break }
                    budget -= 3
                    restartOrEvict(task, during: retry, inLedgerAt: index, at: now, timestamp: timestamp)
                }
            }
            retry.advanceCursor(past: id)
        }
        ledgers[index].workflows.saveRetryState(retry, ofWorkflow: root)
        return false
    }

    private mutating func restartOrEvict(
        _ task: TaskRecord, during retry: WorkflowRetry, inLedgerAt index: Int, at now: Instant, timestamp: Timestamp
    ) {
        guard task.spec.workflow?.isStep == true, !retry.obsolete.contains(task.id) else {
            return evict(task, inLedgerAt: index)
        }
        // Find the parents whose results, as copied into this task, are outdated. This includes a parent that has
        // already been restarted, because it may have completed again with a different result.
        let outdated = zip(task.spec.dependencies.parents, task.parents).filter { parent, outcome in
            guard outcome?.end == .completed, !retry.obsolete.contains(parent) else { return false }
            return retry.stale.contains(parent)
                || ledgers[index].primary.state.tasks.withRecord(parent) {
                    $0.run > 1 && $0.spec.workflow?.workflow == task.spec.workflow?.workflow
                } == true
        }
        if !outdated.isEmpty { amendTask(task.id, Amendment(staleParents: outdated.map(\.0)), inLedgerAt: index) }
        startNewRun(
            of: task, timing: task.timingForWorkflowRetry(at: now), inLedgerAt: index, at: now, timestamp: timestamp)
    }
}

extension Limits {
    /// The maximum number of retries of one workflow.
    public static let workflowRetries: UInt32 = 100
    /// The maximum number of new payloads in one retry request.
    public static let newPayloads = 100
}
