public import ApusPrimitives

/// Workflows: tasks that belong together, in one ledger, accepted by one entry.
///
/// A workflow is a record of its own (the *root*), never run, and its tasks are ordinary tasks of the same ledger that
/// name it (`WorkflowPart`). What is to happen next is not kept anywhere: it is seen from the records, by `advance`,
/// whenever the end of one of them is committed, and at a takeover. What it decides are entries, so that each decision
/// is made once, by any owner.
///
/// | the records say | then |
/// | --- | --- |
/// | a step has ended without success, its failure is not tolerated, and the plan stops on failure | `workflowFailing`: from then on it stays so |
/// | it is failing, or is to be cancelled | steps that no executor has are `cancelled`; those that run go on |
/// | all steps of a group have ended | steps that wait for it are `released`, or end: see `Groups` |
/// | all steps have ended, some without success, and the plan pauses | nothing, until a client retries or cancels it |
/// | all steps have ended, some without success | compensations, one after the other: that of the step that completed last comes first; the next is accepted when the end of the one before is committed |
/// | that is over | the callbacks that fit are `accepted`, all at once |
/// | these have ended | `workflowEnded`: completed, failed or cancelled |
///
/// - Steps wait for each other as any tasks do (`Releasing`). In a workflow a step whose parent fails is cancelled.
/// - A failure is tolerated if something depends on that step, and all that does needs only some of its parents, or its own
///   failure is tolerated. In a group it is tolerated if every step that waits for the group has `wait_at_most`.
/// - No end is earlier than one before it in the workflow, whatever the clocks of its owners say. Compensations are ordered by
///   these times, so they and the steps that have one end strictly later.
/// - A compensation and a callback wait for tasks that have ended (the step; the last steps), so they get their results, and
///   start when their acceptance is committed. One that a deposed primary had accepted, and could not commit, is not adopted:
///   its successor decides by itself. A compensation that fails for good does not stop the others; the workflow's error names
///   it.
/// - The records of an open workflow are kept, whether or not the registry has the outcomes of its tasks; and until the
///   registry has the workflow's own. Until then they are not in the line of what may be forgotten, where they would hold up
///   all others.
extension TaskOwner {
    /// The tasks of one workflow: what would else be looked up in the records, at each of their ends.
    struct WorkflowIndex: Sendable {
        /// Those outside of groups.
        var members: Set<TaskID> = []  // Bound: `Limits.workflowTasks`, and what each run adds to undo them.
        /// Those whose end is not committed.
        var uncommitted: Set<TaskID> = []  // Bound: `members`.
        /// Milliseconds, of the latest end.
        var latestEndMilliseconds = Int64.min
        /// Set while its steps are being restarted.
        var retry: WorkflowRetry?
        /// Ascending by name; at most `Limits.workflowGroups`.
        var groups: [StepGroup] = []

        mutating func indexWorkflowTask(_ record: TaskRecord) {
            if let name = record.spec.group {
                updateGroup(named: name) { $0.updateStep(record) }
            } else {
                members.insert(record.id)
                uncommitted.insert(record.id)
            }
            if let end = record.finishedAt?.milliseconds { latestEndMilliseconds = max(latestEndMilliseconds, end) }
        }
    }

    /// Accepts a workflow, its root first: all of it or nothing.
    mutating func acceptAtomically(_ acceptances: [Acceptance], in index: Int) {
        for acceptance in acceptances { ensureRecovered(acceptance.id, in: index) }
        let known = acceptances.map { ledgers[index].primary.state.status(of: $0.id) }
        ledgers[index].primary.append(.acceptedTogether(acceptances))
        for (acceptance, before) in zip(acceptances, known) {
            guard let record = ledgers[index].primary.state[acceptance.id] else { continue }
            updateDerivedState(for: record, previousStatus: before, in: index)
        }
    }

    func isUnfinishedWorkflow(_ root: TaskID, in index: Int) -> Bool {
        ledgers[index].primary.state.status(of: root)?.isFinal == false
    }

