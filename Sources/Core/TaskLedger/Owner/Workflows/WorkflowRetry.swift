import ApusPrimitives

/// The progress of retrying one workflow, which may have too many steps to restart in one turn of the event loop.
///
/// A step is *stale* if a compensation has undone it, if it depends on a stale step, or if it waits for a group that
/// contains a stale step. The retry has three phases:
///
/// 1. `marking` finds the stale steps.
/// 2. `restarting` starts a new run of each stale or unsuccessful step. Steps that a stale step had added are removed,
///    because the stale step's next run adds new ones. Failed compensations and callbacks are also removed, because
///    they must not run in the workflow's new run.
/// 3. `restartingCompensated` restarts the compensated steps. They come last so that, after a failover, the new owner
///    can start over and derive the same stale steps from them.
struct WorkflowRetry: Sendable {
    enum Phase {
        case marking
        case restarting
        case restartingCompensated
    }

    private(set) var phase: Phase
    private var cursor: TaskID?
    /// The IDs of the workflow's tasks that belong to no step group.
    private var members = SortedChunks<TaskID>()  // Bound: at most one entry per task in `WorkflowIndex.members`.
    /// The steps that a compensation has undone, ordered by finish time. The latest step restarts first.
    private var compensatedSteps: [TaskID]
    private(set) var stale: Set<TaskID>  // Bound: one entry per step of the workflow.
    private var staleGroups: Set<String> = []  // Bound: `Limits.workflowGroups`.
    private(set) var obsolete: Set<TaskID> = []  // Bound: one entry per step of the workflow.
    /// Whether the current pass over the steps has found a new stale step, one whose result a compensation has
    /// invalidated. Passes repeat until one finds none, because they visit steps in ID order and a step may depend on a
    /// step with a greater ID.
    private var hasMarked = false

    /// Creates the state for a retry, and finds the compensated steps.
    ///
    /// - Parameter members: The workflow's tasks outside of groups, from all runs.
    init(members: [TaskRecord]) {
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
        compensatedSteps = compensated.indexSorted { $0 < $1 }.map(\.step)
        stale = Set(compensatedSteps)
        phase = compensatedSteps.isEmpty ? .restarting : .marking
    }

    mutating func markIfStale(_ step: TaskRecord, in state: LedgerState) {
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

    /// Returns the next task to examine in the current pass over the workflow's tasks, or nil if the pass is complete.
    func nextTaskToVisit(groups: [StepGroup]) -> TaskID? {
        guard phase != .restartingCompensated else { return compensatedSteps.last }
        let lists = [members] + groups.map(\.members)
        return lists.compactMap { ids in ids.position(after: cursor).map { ids[$0] } }.min()
    }

    /// Advances the current pass past `id`, the task that `nextTaskToVisit` returned.
    mutating func advanceCursor(past id: TaskID) {
        if phase == .restartingCompensated { compensatedSteps.removeLast() } else { cursor = id }
    }

    func needsRestartOrRemoval(_ task: TaskRecord) -> Bool {
        guard task.status.isFinal else { return false }
        guard task.spec.workflow?.isStep == true else { return task.isDeadLetter }
        guard task.status == .completed, phase == .restarting else { return true }
        let isCompensated = task.spec.workflow?.compensation != nil && compensatedSteps.contains(task.id)
        return obsolete.contains(task.id) || stale.contains(task.id) && !isCompensated
    }

    mutating func finishPassAndAdvancePhase() {
        if phase == .restarting { phase = .restartingCompensated } else if !hasMarked { phase = .restarting }
        (cursor, hasMarked) = (nil, false)
    }
}
