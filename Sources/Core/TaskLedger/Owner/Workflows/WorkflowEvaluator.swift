import ApusPrimitives

/// Decides the next actions of one workflow from its current records, and appends them to the ledger.
/// `TaskOwner+Workflows.swift` lists the rules.
struct WorkflowEvaluator {
    let root: TaskID
    let plan: WorkflowPlan
    let index: Int
    let now: Instant
    let timestamp: Timestamp
    let microseconds: UInt64

    func advanceWorkflow(on owner: inout TaskOwner) {
        guard let record = owner.ledgers[index].primary.state[root] else { return }
        let ungroupedTasks = owner.ledgers[index].ungroupedTasks(ofWorkflow: record)
        let steps = ungroupedTasks.filter { $0.spec.workflow?.isStep == true }
        let ended = Set(ungroupedTasks.filter { $0.status.isFinal && owner.isVisible($0) }.map(\.id))
        let hasEnded = { (record: TaskRecord) in ended.contains(record.id) }
        let tolerated = stepsWhoseFailureIsTolerated(among: steps)
        let failed =
            steps.filter { hasEnded($0) && $0.status != .completed && !tolerated.contains($0.id) }
            + owner.ledgers[index].oneUnsuccessfulStepPerGroup(ofWorkflow: root).filter {
                !isGroupFailureTolerated(of: $0, by: steps)
            }
        var isStopping = record.failedBy != nil || record.isCancelRequested
        if !isStopping, plan.stopsOnFailure, let first = failed.min(by: { didFinishEarlier($0, than: $1) }) {
            owner.appendEvent(.workflowFailing(root, by: first.id, at: timestamp), inLedgerAt: index)
            isStopping = true
        }
        if isStopping {
            for step in steps where !step.status.isFinal && step.lease == nil {
                owner.cancelOrExpire(step, as: .cancelled, inLedgerAt: index, timestamp: timestamp)
            }
            owner.cancelWaitingGroupedSteps(ofWorkflow: root, inLedgerAt: index, timestamp: timestamp)
        } else {
            owner.releaseOrEndStepsWaitingForGroups(
                among: steps, ofWorkflow: root, inLedgerAt: index, timestamp: timestamp)
        }
        let groups = owner.ledgers[index].workflows[root]?.groups ?? []
        guard steps.allSatisfy(hasEnded), groups.allSatisfy(\.isComplete) else { return }
        let isFailed = record.failedBy != nil || !failed.isEmpty || record.isBeingRestored
        if isFailed, plan.pausesOnFailure, !record.isCancelRequested { return }
        if isFailed,
            !advanceCompensationsAndReturnIfDone(
                steps: steps, ungroupedTasks: ungroupedTasks, hasEnded: hasEnded, on: &owner)
        {
            return
        }
        guard
            advanceCallbacksAndReturnIfDone(
                steps: steps, ungroupedTasks: ungroupedTasks, isFailed: isFailed, hasEnded: hasEnded, on: &owner)
        else { return }
        finishWorkflow(record, ungroupedTasks: ungroupedTasks, failedSteps: failed, isFailed: isFailed, on: &owner)
    }

    private func didFinishEarlier(_ a: TaskRecord, than b: TaskRecord) -> Bool {
        (a.finishedAt?.milliseconds ?? .max, a.id) < (b.finishedAt?.milliseconds ?? .max, b.id)
    }

    private func isGroupFailureTolerated(of failed: TaskRecord, by steps: [TaskRecord]) -> Bool {
        let joins = steps.compactMap(\.spec.join).filter { $0.group == failed.spec.group }
        return !joins.isEmpty && joins.allSatisfy { $0.timeoutMilliseconds != nil && $0.onFailure == .run }
    }

    private func stepsWhoseFailureIsTolerated(among steps: [TaskRecord]) -> Set<TaskID> {
        var children: [TaskID: [TaskRecord]] = [:]
        for step in steps {
            for parent in step.spec.dependencies.parents { children[parent, default: []].append(step) }
        }
        guard steps.contains(where: { $0.spec.dependencies.needed != nil }) else { return [] }
        var tolerated: Set<TaskID> = []
        var count = -1
        while tolerated.count > count {
            count = tolerated.count
            for step in steps {
                guard let dependents = children[step.id] else { continue }
                let isToleratedByAll = dependents.allSatisfy {
                    $0.spec.dependencies.needed != nil || tolerated.contains($0.id)
                }
                if isToleratedByAll { tolerated.insert(step.id) }
            }
        }
        return tolerated
    }

    /// Enqueues the next compensation task if the previous compensation has finished. Returns whether all compensations
    /// have finished.
    private func advanceCompensationsAndReturnIfDone(
        steps: [TaskRecord], ungroupedTasks: [TaskRecord], hasEnded: (TaskRecord) -> Bool,
        on owner: inout TaskOwner
    ) -> Bool {
        let completed = steps.filter { $0.status == .completed && $0.spec.workflow?.compensation != nil }
        for step in completed.indexSorted(by: { didFinishEarlier($1, than: $0) }) {
            guard let followUp = step.spec.workflow?.compensation else { continue }
            if let known = ungroupedTasks.first(where: { $0.spec.workflow?.role == .compensation(step.id) }) {
                guard hasEnded(known) else { return false }
                continue
            }
            enqueueFollowUpTask(
                followUp, ref: step.spec.workflow?.ref ?? "", role: .compensation(step.id), after: [step.id], on: &owner
            )
            return false
        }
        return true
    }

