import ApusPrimitives

/// The progress of one workflow's retry, which may have too many steps for one turn of the event loop.
///
/// A step is *stale* if a compensation has undone it, if it depends on a stale step, or if it waits for a group with
/// one.
///
/// 1. `marking` finds the stale steps.
/// 2. `restarting` starts a new run of each stale or unsuccessful step. It removes the steps that a stale step had
///    added, because that step's next run adds its own. It also removes failed compensations and callbacks, which must
///    not run in the workflow's new run.
/// 3. The compensated steps restart last. Until then a new owner, which starts over, derives the same stale steps from
///    them.
struct WorkflowRetry: Sendable {
    fileprivate enum Phase {
        case marking
        case restarting
        case restartingCompensated
    }

    fileprivate var phase: Phase
    fileprivate var cursor: TaskID?
    /// The tasks outside of groups.
    fileprivate var members = SortedChunks<TaskID>()  // Bound: the size of `WorkflowIndex.members`.
    /// The steps that a compensation has undone, ordered by finish time. The latest step restarts first.
    fileprivate var compensatedSteps: [TaskID]
    fileprivate var stale: Set<TaskID>  // Bound: one entry per step of the workflow.
    fileprivate var staleGroups: Set<String> = []  // Bound: `Limits.workflowGroups`.
    fileprivate var obsolete: Set<TaskID> = []  // Bound: one entry per step of the workflow.
    /// Whether the current pass has marked a step. A step may depend on one with a greater ID, so marking repeats until
    /// a pass finds nothing new.
    fileprivate var hasMarked = false

    /// Creates the state for a retry, and finds the compensated steps.
    ///
    /// - Parameter members: The workflow's tasks outside of groups, from all runs.
    fileprivate init(members: [TaskRecord]) {
        var ends: [TaskID: Timestamp] = [:]
        for member in members {
            self.members.insert(member.id)
            if member.status == .completed { ends[member.id] = member.finishedAt }
        }
        let compensated = members.compactMap { member -> (end: Timestamp, step: TaskID)? in
            guard case .compensation(let step)? = member.spec.workflow?.role, let undoneAt = ends[member.id],
                let end = ends[step], end < undoneAt
            else { return nil }
            return (end, step)
        }
        compensatedSteps = compensated.sorted { $0 < $1 }.map(\.step)
        stale = Set(compensatedSteps)
        phase = compensatedSteps.isEmpty ? .restarting : .marking
    }

    fileprivate mutating func markIfStale(_ step: TaskRecord, in state: LedgerState) {
        let before = stale.count + obsolete.count
        if let adder = step.spec.addedBy, stale.contains(adder) || !state.contains(adder) { obsolete.insert(step.id) }
        if obsolete.contains(step.id) || step.spec.dependencies.parents.contains(where: stale.contains)
            || step.spec.join?.group.map(staleGroups.contains) == true
        {
            stale.insert(step.id)
            if let group = step.spec.group { staleGroups.insert(group) }
        }
        if stale.count + obsolete.count > before { hasMarked = true }
    }

    fileprivate mutating func endPass() {
        if phase == .restarting { phase = .restartingCompensated } else if !hasMarked { phase = .restarting }
        (cursor, hasMarked) = (nil, false)
    }
}

extension TaskOwner {
    /// Continues the retry of a workflow for one turn.
    ///
    /// - Returns: whether all steps are handled.
    mutating func restartSteps(of root: TaskID, in index: Int, at now: Instant, _ timestamp: Timestamp) -> Bool {
        var retry =
            ledgers[index].workflows[root]?.retry.take()
            ?? WorkflowRetry(
                members: (ledgers[index].workflows[root]?.members ?? []).sorted().compactMap {
                    ledgers[index].primary.state[$0]
                })
        // Writing an entry costs about four times as much as reading a record.
        var budget = settings.tasksPerStep
        while budget > 0, !ledgers[index].primary.isCongested {
            let isLastPhase = retry.phase == .restartingCompensated
            guard let id = isLastPhase ? retry.compensatedSteps.last : nextTask(of: root, retry, in: index) else {
                if isLastPhase { return true }
                retry.endPass()
                continue
            }
            budget -= 1
            if let task = ledgers[index].primary.state[id] {
                if retry.phase == .marking {
                    if task.spec.workflow?.isStep == true { retry.markIfStale(task, in: ledgers[index].primary.state) }
                } else if needsRestartOrRemoval(task, retry) {
                    guard isVisible(task), !task.hasPendingCallback else { break }
                    budget -= 3
                    restartOrRemove(task, retry, in: index, at: now, timestamp)
                }
            }
            if isLastPhase { retry.compensatedSteps.removeLast() } else { retry.cursor = id }
        }
        ledgers[index].workflows[root]?.retry = retry
        return false
    }

    private func nextTask(of root: TaskID, _ retry: WorkflowRetry, in index: Int) -> TaskID? {
        let lists = [retry.members] + (ledgers[index].workflows[root]?.groups.map(\.members) ?? [])
        return lists.compactMap { ids in ids.position(after: retry.cursor).map { ids[$0] } }.min()
    }

    private func needsRestartOrRemoval(_ task: TaskRecord, _ retry: WorkflowRetry) -> Bool {
        guard task.status.isFinal else { return false }
        guard task.spec.workflow?.isStep == true else { return task.isDeadLetter }
        guard task.status == .completed, retry.phase == .restarting else { return true }
        let isCompensated = task.spec.workflow?.compensation != nil && retry.compensatedSteps.contains(task.id)
        return retry.obsolete.contains(task.id) || retry.stale.contains(task.id) && !isCompensated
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
        if !outdated.isEmpty { amend(task.id, Amendment(staleParents: outdated.map(\.0)), in: index) }
        startNewRun(of: task, timing: task.timingInWorkflow(at: now), in: index, at: now, timestamp)
    }
}