    /// A task of a workflow came, or changed its status.
    mutating func indexWorkflowTask(_ record: TaskRecord, in index: Int) {
        guard let part = record.spec.workflow else { return }
        guard part.workflow != record.id else {
            dirtyWorkflows.insert(record.id)
            return
        }
        ledgers[index].workflows[part.workflow, default: WorkflowIndex()].indexWorkflowTask(record)
        guard let root = ledgers[index].primary.state[part.workflow] else { return }
        // Only then something follows from what is no end.
        if root.failedBy != nil || root.isCancelRequested { dirtyWorkflows.insert(part.workflow) }
    }

    /// The end of a task of a workflow is committed.
    mutating func handleWorkflowTaskOutcome(_ record: TaskRecord, in index: Int) {
        guard let part = record.spec.workflow, part.workflow != record.id else { return }
        let wasLast = ledgers[index].workflows[part.workflow]?.markOutcomeCommitted(record)
        // Its children are told by themselves: nothing else follows from a success but the last.
        if record.status != .completed || wasLast == true || record.spec.isGate {
            dirtyWorkflows.insert(part.workflow)
        }
    }

    mutating func removeFromWorkflowIndex(_ id: TaskID, root: TaskID, in index: Int) {
        if root == id {
            ledgers[index].workflows[id] = nil
            ledgers[index].storedWorkflows.remove(id)
            ledgers[index].retryableWorkflows.remove(id)
            releaseRetainedSteps(of: id, in: index)
            ledgers[index].expirations.releaseSteps(of: id)
        } else if let record = ledgers[index].primary.state[id] {
            ledgers[index].workflows[root]?.remove(record)
        }
    }

    /// Whether `advanceWorkflows` has something to do.
    public var hasDirtyWorkflows: Bool { !dirtyWorkflows.isEmpty }

    /// Decides what follows in workflows of which something has become known. Once a turn.
    public mutating func advanceWorkflows(at now: Instant, timestamp: Timestamp, microseconds: UInt64) {
        for root in dirtyWorkflows.sorted() {
            // It has to know all of its tasks.
            if let index = index(of: root), ledgers[index].recoveryScan != nil { continue }
            dirtyWorkflows.remove(root)
            guard let index = index(of: root), let record = ledgers[index].primary.state[root], !record.status.isFinal,
                case .root(let plan) = record.spec.workflow?.role
            else { continue }
            if record.awaitsSteps, !record.isCancelRequested { continue }
            guard !record.isRestartingSteps || continueWorkflowRetry(root, in: index, at: now, timestamp) else {
                continue
            }
            WorkflowEvaluator(
                root: root, plan: plan, index: index, now: now, timestamp: timestamp, microseconds: microseconds
            ).evaluate(on: &self)
        }
    }

    /// The end time to record for a task, in the order of its workflow's entries.
    func endTime(of record: TaskRecord, in index: Int, _ timestamp: Timestamp) -> Timestamp {
        guard let part = record.spec.workflow else { return timestamp }
        let latest = ledgers[index].workflows[part.workflow]?.latestEndMilliseconds ?? .min
        let isCompensation = if case .compensation = part.role { true } else { false }
        let isOrdered =
            isCompensation || part.compensation != nil && (record.attempts > 0 || record.spec.isExternalWait)
        return Timestamp(milliseconds: max(timestamp.milliseconds, latest &+ (isOrdered ? 1 : 0)))
    }

    /// Whether the record has to stay, since a workflow is looked at by it.
    func isRetainedByWorkflow(_ record: TaskRecord, in index: Int) -> Bool {
        guard let part = record.spec.workflow, part.workflow != record.id,
            let status = ledgers[index].primary.state.status(of: part.workflow)
        else { return false }
        return !status.isFinal || settings.hasRegistry && !ledgers[index].storedWorkflows.contains(part.workflow)
    }

    /// The tasks of a workflow outside of its groups, ascending. Of compensations and callbacks those of this run.
    func members(of root: TaskRecord, in index: Int) -> [TaskRecord] {
        (ledgers[index].workflows[root.id]?.members ?? []).sorted().compactMap { ledgers[index].primary.state[$0] }
            .filter { !$0.spec.isEnqueuedByWorkflow || $0.spec.round == root.run - 1 }
    }