    /// Enqueues the callback tasks that match the workflow's outcome. Returns whether all of those callbacks have
    /// finished.
    private func advanceCallbacksAndReturnIfDone(
        steps: [TaskRecord], ungroupedTasks: [TaskRecord], isFailed: Bool, hasEnded: (TaskRecord) -> Bool,
        on owner: inout TaskOwner
    ) -> Bool {
        let parents = Set(steps.flatMap(\.spec.dependencies.parents))
        let leaves = steps.map(\.id).filter { !parents.contains($0) }.prefix(Limits.dependencies)
        var isComplete = true
        for callback in plan.callbacks
        where callback.occasion == .always || (callback.occasion == .failure) == isFailed {
            if let known = ungroupedTasks.first(where: { $0.spec.workflow?.role == .callback(callback.occasion) }) {
                if !hasEnded(known) { isComplete = false }
            } else {
                enqueueFollowUpTask(
                    callback.followUp, ref: callback.occasion.name, role: .callback(callback.occasion),
                    after: Array(leaves), on: &owner)
                isComplete = false
            }
        }
        return isComplete
    }

    private func enqueueFollowUpTask(
        _ followUp: FollowUp, ref: String, role: WorkflowPart.Role, after parents: [TaskID],
        on owner: inout TaskOwner
    ) {
        var spec = TaskSpec(
            type: followUp.type, payload: followUp.payload, priority: followUp.priority, queue: followUp.queue,
            retry: followUp.retry, timeout: followUp.timeout, delivery: followUp.delivery,
            dependencies: TaskDependencies(parents: parents, onFailure: .run), orderingKey: followUp.orderingKey,
            fairnessKey: followUp.fairnessKey)
        spec.convertKeyToClaim()
        spec.workflow = WorkflowPart(workflow: root, ref: ref, role: role)
        let workflow = owner.ledgers[index].primary.state[root]
        spec.round = (workflow?.run ?? 1) - 1
        // Keep the outcome of this compensation or callback no longer than the workflow's, because the task holds
        // copies of the steps' results.
        spec.resultTTL = min(followUp.resultTTL ?? spec.resultTTL, workflow?.spec.resultTTL ?? .max)
        if case .callback = role, owner.ledgers[index].workflows[root]?.groups.isEmpty == false {
            spec.join = TaskSpec.Join(group: nil, onFailure: .run)
        }
        let id = owner.ids.nextID(for: owner.ledgers[index].primary.id, microsecondsSinceEpoch: microseconds)
        owner.appendEvent(
            .accepted(Acceptance(id: id, spec: spec, enqueuedAt: now, due: nil, expires: nil)), inLedgerAt: index)
    }

    private func finishWorkflow(
        _ record: TaskRecord, ungroupedTasks: [TaskRecord], failedSteps failed: [TaskRecord], isFailed: Bool,
        on owner: inout TaskOwner
    ) {
        let status: TaskStatus = !isFailed ? .completed : record.isCancelRequested ? .cancelled : .failed
        let first =
            record.failedBy.flatMap { owner.ledgers[index].primary.state[$0] }
            ?? failed.min { didFinishEarlier($0, than: $1) }
        var message = first.map { step in
            "step \"\(step.spec.workflow?.ref ?? "")\" (\(step.id)) \(step.status == .cancelled ? "was cancelled" : step.status.name)"
                + (step.failure.map { ": \($0.type)" } ?? "")
        }
        let failedCompensations = ungroupedTasks.filter { member in
            guard case .compensation? = member.spec.workflow?.role else { return false }
            return member.status != .completed
        }
        if !failedCompensations.isEmpty {
            message =
                (message ?? "") + "; not compensated: "
                + failedCompensations.prefix(20).map { $0.spec.workflow?.ref ?? "" }.joined(separator: ", ")
        }
        let failure =
            !isFailed
            ? nil
            : TaskFailure(
                type: failedCompensations.isEmpty ? "step_failed" : "compensation_failed",
                message: message ?? "the workflow was cancelled", isRetryable: false)
        let at = owner.ledgers[index].orderedEndTime(of: record, timestamp: timestamp)
        // A failed workflow can be retried, unless it delivers a topic message to subscriptions, whose tasks are
        // independent. A cancelled workflow can be retried only if it is nested, because retrying the task that started
        // it resumes it. A partly restored workflow lacks steps, so that task starts a new one.
        let isRetryable =
            status == .failed && !ungroupedTasks.contains(where: \.spec.isSubscriptionTask)
            || status == .cancelled && record.spec.startingTask != nil && !record.isBeingRestored
        // Keep the workflow's steps if the workflow can be retried. Also keep them if a failed callback reads its
        // inputs from the steps, because a retry of that callback needs their results.
        let keepsSteps = isRetryable || ungroupedTasks.contains { $0.isDeadLetter && $0.spec.hasPagedParents }
        let steps = keepsSteps ? owner.ledgers[index].stepCount(ofWorkflow: record) : 0
        owner.appendEvent(
            .workflowEnded(root, status, failure, at: at, steps: steps), inLedgerAt: index, afterCommit: .ended(root))
    }
}
