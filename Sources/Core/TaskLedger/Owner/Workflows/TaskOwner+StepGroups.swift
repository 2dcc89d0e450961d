public import ApusPrimitives

/// A parent task and its outcome, as listed in a `ParentPage`.
public struct PagedParent: Hashable, Sendable {
    public var id: TaskID
    public var ref: String
    /// The outcome, or nil if the task has not finished.
    public var outcome: ParentOutcome?

    public init(id: TaskID, ref: String, outcome: ParentOutcome?) {
        self.id = id
        self.ref = ref
        self.outcome = outcome
    }
}

/// One page of the tasks that a step has waited for, sorted by ID.
public struct ParentPage: Hashable, Sendable {
    public var parents: [PagedParent]
    /// The cursor for the next page, or nil if this is the last page.
    public var next: TaskID?

    public init(parents: [PagedParent], next: TaskID?) {
        self.parents = parents
        self.next = next
    }
}

/// Step groups: sets of workflow steps that are too large to list as individual dependencies.
///
/// A step that waits for a group (`TaskSpec.Join`) does not get a ledger entry for each finished step of the group.
/// Instead, the owner counts the group's steps (its members), and writes one `released` entry to unblock the waiting
/// step. Once the step's own dependencies are met:
///
/// | Condition | Result for the waiting step |
/// | --- | --- |
/// | a member finished unsuccessfully, and the policy is not `run` | `cancelled` or `failed` |
/// | otherwise, all members have committed outcomes and no gate is pending | `released` |
///
/// The step is also released when its wait times out. A *gate* is a step that a client completes after sending all
/// parts of the workflow. Until then no group is complete, and the workflow does not finish.
///
/// A step that finishes writes no entry for its group. The counts exist only in memory, so a new owner recounts the
/// steps before it decides about a group.
extension TaskOwner {
    /// Unblocks each step that waits for a step group that has finished. If the group has failed, fails or cancels the
    /// waiting step according to its policy.
    mutating func releaseOrEndStepsWaitingForGroups(
        among steps: [TaskRecord], ofWorkflow root: TaskID, inLedgerAt index: Int, timestamp: Timestamp
    ) {
        let gate = steps.first { $0.spec.kind == .gate && $0.status != .completed }
        for step in steps where step.awaitsGroup && step.dependencyState == .satisfied {
            guard let join = step.spec.join, let name = join.group else { continue }
            let group = ledgers[index].workflows[root]?.group(named: name)
            // A workflow that is sent in parts has a placeholder step (the gate), which completes when the last part
            // arrives. If the gate finished unsuccessfully, that part will never arrive, so no group can complete.
            let failedGate = gate.flatMap { $0.status.isFinal ? $0.id : nil }
            let isComplete = group?.isComplete ?? true
            if let failure = failedGate ?? (join.onFailure == .run ? nil : group?.failure) {
                failOrCancelJoinStep(
                    step, becauseOf: failure, policy: join.onFailure, inLedgerAt: index, timestamp: timestamp)
            } else if isComplete, gate == nil {
                appendEvent(.released(step.id, at: timestamp), inLedgerAt: index)
            }
        }
    }

    private mutating func failOrCancelJoinStep(
        _ step: TaskRecord, becauseOf unsuccessfulTask: TaskID, policy: TaskDependencies.FailurePolicy,
        inLedgerAt index: Int,
        timestamp: Timestamp
    ) {
        guard policy == .fail else {
            return cancelOrExpire(step, as: .cancelled, inLedgerAt: index, timestamp: timestamp)
        }
        let at = ledgers[index].orderedEndTime(of: step, timestamp: timestamp)
        let failure = TaskFailure(
            type: "dependency_failed",
            message: "task \(unsuccessfulTask) in the group that this step depends on did not complete",
            isRetryable: false)
        let token = FencingToken(run: step.run, term: Term(0), attempt: 0)
        appendEvent(.failed(step.id, token, failure, by: nil, at: at), inLedgerAt: index, afterCommit: .ended(step.id))
    }

    /// Cancels a batch of the workflow's grouped steps that are waiting to start. If more remain, the workflow is
    /// evaluated again after the commit.
    mutating func cancelWaitingGroupedSteps(ofWorkflow root: TaskID, inLedgerAt index: Int, timestamp: Timestamp) {
        var remaining = entriesPerSlice
        while let id = ledgers[index].workflows[root]?.groups.lazy.compactMap(\.waiting.first).first,
            let step = ledgers[index].primary.state[id]
        {
            guard remaining > 0, !ledgers[index].primary.isCongested else {
                dirtyWorkflows.remove(root)
                return ledgers[index].primary.whenCommitted(.markDirty(root))
            }
            remaining -= 1
            cancelOrExpire(step, as: .cancelled, inLedgerAt: index, timestamp: timestamp)
        }
    }

    /// The maximum number of ledger entries that a long-running operation writes in one turn of the event loop. Lower
    /// than `tasksPerSlice`, because writing an entry costs more than reading a record.
    var entriesPerSlice: Int { max(1, settings.tasksPerSlice / 4) }

    /// Looks up steps of the workflow's groups by name. Returns one element per name in `refs`: the step's task ID, or
    /// nil if no group has such a step.
    ///
    /// Returns nil instead of an array if this node does not own the workflow, or is still scanning the ledger after a
    /// failover.
    public func idsOfGroupedSteps(withRefs refs: [String], inWorkflow root: TaskID) -> [TaskID?]? {
        guard let index = ledgerIndex(of: root), !ledgers[index].recovery.isScanning else { return nil }
        let groups = ledgers[index].workflows[root]?.groups ?? []
        return refs.map { ref in groups.lazy.compactMap { $0.stepID(forRef: ref) }.first }
    }

    /// Returns one page of the parents of task `id`: the steps whose outcomes the task receives as input. If the task
    /// waited for a step group, its parents are the group's steps. If the task is a workflow callback, its parents are
    /// the workflow's final steps.
    ///
    /// - Returns: Nil if this node does not own the task, is still scanning its ledger after a failover, or no longer
    ///   retains the workflow's steps.
    public func parentPage(of id: TaskID, after cursor: TaskID?) -> ParentPage? {
        guard let index = ledgerIndex(of: id), !ledgers[index].recovery.isScanning,
            let task = ledgers[index].primary.state[id],
            let root = task.spec.workflow.flatMap({ ledgers[index].primary.state[$0.workflow] }),
            !root.status.isFinal || ledgers[index].isRetainedForRetry(workflow: root.id)
        else { return nil }
        let lists = ledgers[index].parentStepIDLists(of: task, inWorkflow: root)
        var page = ParentPage(parents: [], next: nil)
        var budget = Bound.parentPage.budget
        var last = cursor
        while let next = lists.compactMap({ ids in ids.position(after: last).map { ids[$0] } }).min() {
            if let step = ledgers[index].primary.state[next] {
                let outcome = isVisible(step) ? step.outcome : nil
                guard budget.tryReserve(bytes: 128 + (outcome?.cost ?? 0)) else {
                    page.next = last
                    break
                }
                page.parents.append(PagedParent(id: next, ref: step.spec.workflow?.ref ?? "", outcome: outcome))
            }
            last = next
        }
        return page
    }
}

extension TaskSpec {
    /// The reserved name of a placeholder step (the gate) in a workflow that is submitted in parts. The step keeps the
    /// workflow from finishing until the client has sent the last part.
    public static let gateRef = "(more)"
}

extension Bound {
    public static let parentPage = Bound(count: Limits.pageTasks, bytes: 2 << 20)
}
