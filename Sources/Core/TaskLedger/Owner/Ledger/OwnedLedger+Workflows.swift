import ApusPrimitives

/// Reads the ledger's workflows from the task records and `WorkflowTable`. `TaskOwner+Workflows.swift` advances them.
extension OwnedLedger {
    func isUnfinishedWorkflow(_ root: TaskID) -> Bool {
        primary.state.status(of: root)?.isFinal == false
    }

    /// Returns the workflow's tasks that belong to no step group, sorted by ID. Omits the compensations (undo steps)
    /// and callbacks from earlier runs of the workflow.
    func ungroupedTasks(ofWorkflow root: TaskRecord) -> [TaskRecord] {
        (workflows[root.id]?.members ?? []).indexSorted().compactMap { primary.state[$0] }
            .filter { !$0.spec.isEnqueuedByWorkflow || $0.spec.round == root.run - 1 }
    }

    func stepCount(ofWorkflow root: TaskRecord) -> UInt32 {
        let grouped = workflows[root.id]?.groups.reduce(0) { $0 + $1.members.count } ?? 0
        return UInt32(clamping: grouped + ungroupedTasks(ofWorkflow: root).count { $0.spec.workflow?.isStep == true })
    }

    /// Returns one unsuccessful step from each of the workflow's step groups. Groups without an unsuccessful step are
    /// skipped.
    func oneUnsuccessfulStepPerGroup(ofWorkflow root: TaskID) -> [TaskRecord] {
        (workflows[root]?.groups ?? []).compactMap(\.failure).compactMap {
            primary.state[$0]
        }
    }

    /// Returns the workflow's own record, followed by its ungrouped tasks and a sample of each step group. Returns nil
    /// if the workflow is unknown, or while the ledger is being scanned after a failover.
    func workflowRecords(ofWorkflow root: TaskID) -> [TaskRecord]? {
        guard var record = primary.state[root], record.spec.kind == .workflow,
            !recovery.isScanning
        else {
            return nil
        }
        let members = ungroupedTasks(ofWorkflow: record)
        guard let groups = workflows[root]?.groups, !groups.isEmpty else { return [record] + members }
        record.groups = groups.map(\.counts)
        let samples = groups.flatMap(\.samples).compactMap { primary.state[$0] }
        return [record] + (members + samples).indexSorted { $0.id < $1.id }
    }

    /// Returns the IDs of the steps whose outcomes are passed to `task`, as several sorted lists. If `task` waits for a
    /// step group, these are the steps of that group. If `task` is a workflow callback, these are the steps on which no
    /// other step depends.
    func parentStepIDLists(of task: TaskRecord, inWorkflow root: TaskRecord) -> [SortedChunks<TaskID>] {
        let groups = workflows[root.id]?.groups ?? []
        if let name = task.spec.join?.group { return groups.filter { $0.name == name }.map(\.members) }
        let steps = ungroupedTasks(ofWorkflow: root).filter {
            $0.spec.workflow?.isStep == true && $0.spec.kind != .gate
        }
        let (parents, joined) = (Set(steps.flatMap(\.spec.dependencies.parents)), steps.map(\.spec.join?.group))
        var leaves = SortedChunks<TaskID>()
        for step in steps where !parents.contains(step.id) { leaves.insert(step.id) }
        return [leaves] + groups.filter { !joined.contains($0.name) }.map(\.members)
    }

    /// Returns the end time to record for a task. For a workflow's task, `timestamp` is raised if necessary, so that
    /// the end times follow the order in which the workflow's tasks finished.
    @inline(__always)
    func orderedEndTime(of record: TaskRecord, timestamp: Timestamp) -> Timestamp {
        guard let part = record.spec.workflow else { return timestamp }
        let latest = workflows[part.workflow]?.latestEndMilliseconds ?? .min
        let isCompensation = if case .compensation = part.role { true } else { false }
        let isOrdered =
            isCompensation
            || part.compensation != nil && (record.attempts > 0 || record.spec.kind.isCompletedExternally)
        return Timestamp(milliseconds: max(timestamp.milliseconds, latest &+ (isOrdered ? 1 : 0)))
    }

    /// Returns the workflow to retry when a client retries this step, or nil if the step can only be retried on its
    /// own.
    func workflowToRetry(for step: TaskRecord) -> TaskRecord? {
        guard step.status.isFinal, step.status != .completed, let part = step.spec.workflow, part.isStep,
            !step.spec.isSubscriptionTask, let root = primary.state[part.workflow]
        else { return nil }
        // Retrying a step of a failed workflow retries the whole workflow. The exception is a nested workflow whose
        // outer workflow has compensations (undo steps), because the compensations may already have run.
        if root.status == .failed { return step.spec.saga == .outerWorkflow ? nil : root }
        return !root.status.isFinal && root.spec.plan?.pausesOnFailure == true ? root : nil
    }

    /// Returns whether the workflow may already have run a compensation (an undo step) that reverted work on which this
    /// step depends.
    func mayBeCompensated(_ step: TaskRecord, inWorkflow root: TaskRecord?) -> Bool {
        guard let root, step.spec.saga != .outerWorkflow else { return step.spec.saga != nil }
        guard root.status != .completed else { return false }
        return step.spec.saga != nil
            || ungroupedTasks(ofWorkflow: root).contains { $0.spec.workflow?.compensation != nil }
    }

    /// Removes a workflow, or one of its tasks, from the in-memory workflow and retention indexes. Call this before the
    /// record is evicted.
    mutating func removeFromWorkflowIndex(_ id: TaskID, workflowID: TaskID) {
        if workflowID == id {
            workflows.removeWorkflow(id)
            retention.removeWorkflow(id, in: primary.state)
        } else if let record = primary.state[id] {
            workflows.removeTask(record, fromWorkflow: workflowID)
        }
    }
}
