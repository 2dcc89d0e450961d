import ApusPrimitives
import ApusService
import ApusTaskLedger

/// Finds out whether a task would wait for something that cannot happen before the task itself has finished.
///
/// A suspended task keeps its ordering or deduplication key, and so do the `apus.workflow` tasks that enclose it. The
/// search follows only waits that nothing but their target can end, so it reports no false deadlock. It ends without a
/// finding after `Limits.cycleSearchLookups`, or if an owner is unreachable.
struct WaitDeadlockFinder {
    private struct Found {
        let task: TaskSnapshot
        /// The first task with this task's key, if this task is behind it.
        var head: TaskID?
    }

    private let node: NodeContext
    /// The waiting task, and the workflows and tasks that enclose it.
    private var waiting: [TaskSnapshot] = []
    private var tasks: [TaskID: Found] = [:]  // Bound: the steps of `cycleSearchLookups` workflows.
    private var remainingLookups = Limits.cycleSearchLookups

    init(_ node: NodeContext) { self.node = node }

    /// Returns why the wait can never succeed, or nil if it may.
    mutating func deadlock(of suspension: Suspension, by id: TaskID) async -> String? {
        let targets = suspension.awaited.filter { $0.signal == nil && $0.id != id }.map(\.id)
        guard !targets.isEmpty, !suspension.isAny || targets.count == suspension.awaited.count else { return nil }
        // The steps of a nested workflow were checked when it was submitted (`isKeyOfStepsHeld`).
        guard await lookUp(id)?.task.spec.type != TaskSpec.nestedType else { return nil }
        var next: TaskID? = id
        while let current = next, let task = await lookUp(current)?.task, !task.status.isFinal,
            !waiting.contains(where: { $0.id == current })
        {
            waiting.append(task)
            next = task.spec.kind == .workflow ? task.spec.startingTask : task.spec.workflow?.workflow
        }
        guard !waiting.isEmpty else { return nil }
        await load(targets)
        var reasons: [String] = []
        for target in targets {
            if let reason = await deadlock(through: target) { reasons.append(reason) }
        }
        return suspension.isAny && reasons.count < targets.count ? nil : reasons.first
    }

    private mutating func deadlock(through target: TaskID) async -> String? {
        var (stack, visited) = ([target], Set<TaskID>())
        while let id = stack.popLast() {
            guard !waiting.contains(where: { $0.id == id }) else {
                return "task \(target) cannot finish before this task has, so this task cannot wait for it"
            }
            guard visited.insert(id).inserted, let found = await lookUp(id), !found.task.status.isFinal else {
                continue
            }
            if let claim = found.task.heldOrAwaitedKey, found.task.mergedInto == nil,
                waiting.contains(where: {
                    ExactText.haveSameBytes($0.heldOrAwaitedKey?.orderingKey ?? "", claim.orderingKey)
                })
            {
                return
                    "task \(id) needs \(claim.displayName), which is held until this task has finished, so this task "
                    + "cannot wait for it; give it another key"
            }
            stack += await prerequisites(of: found)
        }
        return nil
    }

    /// Returns the tasks that must all finish before this one can.
    private mutating func prerequisites(of found: Found) async -> [TaskID] {
        let task = found.task
        if task.spec.kind == .workflow { return await loadSteps(of: task.id) }
        guard task.status == .blocked else { return [] }
        if let other = task.mergedInto { return [other] }
        // A snapshot does not show whether one of several awaited tasks suffices.
        let awaited = task.awaited.filter(\.isOpen)
        let isUnlimited = task.dueAt.map { $0 - node.timestamp > Limits.unlimitedWait } ?? true
        return (task.spec.dependencies.needed == nil ? task.spec.dependencies.parents : [])
            + (awaited.count == 1 && isUnlimited ? [awaited[0].id] : []) + (found.head.map { [$0] } ?? [])
    }

    private mutating func lookUp(_ id: TaskID) async -> Found? {
        await load([id])
        return tasks[id]
    }

    private mutating func load(_ ids: [TaskID]) async {
        let missing = Array(ids.filter { tasks[$0] == nil }.prefix(remainingLookups))
        remainingLookups -= missing.count
        for case let (inspection, owner)? in await concurrentMap(
            missing, { [node] in await node.taskFinder.inspectTask($0) })
        {
            let task = TaskSnapshot(
                inspection.record, owner: owner, in: node.view, at: node.now, timestamp: node.timestamp)
            tasks[task.id] = Found(task: task, head: inspection.head)
        }
    }

    private mutating func loadSteps(of id: TaskID) async -> [TaskID] {
        // Dropped: the lookup error. An unreachable workflow is no evidence of a deadlock.
        let steps = (try? await node.workflowService.workflow(id))?.tasks ?? []
        for step in steps where tasks[step.id] == nil { tasks[step.id] = Found(task: step) }
        return steps.map(\.id)
    }
}

extension TaskSnapshot {
    /// The task's ordering or deduplication key, wherever the task is stored.
    var heldOrAwaitedKey: KeyClaim? {
        spec.keyClaim ?? spec.orderingKey.map { KeyClaim(orderingKey: $0, unique: spec.unique) }
    }
}

extension Limits {
    /// A wait with more time left than this has no timeout but the default of a year.
    fileprivate static let unlimitedWait = Duration.seconds(30 * 86_400)
}