    /// What is known of a workflow, with a few steps of each group; nil: this node does not own it, or does not know all of its
    /// tasks yet.
    public func workflowRecords(_ root: TaskID) -> [TaskRecord]? {
        guard let index = index(of: root), var record = ledgers[index].primary.state[root], record.spec.isWorkflow,
            ledgers[index].recoveryScan == nil
        else {
            return nil
        }
        let members = members(of: record, in: index)
        guard let groups = ledgers[index].workflows[root]?.groups, !groups.isEmpty else { return [record] + members }
        record.groups = groups.map(\.counts)
        let samples = groups.flatMap(\.samples).compactMap { ledgers[index].primary.state[$0] }
        return [record] + (members + samples).sorted { $0.id < $1.id }
    }

    /// One look at one workflow.
    private struct WorkflowEvaluator {
        let root: TaskID
        let plan: WorkflowPlan
        let index: Int
        let now: Instant
        let timestamp: Timestamp
        let microseconds: UInt64

        func evaluate(on owner: inout TaskOwner) {
            guard let record = owner.ledgers[index].primary.state[root] else { return }
            let members = owner.members(of: record, in: index)
            let steps = members.filter { $0.spec.workflow?.isStep == true }
            let ended = Set(members.filter { $0.status.isFinal && owner.isVisible($0) }.map(\.id))
            let hasEnded = { (record: TaskRecord) in ended.contains(record.id) }
            let tolerated = toleratedFailures(steps)
            let failed =
                steps.filter { hasEnded($0) && $0.status != .completed && !tolerated.contains($0.id) }
                + owner.groupFailures(of: root, in: index).filter { !isTolerated(inGroup: $0, steps) }
            var isStopping = record.failedBy != nil || record.isCancelRequested
            if !isStopping, plan.stopsOnFailure, let first = failed.min(by: { finishedEarlier($0, than: $1) }) {
                owner.record(.workflowFailing(root, by: first.id, at: timestamp), in: index)
                isStopping = true
            }
            if isStopping {
                for step in steps where !step.status.isFinal && step.lease == nil {
                    owner.terminate(step, as: .cancelled, in: index, timestamp)
                }
                owner.cancelGroupSteps(of: root, in: index, timestamp)
            } else {
                owner.resolveGroupJoins(steps, of: root, in: index, timestamp)
            }
            let groups = owner.ledgers[index].workflows[root]?.groups ?? []
            guard steps.allSatisfy(hasEnded), groups.allSatisfy(\.isComplete) else { return }
            let isFailed = record.failedBy != nil || !failed.isEmpty
            if isFailed, plan.pausesOnFailure, !record.isCancelRequested { return }
            if isFailed, !advanceCompensations(steps, members, hasEnded, on: &owner) { return }
            guard advanceCallbacks(steps, members, isFailed, hasEnded, on: &owner) else { return }
            finishWorkflow(record, members, failed, isFailed, on: &owner)
        }

        private func finishedEarlier(_ a: TaskRecord, than b: TaskRecord) -> Bool {
            (a.finishedAt?.milliseconds ?? .max, a.id) < (b.finishedAt?.milliseconds ?? .max, b.id)
        }

        private func isTolerated(inGroup failed: TaskRecord, _ steps: [TaskRecord]) -> Bool {
            let joins = steps.compactMap(\.spec.join).filter { $0.group == failed.spec.group }
            return !joins.isEmpty && joins.allSatisfy { $0.timeoutMilliseconds != nil && $0.onFailure == .run }
        }

