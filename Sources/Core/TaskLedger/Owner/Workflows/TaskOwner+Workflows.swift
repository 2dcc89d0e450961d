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
/// | the workflow is failing or being cancelled | steps without a lease are `cancelled`; running steps continue |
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
///   results, and start only when their acceptance is committed. One that a deposed primary could not commit is not
///   adopted, because the new primary decides again. A compensation that fails permanently does not stop the others,
///   and the workflow's error names it.
/// - A workflow's records are kept until the workflow has finished and the registry has its outcome. Until then they
///   are not in the eviction list, where they would block the eviction of other tasks.
extension TaskOwner {
    /// An in-memory index of one workflow's tasks, which avoids scanning the records whenever a task finishes.
    struct WorkflowIndex: Sendable {
        /// The tasks outside of groups.
        var members: Set<TaskID> = []  // Bound: `Limits.workflowTasks`, plus each run's follow-up tasks.
        /// The members without a committed outcome.
        var uncommitted: Set<TaskID> = []  // Bound: the size of `members`.
        /// The latest end time of any task of the workflow, in milliseconds since 1970.
        var latestEndMilliseconds = Int64.min
        /// The progress of a retry, while the workflow's steps are being restarted.
        var retry: WorkflowRetry?
        /// The step groups, sorted by name and at most `Limits.workflowGroups`.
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

    /// Accepts a workflow and its steps, or additional steps, with a single entry. A workflow's root must come first.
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

    /// Updates the workflow's index after one of its tasks was added or changed its status.
    mutating func indexWorkflowTask(_ record: TaskRecord, in index: Int) {
        guard let part = record.spec.workflow else { return }
        guard part.workflow != record.id else {
            dirtyWorkflows.insert(record.id)
            return
        }
        ledgers[index].workflows[part.workflow, default: WorkflowIndex()].indexWorkflowTask(record)
        guard let root = ledgers[index].primary.state[part.workflow] else { return }
        // A status change without an outcome matters only to a workflow that is failing or being cancelled.
        if root.failedBy != nil || root.isCancelRequested { dirtyWorkflows.insert(part.workflow) }
    }

    /// Updates the workflow's index after a task's outcome is committed, and marks the workflow dirty if necessary.
    mutating func handleWorkflowTaskOutcome(_ record: TaskRecord, in index: Int) {
        guard let part = record.spec.workflow, part.workflow != record.id else { return }
        let wasLast = ledgers[index].workflows[part.workflow]?.markOutcomeCommitted(record)
        // Dependent steps are unblocked separately, so a success needs an evaluation only if it is the last one or a
        // gate.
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

    /// Whether `advanceWorkflows` has work to do.
    public var hasDirtyWorkflows: Bool { !dirtyWorkflows.isEmpty }

    /// Evaluates each dirty workflow and records its next actions. Call this once per turn.
    public mutating func advanceWorkflows(at now: Instant, timestamp: Timestamp, microseconds: UInt64) {
        for root in dirtyWorkflows.sorted() {
            // A workflow can be evaluated only after the recovery scan has found all of its tasks.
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

    /// Returns the end time to record for a task, adjusted so that end times follow the order of its workflow's
    /// entries.
    func endTime(of record: TaskRecord, in index: Int, _ timestamp: Timestamp) -> Timestamp {
        guard let part = record.spec.workflow else { return timestamp }
        let latest = ledgers[index].workflows[part.workflow]?.latestEndMilliseconds ?? .min
        let isCompensation = if case .compensation = part.role { true } else { false }
        let isOrdered =
            isCompensation || part.compensation != nil && (record.attempts > 0 || record.spec.isExternalWait)
        return Timestamp(milliseconds: max(timestamp.milliseconds, latest &+ (isOrdered ? 1 : 0)))
    }

    /// Returns whether the record must not be evicted, because its workflow is unfinished or not yet stored in the
    /// registry.
    func isRetainedByWorkflow(_ record: TaskRecord, in index: Int) -> Bool {
        guard let part = record.spec.workflow, part.workflow != record.id,
            let status = ledgers[index].primary.state.status(of: part.workflow)
        else { return false }
        return !status.isFinal || settings.hasRegistry && !ledgers[index].storedWorkflows.contains(part.workflow)
    }

    /// Returns a workflow's tasks outside of groups, sorted by ID. Includes only the compensations and callbacks of the
    /// current run.
    func members(of root: TaskRecord, in index: Int) -> [TaskRecord] {
        (ledgers[index].workflows[root.id]?.members ?? []).sorted().compactMap { ledgers[index].primary.state[$0] }
            .filter { !$0.spec.isEnqueuedByWorkflow || $0.spec.round == root.run - 1 }
    }

    /// Returns a workflow's record, followed by its tasks with a sample of each group. Returns nil if this node does
    /// not own the workflow, or has not finished the recovery scan.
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

    /// Evaluates one workflow once, and records the resulting entries.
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

        /// Accepts the next compensation if the previous one has finished, and returns whether all compensations have
        /// finished.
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

        /// Accepts the callbacks that match the workflow's outcome, and returns whether all of them have finished.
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
            // The task holds copies of its parents' results, so it must not be kept longer than the workflow.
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
            // The tasks of a topic message are independent, so each is retried on its own. A nested workflow that was
            // cancelled continues when its starting task is retried.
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