        private func toleratedFailures(_ steps: [TaskRecord]) -> Set<TaskID> {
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

        /// - Returns: whether all compensations have ended.
        private func advanceCompensations(
            _ steps: [TaskRecord], _ members: [TaskRecord], _ hasEnded: (TaskRecord) -> Bool,
            on owner: inout TaskOwner
        ) -> Bool {
            let completed = steps.filter { $0.status == .completed && $0.spec.workflow?.compensation != nil }
            for step in completed.sorted(by: { finishedEarlier($1, than: $0) }) {
                guard let followUp = step.spec.workflow?.compensation else { continue }
                if let known = members.first(where: { $0.spec.workflow?.role == .compensation(step.id) }) {
                    guard hasEnded(known) else { return false }
                    continue
                }
                acceptFollowUp(
                    followUp, ref: step.spec.workflow?.ref ?? "", .compensation(step.id), after: [step.id], on: &owner)
                return false
            }
            return true
        }

        /// - Returns: whether all callbacks have ended.
        private func advanceCallbacks(
            _ steps: [TaskRecord], _ members: [TaskRecord], _ isFailed: Bool, _ hasEnded: (TaskRecord) -> Bool,
            on owner: inout TaskOwner
        ) -> Bool {
            let parents = Set(steps.flatMap(\.spec.dependencies.parents))
            let leaves = steps.map(\.id).filter { !parents.contains($0) }.prefix(Limits.dependencies)
            var isComplete = true
            for callback in plan.callbacks
            where callback.occasion == .always || (callback.occasion == .failure) == isFailed {
                if let known = members.first(where: { $0.spec.workflow?.role == .callback(callback.occasion) }) {
                    if !hasEnded(known) { isComplete = false }
                } else {
                    acceptFollowUp(
                        callback.followUp, ref: callback.occasion.name, .callback(callback.occasion),
                        after: Array(leaves), on: &owner)
                    isComplete = false
                }
            }
            return isComplete
        }

        private func acceptFollowUp(
            _ followUp: FollowUp, ref: String, _ role: WorkflowPart.Role, after parents: [TaskID],
            on owner: inout TaskOwner
        ) {
            var spec = TaskSpec(
                type: followUp.type, payload: followUp.payload, priority: followUp.priority, queue: followUp.queue,
                retry: followUp.retry, timeout: followUp.timeout,
                dependencies: TaskDependencies(parents: parents, onFailure: .run))
            spec.workflow = WorkflowPart(workflow: root, ref: ref, role: role)
            let workflow = owner.ledgers[index].primary.state[root]
            spec.round = (workflow?.run ?? 1) - 1
            // It holds copies of its parents' results.
            spec.resultTTL = min(spec.resultTTL, workflow?.spec.resultTTL ?? .max)
            if case .callback = role, owner.ledgers[index].workflows[root]?.groups.isEmpty == false {
                spec.join = TaskSpec.Join(group: nil, onFailure: .run)
            }
            let id = owner.ids.next(for: owner.ledgers[index].primary.id, microseconds: microseconds)
            owner.record(
                .accepted(Acceptance(id: id, spec: spec, enqueuedAt: now, due: nil, expires: nil)), in: index)
        }

        private func finishWorkflow(
            _ record: TaskRecord, _ members: [TaskRecord], _ failed: [TaskRecord], _ isFailed: Bool,
            on owner: inout TaskOwner
        ) {
            let status: TaskStatus = !isFailed ? .completed : record.isCancelRequested ? .cancelled : .failed
            let first =
                record.failedBy.flatMap { owner.ledgers[index].primary.state[$0] }
                ?? failed.min { finishedEarlier($0, than: $1) }
            var message = first.map { step in
                "step \"\(step.spec.workflow?.ref ?? "")\" (\(step.id)) \(step.status == .cancelled ? "was cancelled" : step.status.name)"
                    + (step.failure.map { ": \($0.type)" } ?? "")
            }
            let failedCompensations = members.filter { member in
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
            let at = owner.endTime(of: record, in: index, timestamp)
            // The tasks of a message have nothing to do with each other: each is run again by itself.
            // A nested workflow that was cancelled continues when its starting task is retried.
            let isRetryable =
                status == .failed && !members.contains(where: \.spec.isSubscriptionTask)
                || status == .cancelled && record.spec.startingTask != nil
            // The retry of a failed callback reads the results of the steps.
            let keepsSteps = isRetryable || members.contains { $0.isDeadLetter && $0.spec.hasPagedParents }
            let steps = keepsSteps ? owner.stepCount(of: record, in: index) : 0
            owner.record(.workflowEnded(root, status, failure, at: at, steps: steps), in: index, then: .ended(root))
        }
    }
}
